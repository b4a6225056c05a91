//! The leaves of a run.
//!
//! ```text
//! group = first 8 bytes of SHA-256("candor.index.group.v1" || tenant || by)
//! key   = SHA-256("candor.index.v1" || tenant || by || name)       each text after its u32 length
//! leaf  = group || key || u64 seq
//! ```
//!
//! Two guards enclose each group, so that the neighbours in a proof never show the key or the
//! position of another tenant's entry.

use core::ops::RangeInclusive;

use super::name::{By, Name};
use crate::format::digest::sha256_parts;
use crate::format::ids::Seq;
use crate::format::text::parse_hex;
use crate::format::time::Micros;
use crate::tree::{NodeHash, leaf_hash};

/// The length of a leaf in bytes.
pub const LEAF_LEN: usize = 48;

/// The names of one kind and one tenant, whose leaves are adjacent in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Group(u64);

/// One name of one entry, or a guard. Leaves are ordered like their bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Leaf([u64; LEAF_LEN / 8]);

impl Group {
    /// Returns the group of a tenant's names of one kind.
    pub fn of(tenant: &str, by: By) -> Self {
        let by = match by {
            By::ClearPerson => By::Person.as_str(),
            _ => by.as_str(),
        };
        Self::named(tenant, by)
    }

    /// Returns the group of a tenant's [events](super::Event).
    pub fn of_events(tenant: &str) -> Self {
        Self::named(tenant, "event")
    }

    fn named(tenant: &str, by: &str) -> Self {
        let [first, ..] = words::<4>(&sha256_parts(&[
            b"candor.index.group.v1",
            &length(tenant),
            tenant.as_bytes(),
            &length(by),
            by.as_bytes(),
        ]));
        Self(first)
    }

    /// Returns the guard before the group's leaves.
    pub fn first_guard(self) -> Leaf {
        Leaf([self.0, 0, 0, 0, 0, 0])
    }

    /// Returns the guard after the group's leaves.
    pub fn last_guard(self) -> Leaf {
        Leaf([self.0, u64::MAX, u64::MAX, u64::MAX, u64::MAX, u64::MAX])
    }
}

impl Leaf {
    /// Returns the leaf that lists a tenant's entry under a name.
    pub fn new(tenant: &str, name: &Name, seq: Seq) -> Self {
        Self::in_group(Group::of(tenant, name.by()), tenant, name, seq)
    }

    /// Like [`Leaf::new`], for a caller that has computed the name's group already.
    pub fn in_group(group: Group, tenant: &str, name: &Name, seq: Seq) -> Self {
        let key: [u64; 4] = words(&key(tenant, name));
        Self([group.0, key[0], key[1], key[2], key[3], seq.0])
    }

    /// Returns the leaf of an event. Its time takes the place of the key's end.
    pub(super) fn dated(group: Group, key: &[u8; 32], time: Micros, seq: Seq) -> Self {
        let key: [u64; 3] = words(key);
        Self([group.0, key[0], key[1], key[2], time.0, seq.0])
    }

    /// Returns a name with the same leaves that does not spell out a [`By::Person`]. Any other name
    /// stays as it is.
    pub fn conceal(tenant: &str, name: &Name) -> Name {
        match name.by() {
            By::Person => Name::new(By::ClearPerson, hex::encode(key(tenant, name))),
            _ => name.clone(),
        }
    }

    /// Returns the least and the greatest leaf that list one of these entries under a name. For
    /// [`Name::any_keyed_person`] they are the guards of its group, whatever the entries.
    pub fn bounds(
        tenant: &str,
        name: &Name,
        entries: &RangeInclusive<Seq>,
    ) -> RangeInclusive<Self> {
        if name.is_wildcard() {
            let group = Group::of(tenant, name.by());
            return group.first_guard()..=group.last_guard();
        }
        Self::new(tenant, name, *entries.start())..=Self::new(tenant, name, *entries.end())
    }

    /// Decodes a leaf.
    #[inline]
    pub fn from_bytes(bytes: &[u8; LEAF_LEN]) -> Self {
        Self(words(bytes))
    }

    /// Encodes the leaf.
    #[inline]
    pub fn to_bytes(self) -> [u8; LEAF_LEN] {
        let mut bytes = [0; LEAF_LEN];
        for (target, word) in bytes.as_chunks_mut().0.iter_mut().zip(self.0) {
            *target = word.to_be_bytes();
        }
        bytes
    }

    /// Returns the leaf's group.
    #[inline]
    pub fn group(self) -> Group {
        Group(self.0[0])
    }

    /// Returns the position of the entry. It has no meaning for a guard.
    pub fn seq(self) -> Seq {
        Seq(self.0[5])
    }

    /// Returns the leaf's hash in the run's tree.
    pub fn hash(self) -> NodeHash {
        leaf_hash(&self.to_bytes())
    }
}

fn key(tenant: &str, name: &Name) -> [u8; 32] {
    let by = name.by().as_str();
    let text = name.text();
    // The text of a concealed name is already the key; see `Leaf::conceal`.
    if name.by() == By::ClearPerson
        && let Some(key) = parse_hex(text)
    {
        return key;
    }

    sha256_parts(&[
        b"candor.index.v1",
        &length(tenant),
        tenant.as_bytes(),
        &length(by),
        by.as_bytes(),
        &length(text),
        text.as_bytes(),
    ])
}

pub(super) fn length(text: &str) -> [u8; 4] {
    // A longer text is no name, so it matches no entry whatever its prefix.
    u32::try_from(text.len()).unwrap_or(u32::MAX).to_be_bytes()
}

#[inline]
fn words<const N: usize>(bytes: &[u8]) -> [u64; N] {
    let mut words = [0; N];
    for (word, source) in words.iter_mut().zip(bytes.as_chunks().0) {
        *word = u64::from_be_bytes(*source);
    }
    words
}
