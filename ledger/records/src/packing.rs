//! What entries say about packed contents: which are packed, and which need which.
//!
//! A packed content may copy from one earlier content of its case and role, its *base*. The recorded
//! media type names the base, so retention and erasure need no key to follow it. `client/PRIVACY.md`
//! specifies the format.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::{Body, Content, Entry, RecordAdd};
use candor_ledger::ids::Seq;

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
}

impl<'e> Dependencies<'e> {
    /// Reads the entries of a case.
    pub fn new(entries: impl IntoIterator<Item = &'e Entry>) -> Self {
        let mut records = BTreeMap::new();
        let mut erased = BTreeSet::new();
        for entry in entries {
            match &entry.body {
                Body::RecordAdd(record) => {
                    records.insert(entry.seq, &**record);
                }
                Body::Erase(erase) => {
                    erased.insert(erase.digest);
                }
                _ => {}
            }
        }
        Self { records, erased }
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
