//! The keys and members that may sign checkpoints, according to the ledger's own entries.

use std::collections::BTreeMap;
use std::sync::Arc;

use candor_ledger::checkpoint::{self, Checkpoint, CosignerPublic, majority};
use candor_ledger::entry::{Body, Entry, Genesis, Member, MemberChange};
use candor_ledger::ids::{NodeId, TreeSize};
use candor_ledger::note::Note;
use candor_ledger::signature::KeySet;

/// The log's key sets and members, as of some size.
#[derive(Clone)]
pub struct Roster {
    origin: String,
    keys: Vec<Arc<KeySet>>,
    members: BTreeMap<NodeId, Member>,
}

/// The reason why a checkpoint note fails verification.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoteError {
    /// The note refers to keys that are in none of the known entries.
    #[error("the note refers to unknown log keys")]
    KeysUnknown,
    /// The note is malformed, or a signature is invalid.
    #[error("{0}")]
    Bad(String),
    /// Too few members have cosigned the note.
    #[error("only {have} of {members} members cosigned the note")]
    TooFew {
        /// Members whose cosignature verifies.
        have: usize,
        /// The total number of members.
        members: usize,
    },
}

impl Roster {
    /// Creates the roster from the genesis that the operator gave this node.
    pub(crate) fn from_genesis(genesis: &Genesis) -> Self {
        let keys = genesis.keys.key_set(&genesis.origin).ok().map(Arc::new);
        let members = genesis.members.iter();
        Self {
            origin: genesis.origin.clone(),
            keys: keys.into_iter().collect(),
            members: members
                .map(|member| (member.node, member.clone()))
                .collect(),
        }
    }

    /// Updates the roster with the members and keys in the node's state.
    #[must_use]
    pub fn with_state(mut self, members: &[Member], keys: Vec<Arc<KeySet>>) -> Self {
        self.members = members
            .iter()
            .map(|member| (member.node, member.clone()))
            .collect();
        self.keys.extend(keys);
        self
    }

    /// Applies the administrative entries below a size, in order. Applying an entry twice is
    /// harmless.
    #[must_use]
    pub fn with_entries(mut self, entries: &[Entry], below: TreeSize) -> Self {
        for entry in entries.iter().filter(|entry| entry.seq.0 < below.0) {
            match &entry.body {
                Body::Member(MemberChange::Join(member)) => {
                    self.members.insert(member.node, member.clone());
                }
                Body::Member(MemberChange::Leave(node)) => {
                    self.members.remove(node);
                }
                Body::Keys(change) => {
                    if let Ok(keys) = change.keys.key_set(&self.origin) {
                        self.keys.push(Arc::new(keys));
                    }
                }
                _ => {}
            }
        }
        self
    }

    /// Verifies a note's three log signatures and any member cosignatures. Returns the checkpoint
    /// and the number of cosigners.
    pub fn verify_signatures(&self, text: &str) -> Result<(Checkpoint, usize), NoteError> {
        let invalid = |error: &dyn std::fmt::Display| NoteError::Bad(error.to_string());
        let note = Note::parse(text.as_bytes()).map_err(|error| invalid(&error))?;
        let claimed = Checkpoint::parse(&note.text).map_err(|error| invalid(&error))?;
        let keys = self
            .keys
            .iter()
            .find(|keys| keys.id() == claimed.keyset)
            .ok_or(NoteError::KeysUnknown)?;

        let public =
            |member: &Member| CosignerPublic::new(&self.origin, member.node, member.cosigner);
        let cosigners: Vec<CosignerPublic> = self.members.values().map(public).collect();
        let verified =
            checkpoint::verify_note(&note, keys, &cosigners).map_err(|error| invalid(&error))?;
        Ok((verified.checkpoint, verified.vouched.len()))
    }

    /// Verifies a note's three log signatures and requires cosignatures from a majority.
    pub(crate) fn verify_quorum(&self, text: &str) -> Result<Checkpoint, NoteError> {
        let (checkpoint, have) = self.verify_signatures(text)?;
        let members = self.members.len();
        if have < majority(members) {
            return Err(NoteError::TooFew { have, members });
        }
        Ok(checkpoint)
    }
}
