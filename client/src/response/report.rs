//! A plain-language report on a lifecycle, for non-technical readers.

use std::fmt;

use candor_ledger::entry::{
    Body, Entry, MemberChange, MissReason, Op, RecordAdd, Refusal, Subject, SubjectState,
    SupersedeBy, Verdict,
};
use candor_ledger::escape::{Escaped, escaped};
use candor_ledger::fingerprint::FingerprintFields;
use candor_ledger::internal::{is_end, is_export, without_repeated_lookups};
use candor_ledger::time::Micros;

use crate::request::record::KEY_ROLE;
use crate::response::trail::{AuditTrail, TrailEntry};

/// A report on one computation for a compliance officer, a regulator or a court, built from
/// verified entries. Its `Display` output is the report text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ComplianceReport {
    /// The verified entries.
    pub trail: AuditTrail,
    /// The fingerprint fields in the computation's writes, or `None` if nothing was ever written.
    pub conditions: Option<FingerprintFields>,
    /// The state after the last listed event.
    pub state: SubjectState,
    /// The number of events of each kind.
    pub counts: Counts,
}

/// Event counts by kind. A lookup that a client had to repeat counts once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Accepted results, including renewals.
    pub writes: u64,
    /// Cache hits, each of which disclosed the value.
    pub reads: u64,
    /// Cache misses.
    pub misses: u64,
    /// Point-in-time lookups, each of which may have disclosed an earlier result.
    pub past_reads: u64,
    /// Different outputs offered under the same fingerprint.
    pub conflicts: u64,
    /// Operations refused because of the result's state.
    pub refusals: u64,
    /// Audit findings.
    pub attestations: u64,
}

impl ComplianceReport {
    /// Builds the report from a verified trail.
    pub fn of(trail: AuditTrail) -> Self {
        let mut counts = Counts::default();
        for entry in without_repeated_lookups(trail.entries.iter().map(|event| &event.entry)) {
            counts.count(&entry.body);
        }

        let mut state = SubjectState::Absent;
        let mut expiry = Micros(0);
        for event in &trail.entries {
            if let Body::Write(write) = &event.entry.body {
                expiry = event.entry.time.plus_millis(write.ttl_ms);
            }
            state = next_state(state, &event.entry, expiry);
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

/// Returns the state after an event, assuming a valid log. `candor_ledger::rules` has the full
/// rules, which a replay enforces.
fn next_state(state: SubjectState, entry: &Entry, expiry: Micros) -> SubjectState {
    match &entry.body {
        // A result that is reinstated after its expiry stays expired.
        Body::Reinstate(_) if entry.time >= expiry => SubjectState::Expired,
        Body::Write(_) | Body::Reinstate(_) => SubjectState::Active,
        Body::Supersede(_) if entry.is_refresh() => SubjectState::Expired,
        Body::Supersede(_) => SubjectState::Superseded,
        Body::Erase(_) => SubjectState::Erased,
        Body::Revoke(_) => SubjectState::Revoked,
        Body::Expire(_) => SubjectState::Expired,
        Body::ReadMiss(miss) => match miss.reason {
            MissReason::Absent => state,
            MissReason::Erased => SubjectState::Erased,
            MissReason::Expired => SubjectState::Expired,
            MissReason::Revoked => SubjectState::Revoked,
            MissReason::Superseded(_) => SubjectState::Superseded,
        },
        _ => state,
    }
}

impl fmt::Display for ComplianceReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let trail = &self.trail;
        writeln!(f, "Report on {}", escaped(&trail.subject.to_string()))?;
        let owner = match trail.tenant.as_str() {
            "" => "Tenant: none (these are the log's own entries)".to_owned(),
            tenant => format!("Tenant: {}", escaped(tenant)),
        };
        writeln!(f, "Log: {}   {owner}", escaped(&trail.origin))?;

        if matches!(trail.subject, Subject::Fingerprint(_)) {
            self.write_conditions(f)?;
            self.write_result(f)?;
        }

        writeln!(f, "\nEvents, oldest first:")?;
        for event in &trail.entries {
            let sealed = if event.path.is_some() {
                ""
            } else {
                " (not yet sealed)"
            };
            let time = seconds(event.entry.time);
            writeln!(f, "  {time}  {}{sealed}", describe_event(&event.entry))?;
        }
        self.write_verdict(f)
    }
}

impl ComplianceReport {
    fn write_conditions(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(conditions) = &self.conditions else {
            return writeln!(f, "\nNo result was ever recorded for this fingerprint.");
        };

        writeln!(f, "\nProduced under exactly these conditions:")?;
        writeln!(f, "  pattern: {}", conditions.pattern())?;
        for (name, value) in conditions.fields() {
            let value = if value.is_empty() { "(none)" } else { value };
            writeln!(f, "  {}: {}", name.replace('_', " "), escaped(value))?;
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
            "\nState after the last listed event: {}\n\
             Results accepted: {writes}   cache hits: {reads}   cache misses: {misses}   \
             point-in-time lookups: {past_reads}\n\
             Conflicting results offered: {conflicts}   refused operations: {refusals}   \
             audit findings: {attestations}",
            self.state.as_str()
        )
    }

