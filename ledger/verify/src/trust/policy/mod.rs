//! The trust policy: the keys that an auditor trusts, and the signatures that are required.
//!
//! ```text
//! candor-policy v1
//! keyset <origin> <suite> <vkey> <vkey> <vkey>   all must verify; several lines are alternatives
//! node <name> <vkey>                             a member of the log; counts as vouched
//! witness <name> <vkey> [<url>]                  an outside party; counts as witnessed
//! group <name> all|any|<k> <members...>          of nodes, witnesses and groups
//! quorum <name>|none                             exactly one
//! pin <origin> <size> <root>                     a root that the auditor already knows
//! former <size> <vkey>...                        the members that signed up to this size
//! ```
//!
//! Version 2 starts with `candor-policy v2`, and adds:
//!
//! ```text
//! keyset ... until <size>                        a retired key set, valid up to this size
//! head <vkey>                                    the key that signs heads for witnesses
//! checker <name> <vkey> [<url>]                  a witness that also replays the ledger
//! checked-after <checker> <position>             it vouches only for later index records
//! witnessed <name>                               the witnesses that an audit requires
//! tsa <name> <base64 certificate>                an RFC 3161 time-stamp authority
//! retire <algorithm> <YYYY-MM-DD>                its signatures count only for older entries
//! ```
//!
//! Items are separated by spaces or tabs; empty lines and lines that start with `#` are ignored.
//! Names are defined before use and belong to at most one group, so each cosigner counts only once.
//! The rules are those of c2sp.org/tlog-policy with two differences: one `keyset` requires three
//! signatures, and `log` lines are rejected because they would accept any one of several keys.

use std::collections::BTreeSet;

use crate::format::ids::{NodeId, TreeSize};
use crate::tree::NodeHash;
use crate::trust::checkpoint::{
    Checkpoint, CosignerPublic, NoteError, check_line, is_early, majority, verify_note,
};
use crate::trust::keyset::KeySet;
use crate::trust::note::{Note, NoteSignature, VerifierKey, VkeyError};
use crate::trust::signature::Algorithm;

mod algorithms;
mod export;
mod former;
mod members;
mod parse;
mod quorum;
mod rotation;
mod third_parties;

pub use export::C2spExport;
pub use parse::{POLICY_GROUPS_MAX, POLICY_KEYS_MAX, POLICY_LEN_MAX, PolicyError, PolicyProblem};
pub use third_parties::{GENESIS_SIZE, TimestampAuthority, VerifiedHead, Witness};

/// An auditor's trust policy. It must come from the auditor, never from the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    keysets: Vec<KeySet>,
    cosigners: Vec<Cosigner>,
    groups: Vec<CosignerGroup>,
    /// `None` is `quorum none`.
    quorum: Option<String>,
    pins: Vec<Pin>,
    /// Sorted by ascending size.
    former: Vec<former::FormerMembers>,
    distrusted: BTreeSet<Algorithm>,
    v2: third_parties::Version2,
}

