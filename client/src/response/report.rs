//! A lifecycle told for a reader who knows neither ledgers nor hashes.

use std::fmt;

use candor_ledger::entry::{
    Body, Entry, MemberChange, MissReason, Op, RecordAdd, Refusal, State, Subject, SupersedeBy,
    Verdict,
};
use candor_ledger::fingerprint::FingerprintFields;
use candor_ledger::shown::{Shown, shown};
use candor_ledger::time::Micros;

use crate::request::record::KEY_ROLE;
use crate::response::trail::AuditTrail;

/// What a compliance officer, a regulator or a court asks about one computation, answered from
/// verified entries. Its `Display` form is the report itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ComplianceReport {
    /// The verified entries.
    pub trail: AuditTrail,
    /// The conditions of the computation, as its writes state them; `None` when nothing was ever
    /// written.
    pub conditions: Option<FingerprintFields>,
    /// The state after the last shown event.
    pub state: State,
    /// How often what happened.
    pub counts: Counts,
}

/// Events by kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Results accepted, renewals included.
    pub writes: u64,
    /// Values disclosed.
    pub reads: u64,
    /// Lookups that found nothing to serve.
    pub misses: u64,
    /// Questions about the past, each of which may have disclosed what was a result then.
    pub past_reads: u64,
    /// Offers of other bytes under the same conditions.
    pub conflicts: u64,
    /// Operations that the state forbade.
    pub refusals: u64,
    /// Findings of auditors.
    pub attestations: u64,
}

impl ComplianceReport {
    /// Reads a verified trail.
    pub fn of(trail: AuditTrail) -> Self {
        let (mut counts, mut state) = (Counts::default(), State::Absent);
        let mut deadline = Micros(0);
        for event in &trail.entries {
            counts.count(&event.entry.body);
            if let Body::Write(write) = &event.entry.body {
                deadline = event.entry.time.plus_millis(write.ttl_ms);
            }
            state = next_state(state, &event.entry, deadline);
        }
        Self {
            conditions: trail.newest_write().map(|(_, write)| write.fields.clone()),
            trail,
            state,
            counts,
        }
    }
}

impl Counts {
    fn count(&mut self, body: &Body) {
        let count = match body {
            Body::Write(_) => &mut self.writes,
            Body::ReadAsOf(_) => &mut self.past_reads,
            Body::ReadHit(_) => &mut self.reads,
            Body::ReadMiss(_) => &mut self.misses,
            Body::WriteConflict(_) => &mut self.conflicts,
            Body::Refused(_) => &mut self.refusals,
            Body::Verify(_) => &mut self.attestations,
            _ => return,
        };
        *count += 1;
    }
}

/// The state after an event of a valid log. The rules themselves are `candor_ledger::rules`; a whole
/// replay holds the log to them.
fn next_state(state: State, entry: &Entry, deadline: Micros) -> State {
    match &entry.body {
        // A result that is allowed again after its deadline stays expired.
        Body::Reinstate(_) if entry.time >= deadline => State::Expired,
        Body::Write(_) | Body::Reinstate(_) => State::Active,
        Body::Supersede(_) => State::Superseded,
        Body::Erase(_) => State::Erased,
        Body::Revoke(_) => State::Revoked,
        Body::Expire(_) => State::Expired,
        Body::ReadMiss(miss) => match miss.reason {
            MissReason::Absent => state,
            MissReason::Erased => State::Erased,
            MissReason::Expired => State::Expired,
            MissReason::Revoked => State::Revoked,
            MissReason::Superseded(_) => State::Superseded,
        },
        _ => state,
    }
}

impl fmt::Display for ComplianceReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let trail = &self.trail;
        writeln!(f, "Report on {}", shown(&trail.subject.to_string()))?;
        let whose = match trail.tenant.as_str() {
            "" => "these entries are the log's own, not a tenant's".to_owned(),
            tenant => format!("Tenant: {}", shown(tenant)),
        };
        writeln!(f, "Log: {}   {whose}", shown(&trail.origin))?;
        if matches!(trail.subject, Subject::Fingerprint(_)) {
            self.write_conditions(f)?;
            self.write_result(f)?;
        }
        writeln!(f, "\nWhat happened, oldest first:")?;
        for event in &trail.entries {
            let sealed = if event.path.is_some() {
                ""
            } else {
                " (not yet sealed)"
            };
            let time = seconds(event.entry.time);
            writeln!(f, "  {time}  {}{sealed}", told(&event.entry))?;
        }
        self.write_verdict(f)
    }
}

impl ComplianceReport {
    fn write_conditions(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(conditions) = &self.conditions else {
            return writeln!(f, "\nNo result was ever recorded here.");
        };
        writeln!(f, "\nProduced under exactly these conditions:")?;
        writeln!(f, "  pattern: {}", conditions.pattern())?;
        for (name, value) in conditions.fields() {
            let value = if value.is_empty() { "(none)" } else { value };
            writeln!(f, "  {}: {}", name.replace('_', " "), shown(value))?;
        }
        Ok(())
    }

