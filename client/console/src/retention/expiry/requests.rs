//! Finds the subjects that erasure requests name.

use std::collections::{BTreeSet, HashMap};

use candor_client::Client;
use candor_client::internal::ClientExt as _;
use candor_ledger::entry::{Entry, Subject};
use candor_ledger::internal::expiry::RETENTION_REASON;
use candor_ledger::rules::erasure_request::KIND;

use super::subjects::History;
use crate::replica::Snapshot;
use crate::replica::filter::{Filter, KeyColumn};
use crate::replica::segment::Segment;

/// The requests to erase everything of a case or a person.
pub(super) struct Requests<'c> {
    /// It has the keys under which requests name their targets.
    client: &'c Client,
    /// The time of the latest request, by its target.
    times: HashMap<String, u64>,
}

impl<'c> Requests<'c> {
    pub(super) fn load(snapshot: &Snapshot, client: &'c Client) -> anyhow::Result<Self> {
        let mut times = HashMap::<String, u64>::new();
        for part in snapshot.parts() {
            if part.outline.may_have_kind(&[KIND]) {
                for (target, time) in part.derive("requests", &(), || requests_in(part))? {
                    let latest = times.entry(target).or_default();
                    *latest = time.max(*latest);
                }
            }
        }
        Ok(Self { client, times })
    }

    /// Returns whether a case, or every person in it, has a request that came after its records.
    pub(super) fn cover(&self, case: &Subject, history: &History) -> bool {
        if self.times.is_empty() {
            return false;
        }

        let since = history.facts.since().0;
        let is_requested = |targets: Vec<String>| {
            let mut times = targets.iter().filter_map(|target| self.times.get(target));
            times.any(|time| since <= *time)
        };
        let mut persons = history.persons.iter();
        is_requested(self.client.targets_of_case(case))
            || (!history.persons.is_empty()
                && persons.all(|person| is_requested(self.client.targets_of_person(person))))
    }

    /// Returns the cases that a request leads to, and the cached results that one has erased.
    pub(super) fn subjects(&self, snapshot: &Snapshot) -> anyhow::Result<BTreeSet<String>> {
        let targets = Filter::from_values(self.times.keys().map(String::as_str));
        let mut names = BTreeSet::new();

        // Only a request from before expiry was turned on has a pseudonym. A later one comes with a
        // request for each of the person's cases.
        for part in snapshot.parts_with(KeyColumn::Person, &targets, u64::MAX)? {
            let rows = part.read_with_retracted(&["person", "subject"])?;
            let persons = rows.texts("person");
            let subjects = rows.texts("subject");
            for row in 0..rows.len() {
                if persons
                    .get(row)
                    .is_some_and(|person| self.times.contains_key(person))
                {
                    names.extend(subjects.get(row).map(str::to_owned));
                }
            }
        }

        for part in snapshot.parts() {
            if part.outline.may_have("op", |op| op == "value.erase") {
                names.extend(part.derive("erased-results", &(), || erased_results(part))?);
            }

            if !self.times.is_empty() && self.targets_filter(part)?.intersects(&targets) {
                let requested = self.cases_by_target(part)?.into_iter();
                let requested = requested.filter(|(target, _)| self.times.contains_key(target));
                names.extend(requested.map(|(_, name)| name));
            }
        }
        Ok(names)
    }

    /// Returns a filter of the digests by which requests would name a part's cases.
    fn targets_filter(&self, part: &Segment) -> anyhow::Result<Filter> {
        // The targets of any subject identify the keys.
        let keys = self.client.targets_of_case(&Subject::Ledger);
        part.derive("targets-filter", &keys, || {
            let cases = self.cases_by_target(part)?;
            Ok(Filter::from_values(cases.keys().map(String::as_str)))
        })
    }

    fn cases_by_target(&self, part: &Segment) -> anyhow::Result<HashMap<String, String>> {
        let rows = part.read_with_retracted(&["subject"])?;
        let names: BTreeSet<_> = rows.texts("subject").values().collect();

        let mut cases = HashMap::new();
        for name in names {
            if let case @ Subject::Decision(_) = Subject::parse(name)? {
                let mut targets = self.client.targets_of_case(&case);
                targets.extend(self.client.targets_of_persons_case(&case));
                cases.extend(targets.into_iter().map(|target| (target, name.to_owned())));
            }
        }
        Ok(cases)
    }
}

/// Returns the target and the time of a part's requests, except those for only some contents.
fn requests_in(part: &Segment) -> anyhow::Result<Vec<(String, u64)>> {
    let mut requests = Vec::new();
    part.each_line(&[KIND], |line| {
        let request = Client::whole_erasure_request(&Entry::parse(line.as_bytes())?);
        requests.extend(request.map(|(target, time)| (target, time.0)));
        Ok(())
    })?;
    Ok(requests)
}

/// Returns the cached results of which a part has an erasure that no rule has caused.
fn erased_results(part: &Segment) -> anyhow::Result<BTreeSet<String>> {
    let rows = part.read_with_retracted(&["decision", "op", "reason_code", "subject"])?;
    let decisions = rows.texts("decision");
    let operations = rows.texts("op");
    let reasons = rows.texts("reason_code");
    let subjects = rows.texts("subject");

    let is_requested = |row: &usize| {
        let reason = reasons.get(*row).unwrap_or_default();
        operations.get(*row) == Some("value.erase")
            && decisions.get(*row).is_none()
            && !reason.starts_with(RETENTION_REASON)
    };
    let requested = (0..rows.len()).filter(is_requested);
    let names = requested.filter_map(|row| subjects.get(row));
    Ok(names.map(str::to_owned).collect())
}