    pub(crate) fn write_verdict(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "\nVerification summary:")?;
        for lines in self.verdict() {
            writeln!(f, "  {}", lines.join("\n    "))?;
        }
        Ok(())
    }

    /// Returns the three properties of an audit trail (tamper-evident, independently verifiable,
    /// complete), each with its own verdict. A statement is split into lines that fit a terminal.
    pub(crate) fn verdict(&self) -> Vec<Vec<String>> {
        let trail = &self.trail;
        let sealed = trail
            .entries
            .iter()
            .filter(|event| event.path.is_some())
            .count();
        let total = trail.entries.len();
        let Some(checkpoint) = &trail.checkpoint else {
            let nothing = "nothing is proved yet: no event is in a signed checkpoint.";
            return vec![vec![nothing.to_owned()]];
        };

        let nodes: Vec<_> = checkpoint
            .vouched()
            .iter()
            .map(ToString::to_string)
            .collect();
        let nodes = match nodes.as_slice() {
            [] => "no node is known to have recomputed the checkpoint".to_owned(),
            [node] => format!("node {node} recomputed the checkpoint"),
            nodes => format!("nodes {} recomputed the checkpoint", nodes.join(", ")),
        };
        let verdict = if sealed == total {
            "proved"
        } else {
            "proved for the sealed events"
        };

        // A report on one person leaves out the events about others.
        let is_next = |event: &&TrailEntry, next: &&TrailEntry| event.entry.n + 1 == next.entry.n;
        let gaps = if trail.entries.iter().is_sorted_by(is_next) {
            "without gaps"
        } else {
            "with others withheld"
        };
        let size = checkpoint.size();
        let time = checkpoint.sealed();
        let tamper_evident = vec![
            format!(
                "tamper-evident: {verdict}. {sealed} of {total} events are included, in this order \
                 and {gaps},"
            ),
            format!("in the checkpoint of {size} entries sealed at {time}."),
        ];

        let witnesses = match checkpoint.witnessed() {
            [] => "none".to_owned(),
            names => names.join(", "),
        };
        let signatures = "independently verifiable: proved. Three signatures from unrelated \
            algorithm families are valid";
        let mut verifiable = vec![
            signatures.to_owned(),
            format!("under the supplied trust policy; {nodes}; witnesses: {witnesses}."),
        ];
        let caveats = checkpoint.caveats().iter();
        verifiable.extend(caveats.map(|caveat| format!("Caveat: {caveat}.")));

        let limit = "no log can prove that the output was correct, or that the caller described \
            its model truthfully.";
        let complete = format!("{}.", trail.caveat());
        vec![
            tamper_evident,
            verifiable,
            vec![complete],
            vec![limit.to_owned()],
        ]
    }
}

/// Formats a time to whole seconds.
pub(crate) fn seconds(time: Micros) -> String {
    let text = time.to_string();
    format!("{}Z", text.split('.').next().unwrap_or(&text))
}

