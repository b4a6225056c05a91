//! What entries say about packed contents: which are packed, and which need which.
//!
//! A packed content may copy from one earlier content of its case and role, its *base*. The recorded
//! media type names the base, so retention and erasure need no key to follow it. `client/PRIVACY.md`
//! specifies the format.

use std::collections::{BTreeMap, BTreeSet};

use crate::entry::{Body, Content, Entry, RecordAdd};
use crate::format::ids::Seq;

const PACKED_PARAMETER: &str = "; packed=1";
const BASE_PARAMETER: &str = "; base=";

/// The role of the key that encrypts a record's other contents.
pub const KEY_ROLE: &str = "key";

/// The form of a content's plaintext.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Form {
    /// The content itself.
    Plain,
    /// A piece, with the entry of its base if it has one.
    Packed(Option<Seq>),
}

impl Form {
    /// Splits a recorded media type into that of the ciphertext, and the form.
    pub fn parse(media_type: &str) -> (&str, Self) {
        let packed = || {
            let (ciphertext, rest) = media_type.split_once(PACKED_PARAMETER)?;
            let base = match rest {
                "" => None,
                _ => Some(Seq(rest.strip_prefix(BASE_PARAMETER)?.parse().ok()?)),
            };
            Some((ciphertext, Self::Packed(base)))
        };
        packed().unwrap_or((media_type, Self::Plain))
    }

    /// Returns what follows the ciphertext's media type in the entry.
    pub fn parameters(self) -> String {
        match self {
            Self::Plain => String::new(),
            Self::Packed(None) => PACKED_PARAMETER.to_owned(),
            Self::Packed(Some(base)) => format!("{PACKED_PARAMETER}{BASE_PARAMETER}{base}"),
        }
    }
}

/// The contents of one case, and the bases that they need.
pub struct Dependencies<'e> {
    records: BTreeMap<Seq, &'e RecordAdd>,
    erased: BTreeSet<[u8; 32]>,
    /// The entry that first erased each value.
    erasures: BTreeMap<[u8; 32], Seq>,
}

impl<'e> Dependencies<'e> {
    /// Reads the entries of a case.
    pub fn new(entries: impl IntoIterator<Item = &'e Entry>) -> Self {
        let mut records = BTreeMap::new();
        let mut erasures = BTreeMap::new();
        for entry in entries {
            match &entry.body {
                Body::RecordAdd(record) => {
                    records.insert(entry.seq, &**record);
                }
                Body::Erase(erase) => {
                    erasures.entry(erase.digest).or_insert(entry.seq);
                }
                _ => {}
            }
        }
        Self {
            records,
            erased: erasures.keys().copied().collect(),
            erasures,
        }
    }

    /// Counts further values as erased.
    #[must_use]
    pub fn without(mut self, digests: impl IntoIterator<Item = [u8; 32]>) -> Self {
        self.erased.extend(digests);
        self
    }

    /// Returns the digests of the contents and keys that the kept records need from earlier ones.
    pub fn needed(&self, is_kept: impl Fn(Seq) -> bool) -> BTreeSet<[u8; 32]> {
        let mut needed = BTreeSet::new();

        // Newest first, so that a base is known to be needed before its own base is considered.
        for (seq, role, content, base) in self.links().rev() {
            let is_wanted = is_kept(seq) || needed.contains(&content.digest);
            if is_wanted && !self.is_erased(seq, role) {
                needed.extend(self.digests(base, role));
            }
        }
        needed
    }

    /// Returns the contents that are unreadable only because one that they need is erased, each with
    /// the entry of that one.
    pub fn broken(&self) -> BTreeMap<(Seq, &'e str), Seq> {
        let mut broken = BTreeMap::new();
        for (seq, role, _, base) in self.links() {
            if self.is_erased(seq, role) {
                continue;
            }

            if self.is_erased(base, role) {
                broken.insert((seq, role), base);
            } else if let Some(&cause) = broken.get(&(base, role)) {
                broken.insert((seq, role), cause);
            }
        }
        broken
    }

    /// Returns the entry and role of each content that can still be read. Keys do not count.
    pub fn readable(&self) -> Vec<(Seq, &'e str)> {
        let broken = self.broken();
        self.contents()
            .filter(|&(seq, role)| !self.is_erased(seq, role) && !broken.contains_key(&(seq, role)))
            .collect()
    }

    /// Returns the entry that erased each content, its key or its base.
    pub fn erasures(&self) -> BTreeMap<(Seq, &'e str), Seq> {
        let broken = self.broken();
        let with_erasure = |(seq, role)| {
            let cause = broken.get(&(seq, role)).copied().unwrap_or(seq);
            let erasure = self
                .digests(cause, role)
                .find_map(|digest| self.erasures.get(&digest))?;
            Some(((seq, role), *erasure))
        };
        self.contents().filter_map(with_erasure).collect()
    }

    /// Lists the entry and role of every content, erased or not, oldest first. Keys do not count.
    pub fn contents(&self) -> impl Iterator<Item = (Seq, &'e str)> {
        self.records.iter().flat_map(|(&seq, &record)| {
            let roles = record.content.keys().filter(|role| *role != KEY_ROLE);
            roles.map(move |role| (seq, role.as_str()))
        })
    }

    /// Lists the entry, role, content and base of each content that has a base, oldest first.
    fn links(&self) -> impl DoubleEndedIterator<Item = (Seq, &'e str, &'e Content, Seq)> {
        self.records.iter().flat_map(|(&seq, &record)| {
            record.content.iter().filter_map(move |(role, content)| {
                match Form::parse(&content.media_type) {
                    (_, Form::Packed(Some(base))) => Some((seq, role.as_str(), content, base)),
                    _ => None,
                }
            })
        })
    }

    fn is_erased(&self, seq: Seq, role: &str) -> bool {
        self.digests(seq, role)
            .any(|digest| self.erased.contains(&digest))
    }

    /// Returns the digests of a content and of its key.
    fn digests(&self, seq: Seq, role: &str) -> impl Iterator<Item = [u8; 32]> {
        let digest = |role| Some(self.records.get(&seq)?.content.get(role)?.digest);
        [digest(role), digest(KEY_ROLE)].into_iter().flatten()
    }
}
