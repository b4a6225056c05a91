//! The parties outside the operator that a policy trusts: witnesses, checkers and time-stamp
//! authorities. Also the genesis pin, which tells one ledger from another with the same keys.

use std::collections::{BTreeMap, BTreeSet};

use super::{Pin, Policy, Role, WitnessCosignature};
use crate::format::ids::{Seq, TreeSize};
use crate::format::time::Micros;
use crate::tree::NodeHash;
use crate::trust::checkpoint::{NoteError, check_line, refuse_repeated_lines};
use crate::trust::head::Head;
use crate::trust::note::{Note, VerifierKey};
use crate::trust::signature::Algorithm;

/// The size at which the root is the leaf hash of the genesis entry.
pub const GENESIS_SIZE: TreeSize = TreeSize(1);

/// The lines that only version 2 of the policy has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Version2 {
    pub(super) head_keys: Vec<VerifierKey>,
    /// The names of the witnesses that are checkers.
    pub(super) checkers: BTreeSet<String>,
    /// For a checker that came after an expiry, the newest index record that it could not recompute.
    pub(super) checked_after: BTreeMap<String, Seq>,
    pub(super) witnessed: Option<String>,
    pub(super) authorities: Vec<TimestampAuthority>,
    /// The id and last size of each retired key set, in the order of the key sets.
    pub(super) retired: Vec<([u8; 32], TreeSize)>,
    /// The start of the day from which each of these algorithms is retired.
    pub(super) retired_algorithms: BTreeMap<Algorithm, Micros>,
}

/// A `witness` or `checker` line.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Witness {
    /// The name in the policy.
    pub name: String,
    /// The key of its cosignatures.
    pub key: VerifierKey,
    /// The address to which heads are sent.
    pub url: Option<String>,
    /// Whether its cosignature also states that it replayed the ledger and recomputed the index.
    pub is_checker: bool,
}

/// A `tsa` line: an RFC 3161 time-stamp authority.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TimestampAuthority {
    /// The name in the policy.
    pub name: String,
    /// The DER certificate of the authority or of its CA. This crate does not interpret it.
    pub certificate: Vec<u8>,
}

impl TimestampAuthority {
    /// Names a certificate.
    pub fn new(name: &str, certificate: Vec<u8>) -> Self {
        let name = name.to_owned();
        Self { name, certificate }
    }
}

/// A head on which every signature by a key in the policy is valid.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct VerifiedHead {
    /// The tree that the note states.
    pub head: Head,
    /// Whether one of the policy's head keys for this log signed it.
    pub signed: bool,
    /// The policy's witnesses and checkers that cosigned it.
    pub cosignatures: Vec<WitnessCosignature>,
    /// Whether the policy has a `witnessed` line, and these cosignatures meet it.
    pub witnessed: bool,
}

impl Policy {
    /// Returns the leaf hash of the log's genesis entry, if the policy pins it.
    pub fn genesis(&self, origin: &str) -> Option<NodeHash> {
        let mut pins = self.pins.iter();
        let pin = pins.find(|pin| pin.origin == origin && pin.size == GENESIS_SIZE)?;
        Some(pin.root)
    }

    /// Returns this policy with a pin of the genesis entry's leaf hash. An existing pin stays.
    #[must_use]
    pub fn with_genesis(&self, origin: &str, leaf: NodeHash) -> Self {
        let mut policy = self.clone();
        if self.genesis(origin).is_none() {
            policy.pins.push(Pin {
                origin: origin.to_owned(),
                size: GENESIS_SIZE,
                root: leaf,
            });
        }
        policy
    }

    /// The keys that sign heads.
    pub fn head_keys(&self) -> &[VerifierKey] {
        &self.v2.head_keys
    }

    /// Returns the witnesses and checkers.
    pub fn witnesses(&self) -> Vec<Witness> {
        let witnesses = self.cosigners.iter().filter_map(|cosigner| {
            let Role::Witness { url } = &cosigner.role else {
                return None;
            };
            Some(Witness {
                name: cosigner.name.clone(),
                key: cosigner.key.clone(),
                url: url.clone(),
                is_checker: self.is_checker(&cosigner.name),
            })
        });
        witnesses.collect()
    }

    /// The witness or group that an audit requires, if any.
    pub fn witnessed(&self) -> Option<&str> {
        self.v2.witnessed.as_deref()
    }

    /// Returns this policy without its `witnessed` line, for a client that checks entries which are
    /// too new to be witnessed.
    #[must_use]
    pub fn without_witnessed(&self) -> Self {
        let mut policy = self.clone();
        policy.v2.witnessed = None;
        policy
    }

    /// The trusted time-stamp authorities.
    pub fn timestamp_authorities(&self) -> &[TimestampAuthority] {
        &self.v2.authorities
    }

    /// Verifies the signatures of the policy's head keys, witnesses and checkers on a head or a
    /// whole checkpoint. Other lines are ignored.
    ///
    /// # Errors
    /// [`NoteError`] if the text states no tree, a key has two lines, or one of these signatures is
    /// invalid.
    pub fn check_head(&self, note: &Note) -> Result<VerifiedHead, NoteError> {
        let head = Head::parse_prefix(&note.text)?;
        refuse_repeated_lines(note)?;

        let mut signed = false;
        let mut cosignatures = Vec::new();
        for (line, signature) in note.lines() {
            if let Some(key) = self.head_keys().iter().find(|key| key.names(signature)) {
                check_line(note, line, signature, key)?;
                signed |= key.name() == head.origin;
            } else if let Some(cosigner) = self.find_cosigner(signature)
                && matches!(cosigner.role, Role::Witness { .. })
                && let Some(time_unix_s) = check_line(note, line, signature, &cosigner.key)?
            {
                let name = cosigner.name.clone();
                cosignatures.push(WitnessCosignature { name, time_unix_s });
            }
        }

        let signers = cosignatures
            .iter()
            .map(|cosignature| cosignature.name.clone())
            .collect();
        let is_met = |name| self.is_met(name, &signers);
        Ok(VerifiedHead {
            witnessed: self.witnessed().is_some_and(is_met),
            head,
            signed,
            cosignatures,
        })
    }

    pub(crate) fn is_checker(&self, name: &str) -> bool {
        self.v2.checkers.contains(name)
    }

    /// Returns the position after which a checker vouches for index records, if not for all.
    pub fn checked_after(&self, checker: &str) -> Option<Seq> {
        self.v2.checked_after.get(checker).copied()
    }

    /// Whether these witnesses are enough. Without a `witnessed` line, any one is.
    pub(crate) fn is_witnessed_by(&self, signers: &BTreeSet<String>) -> bool {
        match self.witnessed() {
            Some(name) => self.is_met(name, signers),
            None => !signers.is_empty(),
        }
    }

    /// Returns the witnesses that could still meet the `witnessed` line.
    pub(crate) fn missing_witnesses(&self, signers: &BTreeSet<String>) -> Vec<String> {
        let missing = |name| self.missing(name, signers);
        self.witnessed().map(missing).unwrap_or_default()
    }
}