    fn write_result(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counts {
            writes,
            reads,
            misses,
            past_reads,
            conflicts,
            refusals,
            attestations,
        } = self.counts;
        writeln!(
            f,
            "\nState after the last event shown: {}\n\
             Results accepted: {writes}   disclosures: {reads}   lookups without result: {misses}   \
             questions about the past: {past_reads}\n\
             Conflicting results offered: {conflicts}   refused operations: {refusals}   \
             findings of auditors: {attestations}",
            self.state.as_str()
        )
    }

    /// The three tests of an audit trail, never merged.
    pub(crate) fn write_verdict(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let trail = &self.trail;
        let sealed = trail
            .entries
            .iter()
            .filter(|event| event.path.is_some())
            .count();
        let all = trail.entries.len();
        writeln!(f, "\nWhat is proved, and what is not:")?;
        let Some(under) = &trail.checkpoint else {
            return writeln!(f, "  nothing yet: no event is under a checkpoint.");
        };
        let nodes: Vec<_> = under.vouched().iter().map(ToString::to_string).collect();
        let nodes = match nodes.as_slice() {
            [] => "no node is known to have recomputed it".to_owned(),
            [one] => format!("node {one} recomputed it"),
            nodes => format!("nodes {} recomputed it", nodes.join(", ")),
        };
        let changed = if sealed == all {
            "proved"
        } else {
            "proved for the sealed events"
        };
        writeln!(
            f,
            "  tamper-evident: {changed}. {sealed} of {all} events lie, in this order and without a \
             gap,\n    under the checkpoint of {} entries sealed at {}.",
            under.size(),
            under.sealed()
        )?;
        writeln!(
            f,
            "  independently verifiable: proved. Three signatures of unrelated families hold under \
             the\n    given trust policy; {nodes}; witnesses: {}.",
            if under.witnessed().is_empty() {
                "none".to_owned()
            } else {
                under.witnessed().join(", ")
            }
        )?;
        for caveat in under.caveats() {
            writeln!(f, "    But: {caveat}.")?;
        }
        writeln!(f, "  {}.", trail.caveat())?;
        writeln!(
            f,
            "  not shown by any log: that the output was right, or that the caller told the truth \
             about its model."
        )
    }
}

/// Whole seconds are enough for people.
pub(crate) fn seconds(time: Micros) -> String {
    let text = time.to_string();
    format!("{}Z", text.split('.').next().unwrap_or(&text))
}

/// An event as one sentence without full stop; texts from entries are escaped.
fn told(entry: &Entry) -> String {
    let actor = shown(&entry.actor);
    match &entry.body {
        Body::Write(write) => {
            let (version, bytes) = (write.version, write.output_len);
            format!("{actor} recorded a result (version {version}, {bytes} bytes)")
        }
        Body::ReadAsOf(read) => match read.time {
            Some(time) => format!("{actor} asked what stood here at {time}"),
            None => format!(
                "{actor} asked what stood here when the ledger had {} entries",
                read.as_of
            ),
        },
        Body::ReadHit(hit) => format!("{actor} was given the result (version {})", hit.version),
        Body::ReadMiss(miss) => {
            let why = why_missed(&miss.reason);
            format!("{actor} asked for the result and was given none: {why}")
        }
        Body::WriteConflict(_) => format!(
            "a different result was offered by {actor} under the same conditions and not accepted"
        ),
        Body::Refused(refused) => format!(
            "{actor} asked to {}, which was refused: {}",
            wish(refused.asked),
            why_refused(&refused.refusal)
        ),
        Body::Supersede(supersede) => match &supersede.by {
            SupersedeBy::Client {
                successor, reason, ..
            } => format!(
                "{actor} replaced the result by that of {successor}, because: {}",
                shown(reason)
            ),
            SupersedeBy::Model { successor, .. } => format!(
                "the result gave way, with all results of its model, to model {}",
                shown(&successor.to_string())
            ),
        },
        Body::Revoke(revoked) => format!(
            "{actor} revoked the result (version {}), because: {}",
            revoked.version,
            shown(&revoked.reason)
        ),
        Body::Reinstate(back) => format!(
            "{actor} reinstated the result (version {}), because: {}",
            back.version,
            shown(&back.reason)
        ),
        Body::Expire(_) => "the result expired".to_owned(),
        Body::Verify(found) => format!(
            "{actor} recorded an auditor's finding, as of {} entries: {}",
            found.size,
            match found.result {
                Verdict::NotProved => "it could not be decided",
                Verdict::Proved => "what was examined holds",
                Verdict::Refuted => "what was examined does not hold",
            }
        ),
        Body::ModelSupersede(supersede) => format!(
            "{actor} replaced the model by {}, because: {}",
            shown(&supersede.to.to_string()),
            shown(&supersede.reason)
        ),
        Body::RecordAdd(record) => told_of_record(&actor, record),
        Body::RecordRead(read) => format!(
            "{actor} was given the {} of entry {}",
            shown(&read.role),
            read.seq
        ),
        Body::Erase(erase) => format!(
            "{actor} had content erased everywhere, approved by {}, because: {}",
            shown(&erase.approver),
            shown(&erase.reason)
        ),
        of_the_log => told_of_the_log(&actor, of_the_log),
    }
}

