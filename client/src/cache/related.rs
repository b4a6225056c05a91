//! Finds the results that hold the same answer as another: the streamed and the plain form of a
//! request, and the prompts whose answers the semantic cache found to agree.

use std::collections::BTreeSet;

use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::Entry;
use candor_ledger::fingerprint::{FieldError, Fingerprint, Pattern};
use candor_ledger::search_names;
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use candor_records::schema::{RecordKind, field};
use candor_records::view::Record;
use futures::future::try_join_all;

use crate::client::Client;
use crate::error::Error;
use crate::record::search::NextPage;
use crate::request::forms;
use crate::request::record::Search;
use crate::response::trail::AuditTrail;

/// The lifecycles that are read at once.
const READS_MAX: usize = 16;

impl Client {
    /// Returns a fingerprint's lifecycle, or `None` if it has no result.
    pub(crate) async fn result_trail(
        &self,
        fingerprint: Fingerprint,
    ) -> Result<Option<AuditTrail>, Error> {
        match self.auditlog(&fingerprint.to_string()).await {
            Ok(trail) => Ok(trail.newest_write().is_some().then_some(trail)),
            Err(error) if error.error_code() == Some(ErrorCode::UnknownFingerprint) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Like [`Self::result_trail`], but fails if the fingerprint has no result.
    pub(super) async fn existing_result_trail(
        &self,
        fingerprint: Fingerprint,
    ) -> Result<AuditTrail, Error> {
        let trail = self.result_trail(fingerprint).await?;
        trail.ok_or_else(|| {
            let problem = format!("is `{fingerprint}`, under which nothing was cached");
            FieldError::new("fingerprint", problem).into()
        })
    }

    /// Returns the lifecycles of the other results that hold the answer of this one.
    #[compiled_once]
    pub(super) async fn related_trails(&self, own: &AuditTrail) -> Result<Vec<AuditTrail>, Error> {
        let mut seen = BTreeSet::from_iter(own.fingerprint());
        let mut groups = BTreeSet::new();
        let mut related = Vec::new();

        let mut next = self.neighbours(own, &mut groups).await?;
        while !next.is_empty() {
            let mut batch = next.split_off(next.len().saturating_sub(READS_MAX));
            batch.retain(|fingerprint| seen.insert(*fingerprint));

            let reads = batch.into_iter().map(|other| self.result_trail(other));
            for trail in try_join_all(reads).await?.into_iter().flatten() {
                next.extend(self.neighbours(&trail, &mut groups).await?);
                related.push(trail);
            }
        }
        Ok(related)
    }

    /// Returns a result's other forms, and the members of its group unless `groups` has that.
    async fn neighbours(
        &self,
        trail: &AuditTrail,
        groups: &mut BTreeSet<Fingerprint>,
    ) -> Result<Vec<Fingerprint>, Error> {
        let Some((event, write)) = trail.newest_write() else {
            return Ok(Vec::new());
        };
        let forms = forms::others(&write.fields);
        let mut found: Vec<_> = forms.iter().map(|form| form.fingerprint()).collect();
        if write.fields.pattern() != Pattern::Semantic {
            return Ok(found);
        }

        // An earlier record of this prompt is about an answer that it no longer has.
        let own = write.fields.fingerprint();
        let first_write = trail.first_write_of(write.version).unwrap_or(event);
        let prompts = self.records_naming(own, RecordKind::SemanticPrompt).await?;
        let mut memberships = prompts
            .iter()
            .filter(|entry| entry.seq > first_write.entry.seq)
            .filter_map(membership);
        let Some((_, group)) = memberships.find(|(member, _)| *member == own) else {
            return Ok(found);
        };

        if groups.insert(group) {
            let prompts = self.records_naming(group, RecordKind::SemanticPrompt);
            let prompts = prompts.await?;
            let members = prompts.iter().filter_map(membership);
            let members = members.filter(|(_, other)| *other == group);
            found.extend(members.map(|(member, _)| member));
        }
        Ok(found)
    }

    /// Returns the records of a kind that may name a fingerprint, newest first.
    pub(super) async fn records_naming(
        &self,
        fingerprint: Fingerprint,
        kind: RecordKind,
    ) -> Result<Vec<Entry>, Error> {
        let digest = TaggedDigest::sha3(fingerprint.0).to_string();
        let search = Search {
            trace_id: Some(search_names::reference(&digest)),
            kind: Some(kind.name().to_owned()),
            ..Search::default()
        };
        let found = self.find_rest(NextPage::new([search])).await?;
        Ok(found.into_iter().map(|found| found.entry).collect())
    }
}

/// Returns the result that a prompt's record is about, and its group.
fn membership(entry: &Entry) -> Option<(Fingerprint, Fingerprint)> {
    let record = Record::of(entry)?;
    let member = Fingerprint::parse(record.get(field::FINGERPRINT)?).ok()?;
    let group = Fingerprint::parse(record.get(field::SEMANTIC_GROUP)?).ok()?;
    Some((member, group))
}
