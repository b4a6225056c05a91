//! The part of expiry that changes the state: its records' rules, and what a removal forgets.
//!
//! A removal names no subject, and the state holds no entries. So the caller reads the expiring
//! entries, and passes what they left in the state as a [`Forgotten`].

use std::collections::{BTreeMap, BTreeSet};

use candor_verify::entry::{Body, Subject};
use candor_verify::ids::{RequestId, Seq};
use candor_verify::index::is_indexed;
use candor_verify::internal::stubs::{self, ExpiryRecord, Positions};
use candor_verify::time::Micros;

use super::allowed::RULES_V5;
use super::state::{Lifecycle, ResultStatus, StateView, ViewError, get_lifecycle};
use crate::codec::{Malformed, Reader, Writer};

/// The reason that subjects may not expire. A subject is named by its first entry, because logs
/// and findings outlive it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// The latest retention settings, or the confirmed ones, do not turn expiry on.
    #[error("expiry is not turned on in the retention settings")]
    Off,
    /// No revision is confirmed.
    #[error("no second person has confirmed retention settings that turn expiry on")]
    Unconfirmed,
    /// This revision is binding, and cannot be applied.
    #[error("revision {0} of the retention settings is binding, but invalid")]
    Unreadable(u64),
    /// The declaration cites another revision than the newest confirmed one, which is this.
    #[error("it does not cite revision {0} of the retention settings, the newest confirmed one")]
    OtherRevision(u64),
    /// The grace period ends at this time.
    #[error("its grace period lasts until {0}")]
    Grace(Micros),
    /// The subject is of a kind that never expires.
    #[error("entry {0} is not about a case or a cached result, so it never expires")]
    Permanent(Seq),
    /// The subject has further entries.
    #[error("the case or cached result of entry {0} has entries that the expiry does not list")]
    Partial(Seq),
    /// The subject is held.
    #[error("the case of entry {0} is under a legal hold")]
    Held(Seq),
    /// A value must be erased first.
    #[error("the case or cached result of entry {0} has a value that must be erased first")]
    Unerased(Seq),
    /// A period ends only at this time.
    #[error("the case or cached result of entry {0} must be kept until {1}")]
    Early(Seq, Micros),
    /// No rule, or not the cited one, applies to the subject.
    #[error("the retention rule does not apply to the case or cached result of entry {0}")]
    NoRule(Seq),
    /// The subject was not erased on request.
    #[error("no erasure was requested for the case or cached result of entry {0}")]
    NotRequested(Seq),
    /// A result stays as long as a case that it was written for.
    #[error("the cached result of entry {0} was written for a case that remains")]
    CaseRemains(Seq),
    /// The result's `cache.supersede` is still to come.
    #[error("the cached result of entry {0} is about to be superseded with its model")]
    Superseding(Seq),
    /// One of the lines is a stub.
    #[error("some of its entries have expired already")]
    Gone,
    /// The records contradict the format, each other or the entries.
    #[error("{0}")]
    Invalid(&'static str),
    /// The state could not be read, which is not the expiry's fault.
    #[error(transparent)]
    View(#[from] ViewError),
}

/// What the rules need to know about expiry, beside the state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Context {
    /// Whether a stub awaits its removal. A fingerprint that the state lacks may then have existed.
    pub awaits_removal: bool,
    /// Whether stubs may have put the floor of request ids too high. That takes a `dedup_window`
    /// which was once reduced.
    pub waives_floor: bool,
    /// For a removal, which needs it; for a declaration, which is then checked against it.
    pub forgotten: Option<Forgotten>,
}

/// What an expiry's entries have left in the state. The default is what their stubs leave: nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Forgotten {
    /// The entries.
    pub positions: Positions,
    /// Their subjects, each with its first entry and its lifecycle.
    pub subjects: BTreeMap<Subject, (Seq, Lifecycle)>,
    /// The other cases that their writes name, each with the first entry of such a result.
    pub other_cases: BTreeMap<String, Seq>,
    /// Their state-changing requests, by actor.
    pub requests: BTreeMap<String, BTreeSet<RequestId>>,
}

impl Forgotten {
    /// Checks that the state has exactly these entries of the subjects, and that nothing needs them.
    ///
    /// Cost: one or two records for each subject.
    pub fn check<V: StateView>(&self, view: &V, tenant: &str) -> Result<(), Obstacle> {
        for (subject, (first, lifecycle)) in &self.subjects {
            if get_lifecycle(view, tenant, subject)? != Some(*lifecycle) {
                return Err(Obstacle::Partial(*first));
            }

            if let Subject::Fingerprint(fingerprint) = subject
                && let Some(result) = view.result(tenant, *fingerprint)?
                && let (ResultStatus::Active(_), Some(model)) = (&result.standing, result.model())
                && view.model_superseded(tenant, model)?.is_some()
            {
                return Err(Obstacle::Superseding(*first));
            }
        }

        // A hold is an entry of its case, so this also keeps the outputs that a hold protects.
        for (id, first) in &self.other_cases {
            if get_lifecycle(view, tenant, &Subject::Decision(id.clone()))?.is_some() {
                return Err(Obstacle::CaseRemains(*first));
            }
        }
        Ok(())
    }

