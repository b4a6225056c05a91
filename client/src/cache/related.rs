//! Finds the results that hold the same answer as another: the streamed and the plain form of a
//! request, the request under another generation of its model or another tenant key, and the prompts
//! whose answers the semantic cache found to agree.

use std::collections::BTreeSet;

use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{Entry, Subject, tenant};
use candor_ledger::fingerprint::{FieldError, Fingerprint, FingerprintFields, Pattern};
use candor_ledger::internal::{FieldErrorExt as _, search_names};
use candor_ledger::rules;
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use candor_records::record::schema::{RecordKind, field};
use candor_records::record::view::Record;
use futures::future::try_join_all;

use super::words::{KeyedRequest, answer_in, as_field, request_in};
use crate::client::Client;
use crate::error::Error;
use crate::record::search::{NextPage, by_trace};
use crate::request::forms;
use crate::request::record::Search;
use crate::response::trail::AuditTrail;

/// The lifecycles that are read at once.
const READS_MAX: usize = 16;

/// Returns whether a gateway has cached a result.
pub(super) fn is_of_gateway(trail: &AuditTrail) -> bool {
    trail
        .newest_write()
        .is_some_and(|(_, write)| !forms::others(&write.fields).is_empty())
}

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

    /// Returns the other fingerprints that may hold the answer of this one, each with its lifecycle
    /// if it has a result.
    #[compiled_once]
    pub(super) async fn related(
        &self,
        own: &AuditTrail,
    ) -> Result<Vec<(Fingerprint, Option<AuditTrail>)>, Error> {
        let mut seen = BTreeSet::from_iter(own.fingerprint());
        let mut groups = BTreeSet::new();
        let mut related = Vec::new();

        let versions = self.gateway_generations(own).await?;
        let mut next = self.neighbours(own, &versions, &mut groups).await?;
        while !next.is_empty() {
            let mut batch = next.split_off(next.len().saturating_sub(READS_MAX));
            batch.retain(|fingerprint| seen.insert(*fingerprint));

            let trails = try_join_all(batch.iter().map(|other| self.result_trail(*other))).await?;
            for trail in trails.iter().flatten() {
                next.extend(self.neighbours(trail, &versions, &mut groups).await?);
            }
            related.extend(batch.into_iter().zip(trails));
        }
        Ok(related)
    }

    /// Returns the further results of the same request: those of other credentials, model versions
    /// and hardware. `known` ends with the result in question, after its [related](Self::related) ones.
    pub(super) async fn other_results_of_request(
        &self,
        known: &[(Fingerprint, Option<AuditTrail>)],
    ) -> Result<Vec<AuditTrail>, Error> {
        let entries = self.entries_of_request(known).await?;
        self.results_among(&entries, known).await
    }

    /// Returns the writes and the calls of a request, newest first under each tenant key. `known` is
    /// as for [`Self::other_results_of_request`].
    pub(super) async fn entries_of_request(
        &self,
        known: &[(Fingerprint, Option<AuditTrail>)],
    ) -> Result<Vec<Entry>, Error> {
        let mut entries = Vec::new();
        for request in requests_among(known) {
            entries.append(&mut self.entries_asking(request.id).await?);
        }
        Ok(entries)
    }

    /// Returns the writes and the calls with this ID of a request, newest first.
    pub(super) async fn entries_asking(&self, request: Fingerprint) -> Result<Vec<Entry>, Error> {
        let search = by_trace(search_names::reference(&as_field(request)));
        let found = self.find_rest(NextPage::new([search])).await?;

        // The name is a short hash, which other requests may share.
        let entries = found.into_iter().map(|found| found.entry);
        Ok(entries
            .filter(|entry| request_in(entry) == Some(request))
            .collect())
    }

    /// Returns the further calls that got the same words for the same request as any of these: under
    /// another credential, in another form, or past the cache.
    pub(crate) async fn calls_with_same_answer(
        &self,
        calls: &[&Entry],
    ) -> Result<Vec<Entry>, Error> {
        let requests: BTreeSet<_> = calls.iter().filter_map(|call| request_in(call)).collect();
        let answers: BTreeSet<_> = calls.iter().filter_map(|call| answer_in(call)).collect();
        let known: BTreeSet<_> = calls.iter().map(|call| call.seq).collect();

        let mut found = Vec::new();
        for request in requests {
            found.append(&mut self.entries_asking(request).await?);
        }
        found.retain(|entry| {
            Record::of(entry).is_some()
                && !known.contains(&entry.seq)
                && answer_in(entry).is_some_and(|answer| answers.contains(&answer))
        });
        Ok(found)
    }

    /// Returns the lifecycles of the results that these entries write, but for the known ones.
    pub(super) async fn results_among(
        &self,
        entries: &[Entry],
        known: &[(Fingerprint, Option<AuditTrail>)],
    ) -> Result<Vec<AuditTrail>, Error> {
        let mut results = BTreeSet::new();
        for entry in entries {
            if let Subject::Fingerprint(result) = entry.subject {
                results.insert(result);
            }
        }
        for (result, _) in known {
            results.remove(result);
        }

        let mut trails = Vec::new();
        let results: Vec<_> = results.into_iter().collect();
        for batch in results.chunks(READS_MAX) {
            let read = try_join_all(batch.iter().map(|result| self.result_trail(*result)));
            trails.extend(read.await?.into_iter().flatten());
        }
        Ok(trails)
    }

    /// Returns the generations of a result's model version, if a gateway has cached it.
    async fn gateway_generations(&self, own: &AuditTrail) -> Result<Vec<String>, Error> {
        let fields = own.newest_write().map(|(_, write)| &write.fields);
        let Some(mut model) = fields.and_then(rules::model_of) else {
            return Ok(Vec::new());
        };
        if !is_of_gateway(own) {
            return Ok(Vec::new());
        }

        if let Some((version, number)) = model.version.rsplit_once('+')
            && number.parse::<u32>().is_ok()
        {
            model.version = version.to_owned();
        }
        let generations = self.generations(&model, None).await?;
        Ok(generations.into_iter().map(|model| model.version).collect())
    }

    /// Returns the fingerprints that one result leads to. That includes the members of its group
    /// unless `groups` has it.
    async fn neighbours(
        &self,
        trail: &AuditTrail,
        versions: &[String],
        groups: &mut BTreeSet<Fingerprint>,
    ) -> Result<Vec<Fingerprint>, Error> {
        let Some((event, write)) = trail.newest_write() else {
            return Ok(Vec::new());
        };
        let own = write.fields.fingerprint();

        let mut found = Vec::new();
        for mut form in forms::others(&write.fields)
            .into_iter()
            .chain([write.fields.clone()])
        {
            found.push(form.fingerprint());
            for version in versions {
                if let FingerprintFields::Exact(key) | FingerprintFields::Semantic(key) = &mut form
                {
                    key.model_version.clone_from(version);
                }
                found.push(form.fingerprint());
            }
        }
        if tenant::key_id(&event.entry).is_some() {
            found.extend(self.linked(own).await?);
        }
        if write.fields.pattern() != Pattern::Semantic {
            return Ok(found);
        }

        // An earlier record of this prompt is about an answer that it no longer has.
        let first_write = trail.first_write_of(write.version).unwrap_or(event);
        let prompts = self
            .records_naming(own, RecordKind::SemanticPrompt.name())
            .await?;
        let mut memberships = prompts
            .iter()
            .filter(|entry| entry.seq > first_write.entry.seq)
            .filter_map(membership);
        let Some((_, group)) = memberships.find(|(member, _)| *member == own) else {
            return Ok(found);
        };

        if groups.insert(group) {
            let prompts = self.records_naming(group, RecordKind::SemanticPrompt.name());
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
        kind: &str,
    ) -> Result<Vec<Entry>, Error> {
        let digest = TaggedDigest::sha3(fingerprint.0).to_string();
        let search = Search {
            trace_id: Some(search_names::reference(&digest)),
            kind: Some(kind.to_owned()),
            ..Search::default()
        };
        let found = self.find_rest(NextPage::new([search])).await?;
        Ok(found.into_iter().map(|found| found.entry).collect())
    }
}

/// Returns the request of the last result, and the same request under the others' tenant keys.
pub(super) fn requests_among(
    known: &[(Fingerprint, Option<AuditTrail>)],
) -> BTreeSet<KeyedRequest> {
    let trails = known.iter().filter_map(|(_, trail)| trail.as_ref());
    let mut requests: Vec<_> = trails.filter_map(KeyedRequest::of_result).collect();
    let Some(own) = requests.pop() else {
        return BTreeSet::new();
    };

    // Another request under the same key is a similar prompt.
    requests.retain(|other| other.key != own.key);
    requests.into_iter().chain([own]).collect()
}

/// Returns the result that a prompt's record is about, and its group.
fn membership(entry: &Entry) -> Option<(Fingerprint, Fingerprint)> {
    let record = Record::of(entry)?;
    let member = Fingerprint::parse(record.get(field::FINGERPRINT)?).ok()?;
    let group = Fingerprint::parse(record.get(field::SEMANTIC_GROUP)?).ok()?;
    Some((member, group))
}
