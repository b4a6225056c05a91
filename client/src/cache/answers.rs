//! Groups the recipients of a request by what they were told.
//!
//! A provider's response has a new ID and time whenever it is computed, so one wrong answer becomes a
//! new output after each time to live. Outputs are therefore compared by their words, which are read
//! from the copies that the calls have kept, or else by the IDs of their answers.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::Entry;
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::Seq;
use candor_ledger::internal::batch_read::RECORDS_MAX;
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use candor_records::transcript::role;

use super::recipients::{Delivery, DeliveryKind, Output};
use super::words::{KeyedRequest, digest_words};
use crate::client::Client;
use crate::error::Error;
use crate::record::batch_read::{Access, Wanted};

type Digest = [u8; 32];

/// Everybody who received an answer to one request.
pub struct Answers {
    /// As [`Client::recipients`] lists them. The words of a revoked output count as revoked everywhere.
    pub deliveries: Vec<Delivery>,
    fingerprint: Fingerprint,
    /// The results that have the answer of this one, unless their words are known to differ.
    related: BTreeSet<Fingerprint>,
    /// Whether related prompts have answers that agree in meaning, whatever their words.
    is_semantic: bool,
    /// For each output and fresh answer, the digest of its words or else the ID of its answer.
    words: BTreeMap<Output, Digest>,
}

impl Client {
    /// Lists every call with the request of a cached result, oldest first: under any credential,
    /// whatever it was told, and with the [related](crate::Revocations::related) results. Reading
    /// the outputs and the persons' IDs is recorded in the ledger.
    ///
    /// # Errors
    /// [`Error::Field`] if the fingerprint has no result, or is `result-only`. See [`Error`] for the rest.
    pub async fn recipients(&self, fingerprint: Fingerprint) -> Result<Vec<Delivery>, Error> {
        Ok(Answers::read(self, fingerprint).await?.deliveries)
    }
}

impl Answers {
    /// Lists the recipients. If they got several outputs, it reads those, which the ledger records.
    ///
    /// # Errors
    /// See [`Client::recipients`].
    #[compiled_once]
    pub async fn read(client: &Client, fingerprint: Fingerprint) -> Result<Self, Error> {
        let found = client.find_recipients(fingerprint).await?;
        let mut answers = Self {
            deliveries: found.deliveries,
            fingerprint,
            related: found.related,
            is_semantic: found.is_semantic,
            words: BTreeMap::new(),
        };
        if answers.replies().len() > 1 {
            answers.words = read_words(client, &found.copies).await?;
        }

        let ids = answers.compare_by_ids(client, &found.requests);
        let mut barred = BTreeSet::new();
        for (id, words) in ids {
            if !barred.contains(&words) && !client.standing_bars(id).await?.is_empty() {
                barred.insert(words);
            }
        }
        answers.spread_revocations(barred);
        Ok(answers)
    }

    /// Tells the outputs that could not be read by their answers' IDs. Returns every known ID, with
    /// what stands for its words.
    fn compare_by_ids(
        &mut self,
        client: &Client,
        requests: &BTreeSet<KeyedRequest>,
    ) -> BTreeMap<Fingerprint, Digest> {
        let mut ids = BTreeMap::new();
        for words in self.words.values() {
            let answers = requests
                .iter()
                .filter_map(|request| request.answer(client, *words));
            ids.extend(answers.map(|id| (id, *words)));
        }

        for delivery in &self.deliveries {
            if let Some((reply, id)) = delivery.reply().zip(delivery.answer) {
                let words = *ids.entry(id).or_insert(id.0);
                self.words.entry(reply).or_insert(words);
            }
        }
        ids
    }

    /// Returns the first delivery of each different answer under the request's own fingerprint.
    pub fn firsts(&self) -> Vec<&Delivery> {
        let mut seen = BTreeSet::new();
        let mut firsts = Vec::new();
        for delivery in &self.deliveries {
            if let Some(output) = delivery.output()
                && delivery.fingerprint == self.fingerprint
                && seen.insert(self.words.get(&output).copied().unwrap_or(output.1))
            {
                firsts.push(delivery);
            }
        }
        firsts
    }

    /// Returns the calls that got the words of one of the request's outputs.
    pub fn recipients_of(&self, output: Digest) -> Vec<Delivery> {
        let outputs = self.same_as(output);
        let has_got = |delivery: &&Delivery| {
            let output = delivery.reply();
            output.is_some_and(|output| outputs.contains(&output))
        };
        self.deliveries.iter().filter(has_got).cloned().collect()
    }

    /// Returns a warning if [`Self::recipients_of`] may lack calls.
    pub fn warning(&self, output: Digest) -> Option<String> {
        let mut others = &self.replies() - &self.same_as(output);
        if self.words.contains_key(&(self.fingerprint, output)) {
            others.retain(|other| !self.words.contains_key(other));
        }

        let count = others.len();
        (count > 0).then(|| {
            format!(
                "Other outputs of this request may have the same words, and their recipients are \
                 not listed: {count}. No call has a copy to compare that you may read."
            )
        })
    }

