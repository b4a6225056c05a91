//! The checks of what a state allows. `decide` runs them before it appends an entry, and `evolve`
//! runs them again on the appended entry.

use super::operation::Change;
use super::outcome::ChangeError;
use super::state::{
    Key, LegalHold, LogState, REVOKED_MAX, ResultRecord, ResultStatus, StateView, StoredResult,
    ViewError, get_model_superseded, get_result,
};
use candor_verify::entry::{
    Genesis, KeysChange, MEMBERS_MAX, Member, MemberChange, Metadata, MissReason, Model,
    ParamsChange, REASON_LEN_MAX, Refusal, Subject, SubjectState,
};
use candor_verify::fingerprint::{Fingerprint, FingerprintFields, Pattern};
use candor_verify::ids::NodeId;
use candor_verify::internal::{members_problem, number_problem, origin_problem, text_problem};
use candor_verify::signature::KeySet;
use candor_verify::time::Micros;

/// The first version of the rules.
pub const RULES_V1: u32 = 1;

/// The version that introduced decision records and erasure.
pub const RULES_V2: u32 = 2;

/// The version that forbids erasing a value under a legal hold.
pub const RULES_V3: u32 = 3;

/// The version that introduced each tenant's register of keys.
pub const RULES_V4: u32 = 4;

/// The version from which entries may expire, and clients may store contents packed.
pub const RULES_V5: u32 = 5;

/// The version with refreshes, reinstated models, and outputs that have a key of their own.
pub const RULES_V6: u32 = 6;

/// The newest version that this program can apply.
pub const RULES_NEWEST: u32 = RULES_V6;

/// Whether this program can apply a version of the rules.
pub(super) fn is_known_version(rules: u32) -> bool {
    (RULES_V1..=RULES_NEWEST).contains(&rules)
}

/// Maximum number of successors that are followed to detect a cycle.
pub const SUCCESSORS_MAX: usize = 64;

/// The state of a fingerprint at a certain time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effective {
    /// Nothing was ever set.
    Absent,
    /// The result may be served.
    Active(StoredResult),
    /// The result's value was erased.
    Erased(StoredResult),
    /// The result's deadline has passed, whether or not an entry has recorded that.
    Expired(StoredResult),
    /// The result was revoked.
    Revoked,
    /// The result or its model was superseded.
    Superseded(Subject),
}

impl Effective {
    /// Returns the state as named in entries.
    pub fn state(&self) -> SubjectState {
        match self {
            Self::Absent => SubjectState::Absent,
            Self::Active(_) => SubjectState::Active,
            Self::Erased(_) => SubjectState::Erased,
            Self::Expired(_) => SubjectState::Expired,
            Self::Revoked => SubjectState::Revoked,
            Self::Superseded(_) => SubjectState::Superseded,
        }
    }

    /// Returns the reason that a lookup misses, or `None` for a hit.
    pub fn miss(&self) -> Option<MissReason> {
        Some(match self {
            Self::Absent => MissReason::Absent,
            Self::Active(_) => return None,
            Self::Erased(_) => MissReason::Erased,
            Self::Expired(_) => MissReason::Expired,
            Self::Revoked => MissReason::Revoked,
            Self::Superseded(successor) => MissReason::Superseded(successor.clone()),
        })
    }
}

/// Returns a fingerprint's state at a time. This is its stored status, except that it is superseded
/// once its model is, erased once its value is, and expired from its deadline on.
///
/// # Errors
/// [`ViewError`] when the state cannot be read.
pub fn effective<V: StateView>(
    view: &V,
    tenant: &str,
    record: &ResultRecord,
    time: Micros,
) -> Result<Effective, ViewError> {
    // Look up the model only if needed, because that costs another read.
    let successor = match &record.standing {
        ResultStatus::Absent
        | ResultStatus::Revoked
        | ResultStatus::Superseded {
            successor: Subject::Fingerprint(_),
            ..
        } => None,
        _ => model_successor(view, tenant, record.model())?,
    };

    let state = effective_given(record, successor, time);
    Ok(match state {
        Effective::Active(stored) | Effective::Expired(stored)
            if view.is_erased(tenant, &stored.output_hash)? =>
        {
            Effective::Erased(stored)
        }
        other => other,
    })
}