/// A root that the auditor knows from an independent source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pin {
    /// The log's name.
    pub origin: String,
    /// The tree size.
    pub size: TreeSize,
    /// The root at that size.
    pub root: NodeHash,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Cosigner {
    name: String,
    role: Role,
    key: VerifierKey,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Role {
    Node { origin: String, node: NodeId },
    Witness { url: Option<String> },
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct CosignerGroup {
    name: String,
    threshold: Threshold,
    members: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Threshold {
    All,
    Any,
    AtLeast(usize),
}

/// The result of checking a note against a policy. Only [`PolicyVerdict::accepted`] signals
/// acceptance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyVerdict {
    /// The checkpoint, if all three log signatures verify under one of the policy's key sets and no
    /// known key's signature is invalid. Its `keyset` identifies the key set.
    pub checkpoint: Option<Checkpoint>,
    /// All reasons to reject the note; empty if it is accepted.
    pub refusals: Vec<Refusal>,
    /// The nodes of this log that the policy names and whose cosignature verified.
    pub vouched: Vec<NodeCosignature>,
    /// The witnesses that the policy names and whose cosignature verified.
    pub witnessed: Vec<WitnessCosignature>,
    /// Name and key id of lines by keys that the policy does not name.
    pub unknown: Vec<(String, [u8; 4])>,
    /// The limits of what an accepted note proves under this policy.
    pub caveats: Vec<Caveat>,
}

/// A node's verified cosignature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeCosignature {
    /// The node's name in the policy.
    pub name: String,
    /// The node's id in the log.
    pub node: NodeId,
    /// The signing time, in seconds since the Unix epoch by the node's own clock.
    pub time_unix_s: u64,
}

/// A witness's verified cosignature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WitnessCosignature {
    /// The witness's name in the policy.
    pub name: String,
    /// The signing time, in seconds since the Unix epoch by the witness's own clock. 0 means that
    /// the witness makes no claim that this was the newest tree it knew.
    pub time_unix_s: u64,
}

/// A reason to reject a note.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The policy distrusts every algorithm of the suite.
    #[error("the policy distrusts every signature algorithm")]
    NothingTrusted,
    /// A log signature is missing or invalid, or another known key's signature is invalid.
    #[error(transparent)]
    Note(#[from] NoteError),
    /// The signed root differs from the auditor's pin at this size: either the log was rewritten or
    /// the pin is wrong.
    #[error("at size `{size}` the note has root `{got}`, but the policy pins `{want}`")]
    Pin {
        /// The pinned size.
        size: TreeSize,
        /// The pinned root.
        want: NodeHash,
        /// The note's root.
        got: NodeHash,
    },
    /// Too few of the required cosigners signed.
    #[error("quorum `{quorum}` is not met without {}", list(missing))]
    Quorum {
        /// The name on the quorum line.
        quorum: String,
        /// The cosigners of every unmet group who did not sign.
        missing: Vec<String>,
    },
    /// The checkpoint's key set is not in the policy, or was retired at a smaller size.
    #[error("the policy has no key set `{keyset}` for `{origin}`")]
    UnknownKeySet {
        /// The checkpoint's origin.
        origin: String,
        /// The checkpoint's key set id, in hex.
        keyset: String,
    },
}

/// A limit on what an accepted note proves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Caveat {
    /// The policy requires fewer than two nodes, and every node holds the log's keys.
    #[error("one compromised machine could have made this")]
    OneMachine,
    /// The auditor considers this algorithm broken; the verdict relies on the others.
    #[error("`{0}` is distrusted: the verdict relies on the other signature algorithms")]
    Distrusted(Algorithm),
    /// Nobody outside the operator signed.
    #[error("nobody outside the operator has witnessed this")]
    NotWitnessed,
}

impl Policy {
    /// Builds a policy for one key set that requires cosignatures from a majority of `members`, or
    /// `quorum none` if there are none. Members are named `node-<id>`, and their group `nodes`.
    ///
    /// # Errors
    /// [`PolicyError`] if a member's key is invalid, or the result breaks a rule for policies.
    pub fn for_cluster(keys: &KeySet, members: &[CosignerPublic]) -> Result<Self, PolicyError> {
        Self::parse(&Self::text_for_cluster(keys, members)?)
    }

    /// The text of [`Policy::for_cluster`], as it is handed to clients and auditors.
    ///
    /// # Errors
    /// [`PolicyError`] if a member's key is invalid.
    pub fn text_for_cluster(
        keys: &KeySet,
        members: &[CosignerPublic],
    ) -> Result<String, PolicyError> {
        let mut lines = vec![format!(
            "candor-policy v1\nkeyset {} {} {}",
            keys.origin(),
            keys.suite(),
            keys.vkeys().join(" ")
        )];

        let mut group = format!("group nodes {}", majority(members.len()));
        for (line, member) in (3..).zip(members) {
            let key = VerifierKey::for_cosigner(&member.name, &member.key).map_err(|error| {
                PolicyError {
                    line,
                    problem: VkeyError::from(error).into(),
                }
            })?;
            lines.push(format!("node node-{} {key}", member.node));
            group = format!("{group} node-{}", member.node);
        }

        if members.is_empty() {
            lines.push("quorum none".to_owned());
        } else {
            lines.extend([group, "quorum nodes".to_owned()]);
        }
        Ok(lines.join("\n") + "\n")
    }