/// Describes an event in one sentence without a full stop. Text from the entry is escaped.
fn describe_event(entry: &Entry) -> String {
    let actor = escaped(&entry.actor);
    match &entry.body {
        Body::Write(write) => {
            let version = write.version;
            let bytes = write.output_len;
            format!("{actor} recorded a result (version {version}, {bytes} bytes)")
        }
        _ if is_end(entry) => format!("{actor} made evidence that ends here"),
        Body::ReadAsOf(read) if is_export(entry) => {
            let write = read.as_of.last().unwrap_or_default();
            format!("{actor} exported the output of entry {write}")
        }
        Body::ReadAsOf(read) => match read.time {
            Some(time) => format!("{actor} looked up the result as of {time}"),
            None => format!(
                "{actor} looked up the result as of ledger size {}",
                read.as_of
            ),
        },
        Body::ReadHit(hit) => {
            let received = format!("{actor} received the result (version {})", hit.version);
            match &hit.semantic {
                Some(asked) => format!(
                    "{received} for the prompt {}, of similarity {}",
                    asked.original_prompt_hash, asked.similarity
                ),
                None => received,
            }
        }
        Body::ReadMiss(miss) => {
            let explanation = describe_miss(&miss.reason);
            format!("{actor} requested the result and received none: {explanation}")
        }
        Body::WriteConflict(_) => format!(
            "{actor} offered a different result under the same conditions, which was rejected"
        ),
        Body::Refused(refused) => format!(
            "{actor} asked to {}, which was refused: {}",
            describe_operation(refused.asked),
            describe_refusal(&refused.refusal)
        ),
        _ => describe_change(&actor, entry),
    }
}

/// Like [`describe_event`], for everything but the writes and lookups of a result.
fn describe_change(actor: &Escaped<'_>, entry: &Entry) -> String {
    match &entry.body {
        Body::Supersede(_) if entry.is_refresh() => {
            format!("{actor} ended the result, to replace it with a fresh one")
        }
        Body::Supersede(supersede) => match &supersede.by {
            SupersedeBy::Client {
                successor, reason, ..
            } => format!(
                "{actor} superseded the result with that of {successor}; reason: {}",
                escaped(reason)
            ),
            SupersedeBy::Model { successor, .. } => format!(
                "the result was superseded, along with all results of its model, by model {}",
                escaped(&successor.to_string())
            ),
        },
        Body::Revoke(revoked) => format!(
            "{actor} revoked the result (version {}); reason: {}",
            revoked.version,
            escaped(&revoked.reason)
        ),
        Body::Reinstate(reinstated) => format!(
            "{actor} reinstated the result (version {}); reason: {}",
            reinstated.version,
            escaped(&reinstated.reason)
        ),
        Body::Expire(_) => "the result expired".to_owned(),
        Body::Verify(attestation) => format!(
            "{actor} recorded an audit finding, as of {} entries: {}",
            attestation.size,
            match attestation.result {
                Verdict::NotProved => "not proved",
                Verdict::Proved => "proved",
                Verdict::Refuted => "refuted",
            }
        ),
        Body::ModelSupersede(change) if entry.reinstates_model() => format!(
            "{actor} reinstated the model; reason: {}",
            escaped(&change.reason)
        ),
        Body::ModelSupersede(supersede) => format!(
            "{actor} superseded the model with {}; reason: {}",
            escaped(&supersede.to.to_string()),
            escaped(&supersede.reason)
        ),
        Body::RecordAdd(record) => describe_record(actor, record),
        Body::RecordRead(read) => format!(
            "{actor} read the {} of entry {}",
            escaped(&read.role),
            read.seq
        ),
        Body::Erase(erase) => format!(
            "{actor} erased content on all nodes, approved by {}; reason: {}",
            escaped(&erase.approver),
            escaped(&erase.reason)
        ),
        other => describe_log_event(actor, other),
    }
}

/// Describes a record, with one field per line.
fn describe_record(actor: &Escaped<'_>, record: &RecordAdd) -> String {
    let description = match record.kind.as_str() {
        "access" => "a disclosure",
        "api_call" => "a call to a provider",
        "decision" => "a decision",
        "hold" => "a change of legal hold",
        "inference" => "a model call",
        "model" => "a model lifecycle event",
        "outcome" => "an outcome",
        "review" => "a human review",
        "tool" => "a tool call",
        other => return format_record(actor, &format!("`{}`", escaped(other)), record),
    };
    format_record(actor, description, record)
}