/// Like [`effective`], given the successor of the result's model, if any. Ignores erasure.
pub(super) fn effective_given(
    record: &ResultRecord,
    model_successor: Option<Subject>,
    time: Micros,
) -> Effective {
    let (stored, is_active) = match &record.standing {
        ResultStatus::Absent => return Effective::Absent,
        ResultStatus::Active(stored) => (stored, true),
        // A result that ended with its model stays ended, but bars nothing once that is reinstated.
        ResultStatus::Expired(stored)
        | ResultStatus::Superseded {
            held: stored,
            successor: Subject::Model(_),
        } => (stored, false),
        ResultStatus::Revoked => return Effective::Revoked,
        ResultStatus::Superseded { successor, .. } => {
            return Effective::Superseded(successor.clone());
        }
    };
    if let Some(to) = model_successor {
        return Effective::Superseded(to);
    }

    if is_active && time < stored.deadline {
        Effective::Active(stored.clone())
    } else {
        Effective::Expired(stored.clone())
    }
}

/// Returns the state of a subject that is not a fingerprint: ACTIVE unless it is a superseded
/// model.
pub(super) fn subject_state<V: StateView>(
    view: &V,
    tenant: &str,
    subject: &Subject,
) -> Result<SubjectState, ViewError> {
    Ok(match subject {
        Subject::Model(model) if get_model_superseded(view, tenant, model)?.is_some() => {
            SubjectState::Superseded
        }
        _ => SubjectState::Active,
    })
}

/// The outcome of a set whose fields are allowed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SetVerdict {
    /// A different value is stored.
    Conflict(StoredResult),
    /// The set creates this new version.
    New(u64),
    /// The set is refused.
    Refuse(Refusal),
    /// This version already stores the same value, and gets a new deadline.
    Renew(u64),
}

/// Returns the refusal that a set's fields cause, regardless of the stored result.
pub(super) fn refuse_fields<V: StateView>(
    view: &V,
    tenant: &str,
    fields: &FingerprintFields,
    metadata: &Metadata,
) -> Result<Option<Refusal>, ViewError> {
    let model_version = stated_model_version(fields);
    if let Some(observed) = metadata.observed_model_version.as_deref()
        && observed != model_version
    {
        return Ok(Some(Refusal::ModelVersionMismatch {
            model_version: model_version.to_owned(),
            observed_model_version: observed.to_owned(),
        }));
    }
    refuse_model(view, tenant, model_of(fields).as_ref())
}

/// Returns a refusal if the model is superseded, which forbids setting and reinstating.
pub(super) fn refuse_model<V: StateView>(
    view: &V,
    tenant: &str,
    model: Option<&Model>,
) -> Result<Option<Refusal>, ViewError> {
    let successor = model_successor(view, tenant, model)?;
    Ok(model.cloned().zip(successor).map(|(model, successor)| {
        let model = Subject::Model(model);
        Refusal::ModelSuperseded { model, successor }
    }))
}

/// Returns a refusal if the value was erased, which forbids setting and reinstating it.
pub(super) fn refuse_erased<V: StateView>(
    view: &V,
    tenant: &str,
    output_hash: [u8; 32],
) -> Result<Option<Refusal>, ViewError> {
    let erased = view.is_erased(tenant, &output_hash)?;
    Ok(erased.then_some(Refusal::OutputErased { output_hash }))
}