    fn replies(&self) -> BTreeSet<Output> {
        self.deliveries.iter().filter_map(Delivery::reply).collect()
    }

    fn same_as(&self, output: Digest) -> BTreeSet<Output> {
        let mut same = self.reached_by_revoking(output);
        same.insert((self.fingerprint, output));
        let Some(own_words) = self.words.get(&(self.fingerprint, output)) else {
            return same;
        };

        for (other, words) in &self.words {
            if words == own_words {
                same.insert(*other);
            } else if !self.is_semantic {
                same.remove(other);
            }
        }
        same
    }

    /// Returns the outputs that a revocation of this one reaches, or would have reached before it
    /// was replaced.
    fn reached_by_revoking(&self, output: Digest) -> BTreeSet<Output> {
        let is_write = |delivery: &&Delivery| {
            delivery.kind == DeliveryKind::Computed && self.related.contains(&delivery.fingerprint)
        };
        let writes: Vec<_> = self.deliveries.iter().filter(is_write).collect();
        let is_own = |write: &&Delivery| write.output() == Some((self.fingerprint, output));
        let first = writes.iter().position(is_own).unwrap_or_default();
        let last = writes.iter().rposition(is_own).unwrap_or_default();

        let mut newest = BTreeMap::new();
        // What nobody has got since an earlier output was replaced belongs to that one.
        let mut since = Seq(0);
        for (position, write) in writes.iter().enumerate() {
            if write.fingerprint == self.fingerprint && position > last {
                break;
            }
            if position == first && newest.contains_key(&self.fingerprint) {
                since = write.entry;
            }
            newest.extend(write.output());
        }

        let is_in_use = |delivery: &&Delivery| delivery.entry >= since;
        let in_use = self.deliveries.iter().filter(is_in_use);
        in_use
            .filter_map(Delivery::output)
            .filter(|(result, digest)| newest.get(result) == Some(digest))
            .collect()
    }

    fn spread_revocations(&mut self, mut barred: BTreeSet<Digest>) {
        let words_of = |delivery: &Delivery| self.words.get(&delivery.reply()?).copied();
        let is_revoked = |delivery: &&Delivery| delivery.is_revoked;
        let revoked = self.deliveries.iter().filter(is_revoked);
        barred.extend(revoked.filter_map(words_of));

        for delivery in &mut self.deliveries {
            delivery.is_revoked |= words_of(delivery).is_some_and(|words| barred.contains(&words));
        }
    }
}

/// Returns the digest of the words of each output that has a readable copy.
async fn read_words(
    client: &Client,
    copies: &BTreeMap<Output, Vec<Entry>>,
) -> Result<BTreeMap<Output, Digest>, Error> {
    let mut words = BTreeMap::new();
    let copies: Vec<_> = copies.iter().collect();
    for chunk in copies.chunks(RECORDS_MAX) {
        let firsts = chunk.iter().filter_map(|(_, calls)| calls.first());
        let wanted: Vec<_> = firsts
            .map(|call| Wanted::of(call, [role::ANSWER]))
            .collect();
        let mut reader = client.content_reader();
        match reader.prefetch(Access::Search, &wanted).await {
            Err(error) if error.error_code() == Some(ErrorCode::PermissionDenied) => break,
            fetched => fetched?,
        }

        for (output, calls) in chunk {
            for call in *calls {
                let content = reader.read(call.seq, role::ANSWER).await;
                match content.and_then(|content| content.whole()) {
                    Ok(content) => {
                        words.insert(**output, digest_words(&content.media_type, &content.value));
                        break;
                    }
                    Err(Error::NotOpened { .. }) => {}
                    Err(error) if error.is_erased() => {}
                    Err(error) => return Err(error),
                }
            }
        }
    }
    Ok(words)
}

/// Returns the headings and rows of a list of recipients. The last column says which answer each got.
pub fn recipient_rows(deliveries: &[Delivery]) -> ([&'static str; 13], Vec<[String; 13]>) {
    let row = |delivery: &Delivery| {
        let answer = match delivery.output_hash {
            _ if delivery.is_revoked => "revoked",
            None => "fresh",
            Some(_) => "cached",
        };
        extended(delivery.to_row(), &answer.to_owned())
    };
    (
        extended(Delivery::COLUMNS, &"answer"),
        deliveries.iter().map(row).collect(),
    )
}

fn extended<T: Clone>(cells: [T; 12], last: &T) -> [T; 13] {
    let mut cells = cells.into_iter();
    std::array::from_fn(|_| cells.next().unwrap_or_else(|| last.clone()))
}
