//! The entries of one expiry, read once and summed up.

use std::collections::{BTreeMap, BTreeSet};

use candor_verify::entry::{Entry, Subject};
use candor_verify::ids::{RequestId, Seq};
use candor_verify::internal::stubs::{Count, Declaration, Positions, Stub};

use super::facts::Facts;
use crate::codec::{Malformed, Reader, Writer};
use crate::rules::erasure_request;
use crate::rules::expiry::{Forgotten, Obstacle};

/// The bytes of numbers in one list. The rest of a record's 8,192 is for its key and its first gap.
const LIST_LEN_MAX: usize = 8_000;

/// A summary of the entries that are to expire together. It names their subjects, so drop it once
/// they have expired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expiring {
    tenant: String,
    positions: Positions,
    digest: [u8; 32],
    subjects: BTreeMap<Subject, Facts>,
    requests: BTreeMap<String, BTreeSet<RequestId>>,
    /// What was wrong with a line. Later lines are then ignored.
    obstacle: Option<Obstacle>,
}

impl Expiring {
    /// Starts without entries.
    pub fn new(tenant: &str) -> Self {
        Self {
            tenant: tenant.to_owned(),
            positions: Positions::default(),
            digest: [0; 32],
            subjects: BTreeMap::new(),
            requests: BTreeMap::new(),
            obstacle: None,
        }
    }

    /// Takes the next line, in the ledger's order. **The caller must have verified that it is in the
    /// ledger.** The checks report a line that cannot expire, or is a stub.
    pub fn push(&mut self, line: &[u8]) {
        if self.obstacle.is_none() {
            self.obstacle = self.try_push(line).err();
        }
    }

    /// Returns the subjects, unless a line was not accepted.
    pub fn subjects(&self) -> Result<&BTreeMap<Subject, Facts>, Obstacle> {
        match &self.obstacle {
            Some(obstacle) => Err(obstacle.clone()),
            None => Ok(&self.subjects),
        }
    }

    /// Returns the positions of the entries.
    pub fn positions(&self) -> &Positions {
        &self.positions
    }

    /// Splits the positions into lists that each fit into a record.
    pub fn lists(&self) -> Vec<Positions> {
        let mut lists = Vec::new();
        let mut list = Positions::default();
        let mut len = 0;
        let mut end = 0;
        for run in self.positions.runs() {
            let run_len = format!("{},{},", run.start - end, run.end - run.start).len();
            if len + run_len > LIST_LEN_MAX {
                lists.push(std::mem::take(&mut list));
                len = 0;
            }

            list.push_run(run.clone());
            len += run_len;
            end = run.end;
        }

        if len > 0 {
            lists.push(list);
        }
        lists
    }

    /// Returns the declaration. `lists` has the positions at which [`Expiring::lists`] were recorded.
    pub fn declaration(
        &self,
        lists: Positions,
        revision: u64,
        rule: Option<&str>,
        counts: Vec<Count>,
    ) -> Declaration {
        Declaration {
            lists,
            revision,
            rule: rule.map(str::to_owned),
            entries: self.positions.count(),
            digest: self.digest,
            floor_ms: self.floor_ms(),
            counts,
        }
    }

    /// Returns what the entries have left in the state.
    pub fn forgotten(&self) -> Forgotten {
        let mut forgotten = Forgotten {
            positions: self.positions.clone(),
            requests: self.requests.clone(),
            ..Forgotten::default()
        };
        for (subject, facts) in &self.subjects {
            let lifecycle = (facts.first, facts.lifecycle);
            forgotten.subjects.insert(subject.clone(), lifecycle);

            for id in &facts.cases {
                if !self.subjects.contains_key(&Subject::Decision(id.clone())) {
                    forgotten.other_cases.insert(id.clone(), facts.first);
                }
            }
        }
        forgotten
    }

    /// Checks that these are the entries that a declaration and its lists describe.
    pub(super) fn check_matches(
        &self,
        tenant: &str,
        declaration: &Declaration,
        listed: &Positions,
    ) -> Result<(), Obstacle> {
        let subjects = self.subjects()?;
        if self.tenant != tenant || self.positions != *listed || self.digest != declaration.digest {
            return Err(Obstacle::Invalid("its digest is not that of its entries"));
        }
        if self.floor_ms() != declaration.floor_ms {
            return Err(Obstacle::Invalid("its floor is not that of its entries"));
        }

        let mut cases = 0_u64;
        let mut results = 0_u64;
        for subject in subjects.keys() {
            match subject {
                Subject::Fingerprint(_) => results += 1,
                _ => cases += 1,
            }
        }

        // Only the subject of erasure requests may be counted as neither.
        let requests = Subject::Decision(erasure_request::DECISION.to_owned());
        let stated = declaration.totals();
        if declaration.subjects() != cases + results
            || stated.results != results
            || stated.cases + u64::from(subjects.contains_key(&requests)) < cases
        {
            return Err(Obstacle::Invalid("its counts are not those of its entries"));
        }
        Ok(())
    }

    fn try_push(&mut self, line: &[u8]) -> Result<(), Obstacle> {
        if Stub::parse(line).is_some() {
            return Err(Obstacle::Gone);
        }
        let entry = Entry::parse(line).map_err(|_| Obstacle::Invalid("a line is no entry"))?;
        if entry.tenant != self.tenant {
            return Err(Obstacle::Invalid(
                "it lists an entry that is not its tenant's",
            ));
        }
        if !self.positions.push(entry.seq) {
            return Err(Obstacle::Invalid("its entries are out of order"));
        }

        // The digest does not cover the position of the declaration, which is not known yet.
        let stub = Stub::of(&entry, line, Seq(0));
        self.digest = stub.extend_digest(&self.digest, entry.seq, entry.prev);

        if let (Some(_), Some(id)) = (entry.body.request(), entry.request_id) {
            let ids = self.requests.entry(entry.actor.clone()).or_default();
            ids.insert(id);
        }

        if let Some(facts) = self.subjects.get_mut(&entry.subject) {
            return facts.push(&entry);
        }
        let facts = Facts::new(&entry)?;
        self.subjects.insert(entry.subject, facts);
        Ok(())
    }

    fn floor_ms(&self) -> u64 {
        let newest = self.requests.values().filter_map(BTreeSet::last).max();
        newest.map_or(0, |id| id.unix_millis())
    }

    /// Writes entries that have passed the check of their declaration.
    pub(super) fn write(&self, out: &mut Writer) {
        out.text(&self.tenant).raw(&self.digest);
        out.bytes(&self.forgotten().encode());
        for facts in self.subjects.values() {
            facts.write(out);
        }
    }

    pub(super) fn read(input: &mut Reader<'_>) -> Result<Self, Malformed> {
        let tenant = input.text()?;
        let digest = input.array()?;
        let forgotten = Forgotten::decode(input.bytes()?)?;

        let mut subjects = BTreeMap::new();
        for subject in forgotten.subjects.into_keys() {
            subjects.insert(subject, Facts::read(input)?);
        }
        Ok(Self {
            tenant,
            positions: forgotten.positions,
            digest,
            subjects,
            requests: forgotten.requests,
            obstacle: None,
        })
    }
}
