//! Reads the contents of a case: all at once, or one record at a time into a transcript.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use candor_ledger::entry::{Body, RecordAdd};
use candor_ledger::ids::Seq;
use candor_proto::ErrorCode;
use candor_records::packing::Form;
use candor_records::schema::field;
use candor_records::transcript::{self, Builder, Content, Transcript, UNREADABLE_PREFIX, role};
use candor_records::view::Record;

use super::packed::reader::ContentReader;
use crate::client::Client;
use crate::error::Error;
use crate::request::record::KEY_ROLE;
use crate::response::recorded::RecordContent;
use crate::response::story::Story;
use crate::response::trail::AuditTrail;

/// The contents that are fetched at once.
const BATCH_CONTENTS: usize = 32;

impl Client {
    /// Reads a case's contents, and returns its transcript. The ledger records each read.
    ///
    /// The story gets the contents that the transcript does not show. It also gets the others, up
    /// to `raw_len_max` bytes, because the requests of a long conversation may not fit in memory.
    /// `page` is one of [`Builder::pages`], and limits the steps that are read.
    ///
    /// # Errors
    /// See [`Client::story`].
    #[doc(hidden)]
    pub async fn read_transcript(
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
    pub(super) async fn read_contents(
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
    records: BTreeMap<Seq, &'t RecordAdd>,
    erased: BTreeSet<[u8; 32]>,
    /// The contents that are still to be read, in order.
    queue: VecDeque<(Seq, String)>,
    /// The contents and keys that were fetched ahead. Each read is permanent, so none is repeated.
    prefetched: BTreeSet<(Seq, String)>,
    read_count: usize,
}

impl<'t> CaseReader<'t> {
    fn new(client: &Client, trail: &'t AuditTrail) -> Self {
        let mut records = BTreeMap::new();
        let mut erased = BTreeSet::new();
        for event in &trail.entries {
            match &event.entry.body {
                Body::RecordAdd(record) => {
                    records.insert(event.entry.seq, &**record);
                }
                Body::Erase(erase) => {
                    erased.insert(erase.digest);
                }
                _ => {}
            }
        }

        Self {
            reader: client.content_reader(),
            records,
            erased,
            queue: VecDeque::new(),
            prefetched: BTreeSet::new(),
            read_count: 0,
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

    fn enqueue(&mut self, record: Record<'_>, skipped_role: Option<&str>) {
        for role in record.body.content.keys() {
            if role != KEY_ROLE && skipped_role != Some(role) && self.has(record, role) {
                self.queue.push_back((record.entry.seq, role.clone()));
            }
        }
    }

    async fn prefetch(&mut self) {
        let mut wanted = Vec::new();
        for (seq, role) in self.queue.iter().take(BATCH_CONTENTS) {
            // The reader would fetch the bases one by one.
            for seq in std::iter::successors(Some(*seq), |seq| self.base(*seq, role)) {
                wanted.extend([(seq, role.clone()), (seq, KEY_ROLE.to_owned())]);
            }
        }
        wanted.retain(|item| self.prefetched.insert(item.clone()));
        self.reader.prefetch(wanted).await;
    }

    /// Returns the earlier record from which a content copies, if the trail has that.
    fn base(&self, seq: Seq, role: &str) -> Option<Seq> {
        let content = self.records.get(&seq)?.content.get(role)?;
        let (_, Form::Packed(base)) = Form::parse(&content.media_type) else {
            return None;
        };
        base.filter(|base| *base < seq && self.records.contains_key(base))
    }

    /// Reads a record's contents from the front of the queue.
    async fn read(&mut self, seq: Seq) -> Result<Vec<(String, RecordContent)>, Error> {
        let mut contents = Vec::new();
        while let Some((_, role)) = self.queue.front().filter(|(next, _)| *next == seq).cloned() {
            // The first goes alone, so that a user without the right is refused only once.
            if self.read_count % BATCH_CONTENTS == 1 {
                self.prefetch().await;
            }
            self.queue.pop_front();
            self.read_count += 1;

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