/// Returns the hold that makes an erasure break the rules, if any. Erasing a value again destroys
/// nothing, so no hold forbids it.
pub(super) fn forbids_erasure<V: StateView>(
    view: &V,
    rules: u32,
    tenant: &str,
    digest: &[u8; 32],
) -> Result<Option<LegalHold>, ViewError> {
    if rules < RULES_V3 || view.is_erased(tenant, digest)? {
        return Ok(None);
    }
    Ok(view.legal_hold(tenant, digest))
}

/// Decides a set of this output. A revoked output is refused even if a different value is stored; a
/// `result-only` set always creates a new record.
pub(super) fn judge_set(
    record: &ResultRecord,
    effective: &Effective,
    pattern: Pattern,
    output_hash: [u8; 32],
) -> SetVerdict {
    if let Effective::Superseded(successor) = effective {
        let successor = successor.clone();
        return SetVerdict::Refuse(Refusal::Superseded { successor });
    }

    let next = SetVerdict::New(record.version_max.saturating_add(1));
    if pattern == Pattern::ResultOnly {
        return next;
    }
    if record.revoked(output_hash).is_some() {
        return SetVerdict::Refuse(Refusal::OutputRevoked { output_hash });
    }

    match effective {
        Effective::Active(stored) if stored.output_hash == output_hash => {
            SetVerdict::Renew(stored.version)
        }
        Effective::Active(stored) => SetVerdict::Conflict(stored.clone()),
        _ if record.revoked.len() >= REVOKED_MAX => SetVerdict::Refuse(Refusal::RevokedLimit),
        _ => next,
    }
}

/// Returns the version to supersede, or the refusal.
pub(super) fn judge_supersede<V: StateView>(
    view: &V,
    tenant: &str,
    fingerprint: Fingerprint,
    effective: &Effective,
    successor: Fingerprint,
) -> Result<Result<u64, Refusal>, ViewError> {
    let stored = match current_result(effective) {
        Ok(stored) => stored,
        Err(refusal) => return Ok(Err(refusal)),
    };
    // A refresh.
    if successor == fingerprint {
        return Ok(Ok(stored.version));
    }

    let refusal = refuse_successor(view, tenant, fingerprint, successor)?;
    Ok(match refusal {
        Some(refusal) => Err(refusal),
        None => Ok(stored.version),
    })
}

/// Returns the version to revoke, or the refusal.
pub(super) fn judge_revoke(effective: &Effective, output_hash: [u8; 32]) -> Result<u64, Refusal> {
    let stored = current_result(effective)?;
    if stored.output_hash == output_hash {
        Ok(stored.version)
    } else {
        Err(Refusal::OutputMismatch { output_hash })
    }
}

/// Returns the result to reinstate, or the refusal.
pub(super) fn judge_reinstate<V: StateView>(
    view: &V,
    tenant: &str,
    record: &ResultRecord,
    effective: &Effective,
    output_hash: [u8; 32],
) -> Result<Result<StoredResult, Refusal>, ViewError> {
    match effective {
        Effective::Absent => return Ok(Err(Refusal::Absent)),
        Effective::Superseded(successor) => {
            let successor = successor.clone();
            return Ok(Err(Refusal::Superseded { successor }));
        }
        Effective::Active(_)
        | Effective::Erased(_)
        | Effective::Expired(_)
        | Effective::Revoked => {}
    }

    if let Some(refusal) = refuse_model(view, tenant, record.model())? {
        return Ok(Err(refusal));
    }

    let revoked = record.revoked(output_hash);
    if revoked.is_some()
        && let Some(refusal) = refuse_erased(view, tenant, output_hash)?
    {
        return Ok(Err(refusal));
    }

    Ok(match (revoked, effective) {
        (None, _) => Err(Refusal::NotRevoked { output_hash }),
        (Some(_), Effective::Active(_)) => Err(Refusal::VersionActive { output_hash }),
        (Some(stored), _) => Ok(stored.clone()),
    })
}

