//! The registry of all damage that readers have found since startup, so that the node can act on
//! it.
//!
//! An error informs only the caller of one read. The registry informs the node: each damaged
//! location is recorded once, whichever reader found it, and watchers are notified immediately.

use std::io;

use tokio::sync::watch;

use super::StoreError;

/// The maximum number of locations of each kind. One list for all would let damaged values hide a
/// damaged entry, which must stop the node from signing.
const DAMAGES_MAX: usize = 64;

/// The error number for an I/O error, on Linux and macOS.
const EIO: i32 = 5;

/// One damaged location in this node's files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The kind of data affected, which determines what the node must stop doing.
    pub kind: DamageKind,
    /// The file, relative to the node's directory; `ledger` if the I/O error does not name one.
    pub file: String,
    /// The location in the file: the affected entry, a checkpoint's size, or a pack's byte offset.
    pub place: u64,
    /// A description that names the file and the location.
    pub problem: String,
}

/// The kind of data that is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamageKind {
    /// The Raft log. Data that is already applied no longer depends on it.
    RaftLog,
    /// Entries, offsets, tree or checkpoints. This node's statements about the ledger depend on
    /// them.
    Ledger,
    /// A value beside the ledger. No ledger hash depends on it.
    Value,
}

impl DamageKind {
    /// Every kind.
    pub const ALL: [Self; 3] = [Self::RaftLog, Self::Ledger, Self::Value];

    /// Returns the name used in metrics and the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::RaftLog => "raft_log",
            Self::Ledger => "ledger",
            Self::Value => "value",
        }
    }
}

impl Damage {
    /// Returns whether the damaged file is the index of an archived file.
    pub(crate) fn is_in_archive_index(&self) -> bool {
        self.file.starts_with(super::names::ARCHIVED)
    }

    /// Converts an error; `None` if it does not indicate damage on the disk.
    pub(super) fn from_error(error: &StoreError) -> Option<Self> {
        let (file, place) = match error {
            StoreError::Damaged { file, seq, .. } => (file.as_str(), *seq),
            StoreError::ValueDamaged { file, offset, .. } => (file.as_str(), *offset),
            StoreError::Io(error) if is_unreadable(error) => ("ledger", 0),
            _ => return None,
        };
        let kind = if file.starts_with(super::names::VALUES) {
            DamageKind::Value
        } else {
            DamageKind::Ledger
        };

        Some(Self {
            kind,
            file: file.to_owned(),
            place,
            problem: error.to_string(),
        })
    }
}

/// All damage in order of discovery. Readers write it, and the node watches it.
pub(super) struct DamageRegistry(watch::Sender<Vec<Damage>>);

impl DamageRegistry {
    pub(super) fn new() -> Self {
        Self(watch::Sender::new(Vec::new()))
    }

    pub(super) fn report(&self, error: &StoreError) {
        if let Some(damage) = Damage::from_error(error) {
            self.put(damage);
        }
    }

    /// Records damage, and returns whether it was added.
    pub(super) fn put(&self, damage: Damage) -> bool {
        self.0.send_if_modified(|damages| {
            let is_same = |old: &Damage| old.file == damage.file && old.place == damage.place;
            let of_kind = damages.iter().filter(|old| old.kind == damage.kind).count();
            let is_added = of_kind < DAMAGES_MAX && !damages.iter().any(is_same);
            if is_added {
                damages.push(damage);
            }
            is_added
        })
    }

    /// Removes locations that have been repaired.
    pub(super) fn remove(&self, repaired: &[Damage]) {
        self.0.send_if_modified(|damages| {
            let before = damages.len();
            damages.retain(|damage| !repaired.contains(damage));
            damages.len() < before
        });
    }

    pub(super) fn watch(&self) -> watch::Receiver<Vec<Damage>> {
        self.0.subscribe()
    }
}

/// Returns the first damage of kind [`DamageKind::Ledger`], if any.
pub(crate) fn ledger_damage(damages: &[Damage]) -> Option<&Damage> {
    damages
        .iter()
        .find(|damage| damage.kind == DamageKind::Ledger)
}

/// Returns whether the device failed or the bytes are missing, as opposed to a lack of file handles
/// or memory.
pub(super) fn is_unreadable(error: &io::Error) -> bool {
    let kinds = [io::ErrorKind::UnexpectedEof, io::ErrorKind::InvalidData];
    error.raw_os_error() == Some(EIO) || kinds.contains(&error.kind())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_number_of_damaged_values_hides_a_damaged_entry() {
        let registry = DamageRegistry::new();
        let damage = |kind: DamageKind, place| Damage {
            kind,
            file: kind.as_str().to_owned(),
            place,
            problem: String::new(),
        };
        for place in 0..1_000 {
            registry.put(damage(DamageKind::Value, place));
        }
        registry.put(damage(DamageKind::Ledger, 7));

        let damages = registry.watch().borrow().clone();
        assert_eq!(ledger_damage(&damages).map(|found| found.place), Some(7));
        assert_eq!(damages.len(), DAMAGES_MAX + 1);
    }
}