    /// The trusted key sets; any one of them is sufficient.
    pub fn keysets(&self) -> &[KeySet] {
        &self.keysets
    }

    /// The pinned roots.
    pub fn pins(&self) -> &[Pin] {
        &self.pins
    }

    /// Marks an algorithm as broken, which every verdict then reports. All three signatures must
    /// still be present and valid: no verdict relies on fewer signatures than the log writes.
    pub fn distrust(&mut self, algorithm: Algorithm) {
        self.distrusted.insert(algorithm);
    }

    /// Checks a note against the policy.
    ///
    /// Cost: that of [`verify_note`], and 0.03 ms for each cosigner of the policy that signed.
    pub fn check(&self, note: &Note) -> PolicyVerdict {
        let mut verdict = PolicyVerdict {
            checkpoint: None,
            refusals: Vec::new(),
            vouched: Vec::new(),
            witnessed: Vec::new(),
            unknown: Vec::new(),
            caveats: Vec::new(),
        };

        match self.verify_signatures(note, &mut verdict) {
            Ok(checkpoint) => self.judge(checkpoint, &mut verdict),
            Err(refusal) => {
                // If one signature fails, the others count for nothing.
                verdict.vouched.clear();
                verdict.witnessed.clear();
                verdict.refusals.push(refusal);
            }
        }

        if Algorithm::SUITE_1
            .iter()
            .all(|algorithm| self.distrusted.contains(algorithm))
        {
            verdict.refusals.push(Refusal::NothingTrusted);
        }
        verdict
    }

    /// Verifies every signature by a key in the policy, and groups the signatures by signer.
    fn verify_signatures(
        &self,
        note: &Note,
        verdict: &mut PolicyVerdict,
    ) -> Result<Checkpoint, Refusal> {
        let checkpoint = Checkpoint::parse(&note.text).map_err(NoteError::from)?;
        let keys = self.trusted_key_set(&checkpoint)?;
        verify_note(note, keys, &[])?;

        for (line, signature) in note.lines() {
            if keys.keys().iter().any(|key| key.names(signature)) {
                continue;
            }
            let Some(cosigner) = self.find_cosigner(signature) else {
                self.check_other_log_keys(note, line, signature)?;
                let name = signature.name.clone();
                verdict.unknown.push((name, signature.key_id));
                continue;
            };

            let time_unix_s = check_line(note, line, signature, &cosigner.key)?
                .expect("invariant: cosigners hold cosignature keys only");
            verdict.count(cosigner, time_unix_s, &checkpoint);
        }
        Ok(checkpoint)
    }

    /// Applies the quorum and pins to the verified signatures, and adds the caveats.
    fn judge(&self, checkpoint: Checkpoint, verdict: &mut PolicyVerdict) {
        let signers = verdict.signers();
        if let Some(quorum) = &self.quorum
            && !self.is_met(quorum, &signers)
        {
            let missing = self.missing(quorum, &signers);
            let quorum = quorum.clone();
            verdict.refusals.push(Refusal::Quorum { quorum, missing });
        }

        let contradicts = |pin: &&Pin| {
            pin.origin == checkpoint.origin
                && pin.size == checkpoint.size
                && pin.root != checkpoint.root
        };
        for pin in self.pins.iter().filter(contradicts) {
            verdict.refusals.push(Refusal::Pin {
                size: pin.size,
                want: pin.root,
                got: checkpoint.root,
            });
        }

        if self.required_nodes() < 2 {
            verdict.caveats.push(Caveat::OneMachine);
        }
        let distrusted = self.distrusted.iter().copied().map(Caveat::Distrusted);
        verdict.caveats.extend(distrusted);
        if verdict.witnessed.is_empty() {
            verdict.caveats.push(Caveat::NotWitnessed);
        }

        verdict.checkpoint = Some(checkpoint);
    }