/// Returns a refusal if `to` cannot supersede `from`.
pub(super) fn refuse_model_supersede<V: StateView>(
    view: &V,
    tenant: &str,
    from: &Model,
    to: &Model,
) -> Result<Option<Refusal>, ViewError> {
    if let Some(successor) = model_successor(view, tenant, Some(from))? {
        return Ok(Some(Refusal::Superseded { successor }));
    }

    let successor = Subject::Model(to.clone());
    let mut current = to.clone();
    for _ in 0..SUCCESSORS_MAX {
        if current == *from {
            return Ok(Some(Refusal::SuccessorCircular { successor }));
        }
        match get_model_superseded(view, tenant, &current)? {
            None => return Ok(None),
            Some(superseded) => current = superseded.to,
        }
    }
    Ok(Some(Refusal::SuccessorChainTooLong { successor }))
}

/// Returns why a model cannot be reinstated now, as a phrase that completes "field `from` ...".
pub(super) fn reinstatement_problem<V: StateView>(
    view: &V,
    tenant: &str,
    model: &Model,
) -> Result<Option<&'static str>, ViewError> {
    let Some(superseded) = get_model_superseded(view, tenant, model)? else {
        return Ok(Some("is not retired"));
    };

    // The results that still await their entries would be served again.
    let cause = superseded.seq;
    let is_pending = view.get(&Key::Cascade { cause })?.is_some();
    Ok(is_pending.then_some("has results that are still being ended: try again in a moment"))
}

/// Validates a change to the log. Returns `false` if it is already in force.
pub(super) fn judge_change(log: &LogState, change: &Change) -> Result<bool, ChangeError> {
    match change {
        Change::Keys(keys) => judge_keys(log, keys),
        Change::Member(MemberChange::Join(member)) => judge_join(log, member),
        Change::Member(MemberChange::Leave(node)) => judge_leave(log, *node),
        Change::Params(ParamsChange { params }) => {
            params.check()?;
            if params.entries_per_file != log.params.entries_per_file {
                return Err(ChangeError::LayoutFixed(log.params.entries_per_file));
            }
            Ok(*params != log.params)
        }
        Change::Rules(change) => {
            if change.rules < log.rules || !is_known_version(change.rules) {
                return Err(ChangeError::Rules(change.rules));
            }
            Ok(change.rules != log.rules)
        }
    }
}

/// Validates a genesis and returns its keys. The caller checks its rules version.
pub(super) fn check_genesis(genesis: &Genesis) -> Result<KeySet, String> {
    genesis.params.check().map_err(|error| error.to_string())?;

    let mut members = genesis.members.iter();
    let problem = members_problem(&genesis.members)
        .or_else(|| members.find_map(|member| number_problem(member.node.0)))
        .or_else(|| former_problem(genesis));
    if let Some(problem) = problem {
        return Err(problem);
    }

    genesis
        .keys
        .key_set(&genesis.origin)
        .map_err(|error| error.to_string())
}

/// Returns the problem with the genesis's reference to a former ledger, if it has one.
fn former_problem(genesis: &Genesis) -> Option<String> {
    let former = genesis.former.as_ref()?;
    if former.origin == genesis.origin {
        return Some("the former origin is the same as the new origin".to_owned());
    }
    origin_problem(&former.origin)
        .or_else(|| number_problem(former.size.0))
        .or_else(|| text_problem(&former.cause, REASON_LEN_MAX))
        .map(|problem| format!("a field of `former` {problem}"))
}

/// Returns the model version in the fields.
pub(super) fn stated_model_version(fields: &FingerprintFields) -> &str {
    match fields {
        FingerprintFields::Exact(fields) | FingerprintFields::Semantic(fields) => {
            &fields.model_version
        }
        FingerprintFields::ResultOnly(fields) => &fields.model_version,
    }
}

/// Returns the model in the fields; `None` for `result-only`, which names no model.
pub fn model_of(fields: &FingerprintFields) -> Option<Model> {
    match fields {
        FingerprintFields::Exact(fields) | FingerprintFields::Semantic(fields) => Some(Model {
            name: fields.model_name.clone(),
            version: fields.model_version.clone(),
        }),
        FingerprintFields::ResultOnly(_) => None,
    }
}

