//! Reads the contents of a case: all at once, or one record at a time into a transcript.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use candor_ledger::entry::{Body, Subject};
use candor_ledger::ids::Seq;
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use candor_records::record::schema::field;
use candor_records::record::view::Record;
use candor_records::transcript::{self, Builder, Content, Transcript, UNREADABLE_PREFIX, role};

use super::batch_read::{Access, Wanted};
use super::packed::ContentReader;
use crate::client::Client;
use crate::error::Error;
use crate::request::record::KEY_ROLE;
use crate::response::recorded::RecordContent;
use crate::response::story::Story;
use crate::response::trail::AuditTrail;

impl Client {
    /// Reads a case's contents, and returns its transcript. The ledger records the view.
    ///
    /// The story gets the contents that the transcript does not show. It also gets the others, up
    /// to `raw_len_max` bytes, because the requests of a long conversation may not fit in memory.
    /// `page` is one of [`Builder::pages`], and limits the steps that are read.
    ///
    /// # Errors
    /// See [`Client::story`].
    #[compiled_once]
    pub(crate) async fn read_transcript(
        &self,
        story: &mut Story,
        page: Option<Range<usize>>,
        raw_len_max: usize,
    ) -> Result<Transcript, Error> {
        let entries: Vec<_> = story
            .trail
            .entries
            .iter()
            .map(|event| &event.entry)
            .collect();
        let mut builder = Builder::new(&entries);
        let mut reader = CaseReader::new(self, &story.trail);
        let page = page.unwrap_or(0..usize::MAX);
        let context = builder.context_of(&page);

        let mut steps = Vec::new();
        for (position, record) in builder.records().into_iter().enumerate() {
            let is_shown = page.contains(&position) || !transcript::is_step(record);
            if is_shown || context.contains(&position) {
                // A stream's events have its text too, unless they were cut.
                let needs_text = raw_len_max > 0
                    || record.has(field::CONTENTS)
                    || !reader.has(record, role::ANSWER);
                reader.enqueue(record, (!needs_text).then_some(role::ANSWER_TEXT));
                steps.push((position, record, is_shown));
            }
        }

        let mut raw_len = 0;
        for (position, record, is_shown) in steps {
            if position == page.start {
                builder.start_page();
            }
            let seq = record.entry.seq;
            let contents = reader.read(seq).await?;
            let borrowed: Vec<_> = contents
                .iter()
                .map(|(role, content)| Content::new(role, &content.media_type, &content.value))
                .collect();
            builder.add(record, &borrowed);

            raw_len += contents
                .iter()
                .map(|(_, content)| content.value.len())
                .sum::<usize>();
            for (role, content) in contents {
                if is_shown && (raw_len < raw_len_max || !builder.transcript().covers(seq, &role)) {
                    story.contents.insert((seq, role), content);
                }
            }
        }
        Ok(builder.finish())
    }

    /// Reads all contents in a lifecycle that have not been erased. Of a stream it reads the text.
    pub(crate) async fn read_contents(
        &self,
        trail: &AuditTrail,
    ) -> Result<BTreeMap<(Seq, String), RecordContent>, Error> {
        let mut reader = CaseReader::new(self, trail);
        for event in &trail.entries {
            let Some(record) = Record::of(&event.entry) else {
                continue;
            };
            let skipped = reader
                .has(record, role::ANSWER_TEXT)
                .then_some(role::ANSWER);
            reader.enqueue(record, skipped);
        }

        let mut contents = BTreeMap::new();
        for event in &trail.entries {
            for (role, content) in reader.read(event.entry.seq).await? {
                contents.insert((event.entry.seq, role), content);
            }
        }
        Ok(contents)
    }
}

/// Reads the contents that a case still has.
struct CaseReader<'t> {
    reader: ContentReader,
    subject: &'t Subject,
    erased: BTreeSet<[u8; 32]>,
    /// The records that are still to be read, in order.
    queue: VecDeque<Wanted<'t>>,
    /// The number of those, from the first on, that are fetched.
    prefetched: usize,
}

impl<'t> CaseReader<'t> {
    fn new(client: &Client, trail: &'t AuditTrail) -> Self {
        let erased = trail
            .entries
            .iter()
            .filter_map(|event| match &event.entry.body {
                Body::Erase(erase) => Some(erase.digest),
                _ => None,
            });
        Self {
            reader: client.content_reader(),
            subject: &trail.subject,
            erased: erased.collect(),
            queue: VecDeque::new(),
            prefetched: 0,
        }
    }

    /// Returns whether a record has a content, and neither that nor its key is erased.
    fn has(&self, record: Record<'_>, role: &str) -> bool {
        let contents = &record.body.content;
        let is_erased = |role| {
            let content = contents.get(role);
            content.is_some_and(|content| self.erased.contains(&content.digest))
        };
        contents.contains_key(role) && !is_erased(role) && !is_erased(KEY_ROLE)
    }

    fn enqueue(&mut self, record: Record<'t>, skipped_role: Option<&str>) {
        let is_wanted = |role: &&String| {
            *role != KEY_ROLE && skipped_role != Some(role) && self.has(record, role)
        };
        let wanted = Wanted::of(record.entry, record.body.content.keys().filter(is_wanted));
        if !wanted.roles.is_empty() {
            self.queue.push_back(wanted);
        }
    }

    /// Reads a record's contents, if it is at the front of the queue.
    async fn read(&mut self, seq: Seq) -> Result<Vec<(String, RecordContent)>, Error> {
        let mut contents = Vec::new();
        let Some(roles) = self
            .queue
            .front()
            .filter(|next| next.seq == seq)
            .map(|next| next.roles.clone())
        else {
            return Ok(contents);
        };
        if self.prefetched == 0 {
            self.prefetched = self
                .reader
                .prefetch_some(Access::View(self.subject), self.queue.make_contiguous())
                .await?;
        }
        self.prefetched -= 1;
        self.queue.pop_front();

        for role in roles {
            let stored = self.reader.read(seq, &role).await;
            let content = match stored.and_then(|stored| stored.whole()) {
                // Its base was erased, which the timeline says.
                Err(error) if error.is_erased() => continue,
                // It belongs to another tenant key. The rest of the timeline is still useful.
                Err(Error::NotOpened { seq, problem }) => RecordContent {
                    media_type: "text/plain; charset=utf-8".to_owned(),
                    value: format!("{UNREADABLE_PREFIX}{seq}: {problem}").into(),
                },
                // A token with a period gets the later records of a case, but not their contents.
                Err(error) if error.error_code() == Some(ErrorCode::EntryNotFound) => {
                    RecordContent {
                        media_type: "text/plain; charset=utf-8".to_owned(),
                        value: format!("cannot be read: entry {seq} is outside your period").into(),
                    }
                }
                read => read?,
            };
            contents.push((role, content));
        }
        Ok(contents)
    }
}