    /// Encodes it, in 16 bytes for each request and about 100 for each subject.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        write_positions(&mut out, &self.positions);

        out.count(self.subjects.len());
        for (subject, (first, lifecycle)) in &self.subjects {
            out.text(&subject.to_string()).varint(first.0);
            out.varint(lifecycle.n).varint(lifecycle.last.0);
        }

        out.count(self.other_cases.len());
        for (id, first) in &self.other_cases {
            out.text(id).varint(first.0);
        }

        out.count(self.requests.len());
        for (actor, ids) in &self.requests {
            out.text(actor).count(ids.len());
            for id in ids {
                out.raw(&id.to_bytes());
            }
        }
        out.finish()
    }

    /// Decodes the result of [`Forgotten::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut input = Reader::new("forgotten entries", bytes);
        let positions = read_positions(&mut input)?;
        let subjects = input.list(|input| {
            let subject = input.parsed("invalid subject", |text| Subject::parse(text).ok())?;
            let first = Seq(input.varint()?);
            let lifecycle = Lifecycle {
                n: input.varint()?,
                last: Seq(input.varint()?),
            };
            Ok((subject, (first, lifecycle)))
        })?;
        let other_cases = input.list(|input| Ok((input.text()?, Seq(input.varint()?))))?;
        let requests = input.list(|input| {
            let actor = input.text()?;
            let ids = input.list(|input| {
                let id = RequestId::from_bytes(input.array()?);
                id.map_err(|_| input.refused("invalid request id"))
            })?;
            Ok((actor, ids.into_iter().collect::<BTreeSet<_>>()))
        })?;
        input.finish()?;

        Ok(Self {
            positions,
            subjects: subjects.into_iter().collect(),
            other_cases: other_cases.into_iter().collect(),
            requests: requests.into_iter().collect(),
        })
    }
}

/// Checks an entry that may be a record of expiry, and returns that record.
pub(super) fn check_record<V: StateView>(
    view: &V,
    rules: u32,
    tenant: &str,
    subject: &Subject,
    body: &Body,
    context: &Context,
) -> Result<Option<ExpiryRecord>, Obstacle> {
    let Body::RecordAdd(add) = body else {
        return Ok(None);
    };
    if rules < RULES_V5 || !(stubs::is_kind(&add.kind) || stubs::is_subject(subject)) {
        return Ok(None);
    }

    let record = ExpiryRecord::read(subject, add).ok_or(Obstacle::Invalid(
        "its kind or subject is reserved for expiry, and it is no such record",
    ))?;
    if !is_indexed(tenant) {
        return Err(Obstacle::Invalid("the entries of this tenant never expire"));
    }

    // So a reader needs to remember only the lists since the last declaration or removal.
    if let ExpiryRecord::Declaration(declaration) = &record {
        let previous = get_lifecycle(view, tenant, subject)?.map(|lifecycle| lifecycle.last);
        if declaration.lists.first() <= previous {
            return Err(Obstacle::Invalid(
                "another declaration or removal came after its first list",
            ));
        }
    }

    if let Some(forgotten) = &context.forgotten
        && needs_entries(&record)
    {
        forgotten.check(view, tenant)?;
    }
    Ok(Some(record))
}

/// Returns whether nodes append a record only together with its [`Forgotten`].
pub(super) fn needs_entries(record: &ExpiryRecord) -> bool {
    matches!(
        record,
        ExpiryRecord::Declaration(_) | ExpiryRecord::Removal(_)
    )
}

pub(crate) fn write_positions(out: &mut Writer, positions: &Positions) {
    out.count(positions.runs().len());
    let mut end = 0;
    for run in positions.runs() {
        out.varint(run.start - end).varint(run.end - run.start);
        end = run.end;
    }
}

pub(crate) fn read_positions(input: &mut Reader<'_>) -> Result<Positions, Malformed> {
    let mut positions = Positions::default();
    let mut end = 0_u64;
    for _ in 0..input.u32()? {
        let start = end.saturating_add(input.varint()?);
        end = start.saturating_add(input.varint()?);
        if !positions.push_run(start..end) {
            return Err(input.refused("empty run of positions"));
        }
    }
    Ok(positions)
}
