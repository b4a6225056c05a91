//! Groups the recipients of a request by what they were told.
//!
//! A provider's response has a new ID and time whenever it is computed, so one wrong answer becomes a
//! new output after each time to live. Outputs are therefore compared by their words, which are read
//! from the copies that the calls have kept.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::digest::sha3_256;
use candor_ledger::entry::Entry;
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::Seq;
use candor_ledger::internal::batch_read::RECORDS_MAX;
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use candor_records::transcript::{Content, response_words, role};

use super::recipients::{Delivery, DeliveryKind, Output};
use crate::client::Client;
use crate::error::Error;
use crate::record::batch_read::{Access, Wanted};

type Digest = [u8; 32];

/// Everybody who received an answer to one request.
pub struct Answers {
    /// As [`Client::recipients`] lists them. The words of a revoked output count as revoked everywhere.
    pub deliveries: Vec<Delivery>,
    /// See [`crate::Revocations::is_of_gateway`].
    pub is_of_gateway: bool,
    fingerprint: Fingerprint,
    /// Whether related prompts have answers that agree in meaning, whatever their words.
    is_semantic: bool,
    /// The digests of the words of the outputs that could be read.
    words: BTreeMap<Output, Digest>,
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
            is_of_gateway: found.is_of_gateway,
            fingerprint,
            is_semantic: found.is_semantic,
            words: BTreeMap::new(),
        };
        if answers.outputs().len() > 1 {
            answers.words = read_words(client, &found.copies).await?;
            answers.spread_revocations();
        }
        Ok(answers)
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
            let output = delivery.output();
            output.is_some_and(|output| outputs.contains(&output))
        };
        self.deliveries.iter().filter(has_got).cloned().collect()
    }

    /// Returns a warning if [`Self::recipients_of`] may lack calls.
    pub fn warning(&self, output: Digest) -> Option<String> {
        let mut others = &self.outputs() - &self.same_as(output);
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

    fn outputs(&self) -> BTreeSet<Output> {
        let outputs = self.deliveries.iter().filter_map(Delivery::output);
        outputs.collect()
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
        let is_write = |delivery: &&Delivery| delivery.kind == DeliveryKind::Computed;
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

    fn spread_revocations(&mut self) {
        let words_of = |delivery: &Delivery| self.words.get(&delivery.output()?).copied();
        let is_revoked = |delivery: &&Delivery| delivery.is_revoked;
        let revoked = self.deliveries.iter().filter(is_revoked);
        let revoked: BTreeSet<_> = revoked.filter_map(words_of).collect();

        for delivery in &mut self.deliveries {
            delivery.is_revoked |= words_of(delivery).is_some_and(|words| revoked.contains(&words));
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

/// A stream and a whole response are laid out differently, so white space does not count.
fn digest_words(media_type: &str, bytes: &[u8]) -> Digest {
    let content = Content::new(role::ANSWER, media_type, bytes);
    let words = response_words::of(bytes).or_else(|| content.spoken_text());
    match words {
        Some(words) => sha3_256(words.split_whitespace().collect::<String>().as_bytes()),
        None => sha3_256(bytes),
    }
}

/// Returns the headings and rows of a list of recipients. The last column says which answer each got.
pub fn recipient_rows(deliveries: &[Delivery]) -> ([&'static str; 13], Vec<[String; 13]>) {
    let row = |delivery: &Delivery| {
        let answer = match delivery.output_hash {
            None => "fresh",
            Some(_) if delivery.is_revoked => "revoked",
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