/// What a record says, member by member, each on a line of its own.
fn told_of_record(actor: &Shown<'_>, record: &RecordAdd) -> String {
    let what = match record.kind.as_str() {
        "access" => "who was given what",
        "decision" => "a decision",
        "hold" => "whether its texts must be kept",
        "inference" => "what a model answered",
        "model" => "a step in the life of a model",
        "outcome" => "what followed",
        "review" => "what a person decided about it",
        "tool" => "the use of a tool",
        other => return told_of_record_as(actor, &format!("`{}`", shown(other)), record),
    };
    told_of_record_as(actor, what, record)
}

fn told_of_record_as(actor: &Shown<'_>, what: &str, record: &RecordAdd) -> String {
    let members = record.record.iter().map(|(name, value)| {
        let value = value
            .as_str()
            .map_or_else(|| value.to_text(), str::to_owned);
        let name = name.replace('_', " ");
        format!("{}: {}", shown(&name), shown(&value))
    });
    let roles = record.content.keys().filter(|role| *role != KEY_ROLE);
    let roles: Vec<_> = roles.map(|role| shown(role).to_string()).collect();
    let content = (!roles.is_empty()).then(|| format!("with it: {}", roles.join(", ")));
    let lines = [format!("{actor} recorded {what}")].into_iter();
    let lines: Vec<_> = lines.chain(members).chain(content).collect();
    lines.join("\n      ")
}

/// What happened to the log itself.
fn told_of_the_log(actor: &Shown<'_>, body: &Body) -> String {
    match body {
        Body::Genesis(genesis) => format!("the ledger began, with {} nodes", genesis.members.len()),
        Body::Seal(_) => "the log signed all entries up to this one".to_owned(),
        Body::Member(MemberChange::Join(member)) => {
            format!("{actor} made node {} a member", member.node)
        }
        Body::Member(MemberChange::Leave(node)) => {
            format!("{actor} ended the membership of node {node}")
        }
        Body::Keys(change) => format!(
            "{actor} gave the log new keys, because: {}",
            shown(&change.reason)
        ),
        Body::Params(_) => format!("{actor} changed the limits of the log"),
        Body::Rules(change) => {
            format!("{actor} put version {} of the rules in force", change.rules)
        }
        other => format!("{actor} caused an entry `{}`", other.op()),
    }
}

fn why_missed(reason: &MissReason) -> String {
    match reason {
        MissReason::Absent => "none was recorded yet".to_owned(),
        MissReason::Erased => "its value was erased".to_owned(),
        MissReason::Expired => "it had expired".to_owned(),
        MissReason::Revoked => "it was revoked".to_owned(),
        MissReason::Superseded(successor) => {
            format!("it had given way to {}", shown(&successor.to_string()))
        }
    }
}

/// What somebody asked to do, after "asked to".
fn wish(asked: Op) -> String {
    match asked {
        Op::CacheWrite => "record a result".to_owned(),
        Op::CacheSupersede => "replace the result".to_owned(),
        Op::CacheRevoke => "revoke the result".to_owned(),
        Op::CacheReinstate => "reinstate the result".to_owned(),
        Op::CacheVerify => "record an auditor's finding".to_owned(),
        Op::ModelSupersede => "replace the model".to_owned(),
        other => format!("append `{other}`"),
    }
}

fn why_refused(refusal: &Refusal) -> String {
    let named = |subject: &Subject| shown(&subject.to_string()).to_string();
    match refusal {
        Refusal::Absent => "nothing is recorded under this name yet".to_owned(),
        Refusal::ModelSuperseded { successor, .. } => {
            format!("its model had given way to {}", named(successor))
        }
        Refusal::ModelVersionMismatch {
            model_version,
            observed_model_version,
        } => format!(
            "the model's version was given as {}, but its provider named {}",
            shown(model_version),
            shown(observed_model_version)
        ),
        Refusal::NotRevoked { .. } => "that output is not revoked".to_owned(),
        Refusal::OutputErased { .. } => "that output was erased".to_owned(),
        Refusal::OutputMismatch { .. } => "that output is not the newest result".to_owned(),
        Refusal::OutputRevoked { .. } => "that output is revoked".to_owned(),
        Refusal::Revoked => "the result is revoked already".to_owned(),
        Refusal::RevokedLimit => "too many results are revoked here".to_owned(),
        Refusal::SizeAhead { size } => format!("the ledger has fewer than {size} entries"),
        Refusal::SuccessorAbsent { successor } => format!("{successor} has no result"),
        Refusal::SuccessorChainTooLong { successor } => format!(
            "{} gave way to others too many times over",
            named(successor)
        ),
        Refusal::SuccessorCircular { successor } => {
            format!("{} leads back to what it was to replace", named(successor))
        }
        Refusal::Superseded { successor } => {
            format!("it had given way to {} already", named(successor))
        }
        Refusal::VersionActive { .. } => "a result is in service".to_owned(),
    }
}