/// Returns the result that can be superseded or revoked, or a refusal if there is none.
pub(super) fn current_result(effective: &Effective) -> Result<&StoredResult, Refusal> {
    match effective {
        Effective::Absent => Err(Refusal::Absent),
        Effective::Active(stored) | Effective::Erased(stored) | Effective::Expired(stored) => {
            Ok(stored)
        }
        Effective::Revoked => Err(Refusal::Revoked),
        Effective::Superseded(successor) => Err(Refusal::Superseded {
            successor: successor.clone(),
        }),
    }
}

fn model_successor<V: StateView>(
    view: &V,
    tenant: &str,
    model: Option<&Model>,
) -> Result<Option<Subject>, ViewError> {
    let Some(model) = model else {
        return Ok(None);
    };
    let superseded = get_model_superseded(view, tenant, model)?;
    Ok(superseded.map(|superseded| Subject::Model(superseded.to)))
}

/// Checks that the successor exists, and creates no cycle.
fn refuse_successor<V: StateView>(
    view: &V,
    tenant: &str,
    fingerprint: Fingerprint,
    successor: Fingerprint,
) -> Result<Option<Refusal>, ViewError> {
    let named = Subject::Fingerprint(successor);
    let mut current = successor;
    for step in 0..SUCCESSORS_MAX {
        if current == fingerprint {
            return Ok(Some(Refusal::SuccessorCircular { successor: named }));
        }

        let status = get_result(view, tenant, current)?.map(|record| record.standing);
        match status {
            None | Some(ResultStatus::Absent) if step == 0 => {
                return Ok(Some(Refusal::SuccessorAbsent { successor }));
            }
            Some(ResultStatus::Superseded {
                successor: Subject::Fingerprint(next),
                ..
            }) => current = next,
            // The chain ends here, without a cycle.
            _ => return Ok(None),
        }
    }
    Ok(Some(Refusal::SuccessorChainTooLong { successor: named }))
}

/// Validates a key rotation. Returns `false` if these keys are already in force or pending.
fn judge_keys(log: &LogState, change: &KeysChange) -> Result<bool, ChangeError> {
    if let Some(problem) = text_problem(&change.reason, REASON_LEN_MAX) {
        return Err(ChangeError::Reason(problem));
    }

    let id = change
        .keys
        .key_set(&log.origin)
        .map_err(|error| ChangeError::KeysUnusable(error.to_string()))?
        .id();
    match &log.keyset_next {
        Some(next) if next.id == id => Ok(false),
        Some(_) => Err(ChangeError::KeysPending),
        None => Ok(log.keyset.id != id),
    }
}

/// Validates a new member. Returns `false` if it has already joined.
fn judge_join(log: &LogState, member: &Member) -> Result<bool, ChangeError> {
    if log.members.contains(member) {
        return Ok(false);
    }

    let node = member.node;
    let node_max = log.node_max;
    if node <= node_max || number_problem(node.0).is_some() {
        return Err(ChangeError::NodeIdUnusable { node, node_max });
    }

    let mut members = log.members.iter();
    if let Some(other) = members.find(|other| other.cosigner == member.cosigner) {
        return Err(ChangeError::CosignerUsed(other.node));
    }
    if log.members.len() >= MEMBERS_MAX {
        return Err(ChangeError::MembersMax(log.members.len()));
    }
    Ok(true)
}

/// Validates a member's removal. Returns `false` if the node is not a member.
fn judge_leave(log: &LogState, node: NodeId) -> Result<bool, ChangeError> {
    match log.members.as_slice() {
        [only] if only.node == node => Err(ChangeError::LastMember(node)),
        members => Ok(members.iter().any(|member| member.node == node)),
    }
}