fn format_record(actor: &Escaped<'_>, description: &str, record: &RecordAdd) -> String {
    let mut lines = vec![format!("{actor} recorded {description}")];
    for (name, value) in record.record.iter() {
        let value = value
            .as_str()
            .map_or_else(|| value.to_text(), str::to_owned);
        let name = name.replace('_', " ");
        lines.push(format!("{}: {}", escaped(&name), escaped(&value)));
    }

    let roles: Vec<_> = record
        .content
        .keys()
        .filter(|role| *role != KEY_ROLE)
        .map(|role| escaped(role).to_string())
        .collect();
    if !roles.is_empty() {
        lines.push(format!("contents: {}", roles.join(", ")));
    }
    lines.join("\n      ")
}

/// Describes an event that concerns the log itself.
fn describe_log_event(actor: &Escaped<'_>, body: &Body) -> String {
    match body {
        Body::Genesis(genesis) => format!(
            "the ledger was initialized with {} nodes",
            genesis.members.len()
        ),
        Body::Seal(_) => "the log signed all entries up to this one".to_owned(),
        Body::Member(MemberChange::Join(member)) => {
            format!("{actor} added node {} to the cluster", member.node)
        }
        Body::Member(MemberChange::Leave(node)) => {
            format!("{actor} removed node {node} from the cluster")
        }
        Body::Keys(change) => format!(
            "{actor} rotated the log's keys; reason: {}",
            escaped(&change.reason)
        ),
        Body::Params(_) => format!("{actor} changed the log's limits"),
        Body::Rules(change) => {
            format!(
                "{actor} activated version {} of the ledger rules",
                change.rules
            )
        }
        other => format!("{actor} appended a `{}` entry", other.op()),
    }
}

fn describe_miss(reason: &MissReason) -> String {
    match reason {
        MissReason::Absent => "none was recorded yet".to_owned(),
        MissReason::Erased => "its value was erased".to_owned(),
        MissReason::Expired => "it had expired".to_owned(),
        MissReason::Revoked => "it was revoked".to_owned(),
        MissReason::Superseded(successor) => {
            format!(
                "it had been superseded by {}",
                escaped(&successor.to_string())
            )
        }
    }
}

/// Describes a requested operation, as the words that follow "asked to".
fn describe_operation(op: Op) -> String {
    match op {
        Op::CacheWrite => "record a result".to_owned(),
        Op::CacheSupersede => "supersede the result".to_owned(),
        Op::CacheRevoke => "revoke the result".to_owned(),
        Op::CacheReinstate => "reinstate the result".to_owned(),
        Op::CacheVerify => "record an audit finding".to_owned(),
        Op::ModelSupersede => "supersede the model".to_owned(),
        other => format!("append `{other}`"),
    }
}

fn describe_refusal(refusal: &Refusal) -> String {
    let named = |subject: &Subject| escaped(&subject.to_string()).to_string();
    match refusal {
        Refusal::Absent => "nothing is recorded for this subject yet".to_owned(),
        Refusal::ModelSuperseded { successor, .. } => {
            format!("its model had been superseded by {}", named(successor))
        }
        Refusal::ModelVersionMismatch {
            model_version,
            observed_model_version,
        } => format!(
            "the model version was declared as {}, but the provider reported {}",
            escaped(model_version),
            escaped(observed_model_version)
        ),
        Refusal::NotRevoked { .. } => "that output is not revoked".to_owned(),
        Refusal::OutputErased { .. } => "that output was erased".to_owned(),
        Refusal::OutputMismatch { .. } => "that output is not the latest result".to_owned(),
        Refusal::OutputRevoked { .. } => "that output is revoked".to_owned(),
        Refusal::Revoked => "the result is already revoked".to_owned(),
        Refusal::RevokedLimit => "too many results are revoked for this fingerprint".to_owned(),
        Refusal::SizeAhead { size } => format!("the ledger has fewer than {size} entries"),
        Refusal::SuccessorAbsent { successor } => format!("{successor} has no result"),
        Refusal::SuccessorChainTooLong { successor } => format!(
            "the chain of successors of {} is too long",
            named(successor)
        ),
        Refusal::SuccessorCircular { successor } => {
            format!(
                "{} is itself superseded by what it would replace",
                named(successor)
            )
        }
        Refusal::Superseded { successor } => {
            format!("it had already been superseded by {}", named(successor))
        }
        Refusal::VersionActive { .. } => "a result is already active".to_owned(),
    }
}