    fn trusted_key_set(&self, checkpoint: &Checkpoint) -> Result<&KeySet, Refusal> {
        let is_named =
            |keys: &&KeySet| keys.origin() == checkpoint.origin && keys.id() == checkpoint.keyset;
        match self.keysets.iter().find(is_named) {
            Some(keys) if self.retired_before(checkpoint).is_none() => Ok(keys),
            _ => Err(Refusal::UnknownKeySet {
                origin: checkpoint.origin.clone(),
                keyset: hex::encode(checkpoint.keyset),
            }),
        }
    }

    fn find_cosigner(&self, signature: &NoteSignature) -> Option<&Cosigner> {
        self.cosigners
            .iter()
            .find(|cosigner| cosigner.key.names(signature))
    }

    /// Verifies a signature by a key from another of the policy's key sets. A valid one adds
    /// nothing, but an invalid one rejects the note.
    fn check_other_log_keys(
        &self,
        note: &Note,
        line: usize,
        signature: &NoteSignature,
    ) -> Result<(), NoteError> {
        let keys = self.keysets.iter().flat_map(KeySet::keys);
        for key in keys.filter(|key| key.names(signature)) {
            check_line(note, line, signature, key)?;
        }
        Ok(())
    }
}

impl PolicyVerdict {
    /// Returns the checkpoint if the policy accepts it.
    pub fn accepted(&self) -> Option<&Checkpoint> {
        if self.refusals.is_empty() {
            self.checkpoint.as_ref()
        } else {
            None
        }
    }

    /// Returns the cosigners whose timestamp is more than `bound_ms` before the seal. A suitable
    /// bound is the log's `max_skew` plus one second.
    pub fn early(&self, bound_ms: u64) -> Vec<(&str, u64)> {
        let Some(checkpoint) = &self.checkpoint else {
            return Vec::new();
        };

        let early = |(_, time): &(&str, u64)| is_early(*time, checkpoint.sealed, bound_ms);
        // A witness may sign with time 0, which states no time.
        let timeless = |(name, time): &(&str, u64)| {
            *time == 0 && self.witnessed.iter().any(|witness| witness.name == *name)
        };
        self.times()
            .filter(|signer| early(signer) && !timeless(signer))
            .collect()
    }

    /// Returns the policy name and timestamp of every cosigner.
    fn times(&self) -> impl Iterator<Item = (&str, u64)> {
        let nodes = self
            .vouched
            .iter()
            .map(|node| (node.name.as_str(), node.time_unix_s));
        let witnesses = self
            .witnessed
            .iter()
            .map(|witness| (witness.name.as_str(), witness.time_unix_s));
        nodes.chain(witnesses)
    }

    fn signers(&self) -> BTreeSet<String> {
        self.times().map(|(name, _)| name.to_owned()).collect()
    }

    /// Counts a valid cosignature, unless it is by a node of a different log.
    fn count(&mut self, cosigner: &Cosigner, time_unix_s: u64, checkpoint: &Checkpoint) {
        let name = cosigner.name.clone();
        match &cosigner.role {
            Role::Witness { .. } => self
                .witnessed
                .push(WitnessCosignature { name, time_unix_s }),
            Role::Node { origin, node } if *origin == checkpoint.origin => {
                let node = *node;
                self.vouched.push(NodeCosignature {
                    name,
                    node,
                    time_unix_s,
                });
            }
            Role::Node { .. } => {}
        }
    }
}

fn list(names: &[String]) -> String {
    let quoted: Vec<_> = names.iter().map(|name| format!("`{name}`")).collect();
    quoted.join(", ")
}
