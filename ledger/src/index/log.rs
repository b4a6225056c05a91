//! The leaves of all entries in ledger order, from which any run can be computed.
//!
//! Two files only grow: `leaves`, and `seals` with one [`SealMark`] for each seal. Marks are
//! written only after their leaves are durable, so a crash can tear only the last batch of marks.
//! Opening cuts both files back to the last intact mark.
//!
//! A stub leaves a placeholder, so that no run is computed without the leaves of an entry that had
//! not expired yet. Runs leave out expired entries at once, and a purge deletes their leaves later.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use candor_verify::digest::{ChainHash, sha256_parts};
use candor_verify::entry::tenant::{self, Change};
use candor_verify::entry::{Body, Entry, Model, Subject};
use candor_verify::ids::{Seq, TreeSize};
use candor_verify::index::{
    By, Event, Group, LEAF_LEN, Leaf, MalformedRun, Name, Run, is_indexed, names, starts_rules_4,
};
use candor_verify::internal::stubs::ExpiryRecord;
use candor_verify::time::Micros;
use candor_verify::tree::{Frontier, NodeHash};

use super::expiries::{Expiries, LEAVES, SEALS};
use super::keys::Keys;
use super::sort::{SORT_LEAVES, byte_offset, sorted_with_guards};
use super::storage::{Blob, Buffered, IndexError, Storage, to_u64};
use crate::replay::ReadEntry;
use crate::rules::RULES_V5;

/// The number of marks that are written at once, at most.
const BATCH_MARKS: usize = 1 << 14;

/// Six numbers, the chain's head, and a checksum.
const MARK_LEN: usize = 6 * 8 + 32 + 8;

/// The parts of an entry that the index needs.
pub(super) struct IndexItem<'a> {
    pub(super) seq: Seq,
    /// The run that the entry records, if it is an index record.
    pub(super) run: Option<Result<Run, MalformedRun>>,
    /// The record of expiry that the entry is.
    pub(super) expiry: Option<ExpiryRecord>,
    /// The head of the chain before the entry. A stub has none.
    prev: Option<ChainHash>,
    tenant: &'a str,
    names: Vec<Name>,
    /// The parts that count only under rules 4.
    identity: Identity<'a>,
    event: Option<Event<'a>>,
    /// The model that the entry is about.
    model: Option<&'a Model>,
    /// Whether the entry starts rules 4 or later ones.
    starts_rules_4: bool,
    starts_rules_5: bool,
    /// The time and hash of a seal.
    seal: Option<(Micros, ChainHash)>,
}

/// An entry's statements about persons and keys. Earlier rules gave these fields no meaning.
#[derive(Default)]
struct Identity<'a> {
    /// The persons after the first.
    other_persons: Vec<Name>,
    /// The id of the key that the entry names.
    key: Option<&'a str>,
    /// The id of the key that the entry registers.
    registered_key: Option<String>,
}

impl<'a> Identity<'a> {
    /// Takes the persons after the first out of the entry's `names`.
    fn from_entry(entry: &'a Entry, names: &mut Vec<Name>) -> Self {
        let mut identity = Self {
            key: tenant::key_id(entry),
            ..Self::default()
        };
        if let Body::RecordAdd(add) = &entry.body {
            let first = add.record.get("person").and_then(|value| value.as_str());
            let is_other = |name: &mut Name| name.is_person() && Some(name.text()) != first;
            identity.other_persons = names.extract_if(.., is_other).collect();

            if tenant::is_register(entry)
                && let Ok(change) = Change::read(&add.record)
            {
                identity.registered_key = change.key.map(|key| key.id);
            }
        }
        identity
    }
}

impl<'a> IndexItem<'a> {
    pub(super) fn from_entry(entry: &'a Entry) -> Self {
        let is_seal = matches!(entry.body, Body::Seal(_));
        let mut names = names(entry);
        Self {
            seq: entry.seq,
            run: Run::of(entry),
            expiry: ExpiryRecord::of(entry),
            prev: Some(entry.prev),
            tenant: &entry.tenant,
            identity: Identity::from_entry(entry, &mut names),
            names,
            event: Event::of(entry),
            model: match &entry.subject {
                Subject::Model(model) if is_indexed(&entry.tenant) => Some(model),
                _ => None,
            },
            starts_rules_4: starts_rules_4(entry),
            starts_rules_5: match &entry.body {
                Body::Genesis(genesis) => genesis.rules >= RULES_V5,
                Body::Rules(change) => change.rules >= RULES_V5,
                _ => false,
            },
            seal: is_seal.then(|| (entry.time, ChainHash::of(&entry.encode()))),
        }
    }

    pub(super) fn stub(seq: Seq) -> Self {
        Self {
            seq,
            run: None,
            expiry: None,
            prev: None,
            tenant: "",
            names: Vec::new(),
            identity: Identity::default(),
            event: None,
            model: None,
            starts_rules_4: false,
            starts_rules_5: false,
            seal: None,
        }
    }

    /// Passes the item of a parsed line to `push`. A malformed line has none, so the next entry
    /// shows as a gap. A stub does not state its position, and gets `next`.
    pub(super) fn with_read_entry(
        read: &ReadEntry,
        next: Seq,
        push: impl FnOnce(&IndexItem<'_>) -> Result<(), IndexError>,
    ) -> Result<(), IndexError> {
        let Some(lookup) = read.lookup() else {
            return match read.entry() {
                Some(entry) => push(&IndexItem::from_entry(&entry)),
                None if read.stub().is_some() => push(&IndexItem::stub(next)),
                None => Ok(()),
            };
        };

        let tenant = &lookup.caller.tenant;
        let name = is_indexed(tenant).then(|| Name::fingerprint(&lookup.subject));
        push(&IndexItem {
            prev: Some(lookup.prev),
            tenant,
            names: name.into_iter().collect(),
            ..IndexItem::stub(lookup.seq)
        })
    }
}

/// The state of the log after a seal.
#[derive(Clone, Copy, Debug)]
pub(super) struct SealMark {
    pub(super) size: u64,
    pub(super) leaves: u64,
    /// The number of runs that a checker has recomputed.
    pub(super) runs: u64,
    /// The number of entries, from the first, that those runs cover.
    pub(super) covered: u64,
    /// Whether the ledger is under rules 4. It is stored as a different checksum, so that a builder
    /// of 0.1.0, which lacks the names of those rules, never continues from here.
    pub(super) has_rules_4: bool,
    pub(super) time: Micros,
    /// The sum of the leaves' checksums. A damaged file must never yield a wrong root: a builder
    /// would record it for ever, and a checker would accuse an honest operator.
    pub(super) sum: u64,
    pub(super) head: ChainHash,
}

impl SealMark {
    pub(super) const START: Self = Self {
        size: 0,
        leaves: 0,
        runs: 0,
        covered: 0,
        has_rules_4: false,
        time: Micros(0),
        sum: 0,
        head: ChainHash::EMPTY,
    };

    pub(super) fn count(&mut self, leaf: Leaf) {
        self.leaves += 1;
        self.sum = self.sum.wrapping_add(checksum(leaf));
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let numbers = [
            self.size,
            self.leaves,
            self.runs,
            self.covered,
            self.time.0,
            self.sum,
        ];
        let mut bytes = numbers.map(u64::to_be_bytes).concat();
        bytes.extend(self.head.0);

        let rules: &[u8] = if self.has_rules_4 { b"rules 4" } else { b"" };
        let checksum = sha256_parts(&[&bytes, rules]);
        bytes.extend(checksum.iter().take(MARK_LEN - bytes.len()));
        bytes
    }

    fn decode(bytes: &[u8; MARK_LEN]) -> Option<Self> {
        let (numbers, rest) = bytes.split_first_chunk::<48>()?;
        let numbers: [[u8; 8]; 6] = numbers.as_chunks().0.try_into().ok()?;
        let [size, leaves, runs, covered, time, sum] = numbers.map(u64::from_be_bytes);
        let head = ChainHash(*rest.first_chunk()?);

        // Only the checksum shows the rules, so both possibilities are tried.
        let marks = [true, false].map(|has_rules_4| Self {
            size,
            leaves,
            runs,
            covered,
            has_rules_4,
            time: Micros(time),
            sum,
            head,
        });
        marks.into_iter().find(|mark| mark.encode() == bytes)
    }
}

/// Receives a run's leaves in order, and each node of its tree as it becomes complete.
pub(super) trait RunSink {
    fn leaf(&mut self, leaf: Leaf) -> io::Result<()>;
    fn node(&mut self, level: u8, hash: NodeHash) -> io::Result<()>;
}

pub(super) struct LeafLog {
    pub(super) storage: Arc<dyn Storage>,
    /// The number of leaves that a sort holds in memory.
    pub(super) sort_leaves: u64,
    /// The state after the newest entry. Its `time` and `head` are those of the newest seal.
    pub(super) current: SealMark,
    /// The state after the newest seal.
    pub(super) sealed: SealMark,
    pub(super) expiries: Expiries,
    pub(super) leaves: Buffered,
    pub(super) marks: Box<dyn Blob>,
    unwritten_marks: Vec<SealMark>,
    groups: BTreeMap<String, BTreeMap<By, Group>>,
    keys: Keys,
    /// Whether a write has failed, which leaves the end of a file unknown.
    failed: bool,
}

impl LeafLog {
    pub(super) fn open(storage: Arc<dyn Storage>) -> Result<Self, IndexError> {
        let mut expiries = Expiries::open(&*storage)?;
        let mut leaves = storage.open(&expiries.file_name(LEAVES))?;
        let mut marks = storage.open(&expiries.file_name(SEALS))?;
        let stored = marks.size() / to_u64(MARK_LEN);

        // A crash can tear only the last batch.
        let mut intact = stored.saturating_sub(to_u64(BATCH_MARKS));
        while intact < stored && read_mark(&*marks, intact)?.is_some() {
            intact += 1;
        }

        let sealed = match intact.checked_sub(1) {
            Some(last) => read_mark(&*marks, last)?.ok_or_else(damaged_marks)?,
            None => SealMark::START,
        };
        if leaves.size() < byte_offset(sealed.leaves) {
            return Err(IndexError::Corrupt("`leaves` is too short".to_owned()));
        }

        expiries.resume(sealed.size)?;
        expiries.remove_unused(&*storage)?;
        marks.truncate(intact * to_u64(MARK_LEN))?;
        marks.sync()?;
        leaves.truncate(byte_offset(sealed.leaves))?;

        let keys = if sealed.has_rules_4 {
            Keys::open(&*storage, Seq(sealed.size))?
        } else {
            Keys::default()
        };
        Ok(Self {
            storage,
            keys,
            expiries,
            sort_leaves: SORT_LEAVES,
            current: sealed,
            sealed,
            leaves: Buffered::new(leaves),
            marks,
            unwritten_marks: Vec::new(),
            groups: BTreeMap::new(),
            failed: false,
        })
    }

    /// Returns whether this is the next entry, as opposed to one that the log has already.
    pub(super) fn is_next(&self, item: &IndexItem<'_>) -> Result<bool, IndexError> {
        let seq = item.seq;
        let size = TreeSize(self.current.size);
        if seq.0 > size.0 {
            return Err(IndexError::Gap { size, found: seq });
        }

        let follows_seal = seq.0 == self.sealed.size;
        let is_newest_seal = seq.0 + 1 == self.sealed.size;
        if (follows_seal && item.prev.is_some_and(|prev| prev != self.sealed.head))
            || (is_newest_seal && item.seal != Some((self.sealed.time, self.sealed.head)))
        {
            return Err(IndexError::OtherHistory { seq });
        }
        Ok(seq.0 == size.0)
    }

    /// Appends the leaves of the next entry.
    pub(super) fn append(&mut self, item: &IndexItem<'_>) -> Result<(), IndexError> {
        if item.starts_rules_5 {
            self.expiries.start_rules_5(item.seq);
        }
        if let Some(record) = &item.expiry {
            self.expiries.push(item.seq, record)?;
        }

        if item.prev.is_none() {
            self.store(placeholder(item.seq))?;
        }
        for name in &item.names {
            self.append_leaf(item, name)?;
        }

        self.current.has_rules_4 |= item.starts_rules_4;
        if self.current.has_rules_4 {
            self.append_identity(item)?;
            self.append_for_reports(item)?;
        }

        self.current.size += 1;
        if let Some((time, head)) = item.seal {
            self.current.time = time;
            self.current.head = head;
            self.sealed = self.current;
            self.unwritten_marks.push(self.current);
            if self.unwritten_marks.len() == BATCH_MARKS {
                self.sync()?;
            }
        }
        Ok(())
    }

    /// Appends the leaves with which a report is proved without the entries outside its scope.
    fn append_for_reports(&mut self, item: &IndexItem<'_>) -> Result<(), IndexError> {
        if let Some(Model { name, version }) = item.model {
            self.append_leaf(item, &Name::lifecycle(name, None))?;
            self.append_leaf(item, &Name::lifecycle(name, Some(version)))?;
        }

        if let Some(event) = item.event {
            for leaf in event.leaves(item.tenant, item.seq) {
                self.store(leaf)?;
            }
        }
        Ok(())
    }

    /// Appends the leaves for further persons and for persons under a registered key, and stores a
    /// key that the entry registers.
    fn append_identity(&mut self, item: &IndexItem<'_>) -> Result<(), IndexError> {
        let Identity {
            other_persons,
            key,
            registered_key,
        } = &item.identity;
        for name in other_persons {
            self.append_leaf(item, name)?;
        }

        if key.is_some_and(|id| self.keys.contains(item.tenant, id)) {
            let persons = item.names.iter().chain(other_persons);
            for name in persons.filter_map(Name::under_named_key) {
                self.append_leaf(item, &name)?;
            }
        }

        if let Some(id) = registered_key {
            self.keys.insert(item.tenant, id, item.seq);
        }
        if registered_key.is_some() || item.starts_rules_4 {
            self.write_unless_failed(|log| log.keys.save(&*log.storage))?;
        }
        Ok(())
    }

    fn append_leaf(&mut self, item: &IndexItem<'_>, name: &Name) -> Result<(), IndexError> {
        let group = self.cached_group(item.tenant, name.by());
        self.store(Leaf::in_group(group, item.tenant, name, item.seq))
    }

    fn store(&mut self, leaf: Leaf) -> Result<(), IndexError> {
        self.write_unless_failed(|log| log.leaves.append(&leaf.to_bytes()))?;
        self.current.count(leaf);
        Ok(())
    }

    /// Makes everything up to the newest seal durable.
    pub(super) fn sync(&mut self) -> Result<(), IndexError> {
        if self.unwritten_marks.is_empty() {
            return Ok(());
        }

        self.write_unless_failed(|log| {
            log.expiries.save(&*log.storage)?;
            log.leaves.flush()?.sync()?;
            let bytes: Vec<u8> = log
                .unwritten_marks
                .iter()
                .flat_map(SealMark::encode)
                .collect();
            log.marks.append(&bytes)?;
            log.unwritten_marks.clear();
            log.marks.sync()
        })
    }

    /// Returns the state at this size, or `None` unless that is 0 or directly after a seal.
    pub(super) fn mark_at(&self, size: u64) -> Result<Option<SealMark>, IndexError> {
        if size == 0 {
            return Ok(Some(SealMark::START));
        }
        if let Ok(at) = self
            .unwritten_marks
            .binary_search_by_key(&size, |mark| mark.size)
        {
            return Ok(self.unwritten_marks.get(at).copied());
        }

        let mut low = 0;
        let mut high = self.written_marks();
        while low < high {
            let middle = low + (high - low) / 2;
            let mark = self.written_mark(middle)?;
            match mark.size.cmp(&size) {
                std::cmp::Ordering::Equal => return Ok(Some(mark)),
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Greater => high = middle,
            }
        }
        Ok(None)
    }

    pub(super) fn written_marks(&self) -> u64 {
        self.marks.size() / to_u64(MARK_LEN)
    }

    pub(super) fn written_mark(&self, at: u64) -> Result<SealMark, IndexError> {
        read_mark(&*self.marks, at)?.ok_or_else(damaged_marks)
    }

    /// Computes the run of the entries between two marks, without those that have expired.
    ///
    /// # Errors
    /// [`IndexError::AwaitsRemoval`] if one of the others was a stub.
    pub(super) fn compute_run(
        &mut self,
        (start, end): (&SealMark, &SealMark),
        mut sink: Option<&mut dyn RunSink>,
    ) -> Result<Run, IndexError> {
        self.write_unless_failed(|log| log.leaves.flush().map(drop))?;

        let mut tree = Frontier::new();
        let mut sum = start.sum;
        let mut stub = None;
        let expiries = &self.expiries;
        let (expired, removal) = expiries.in_run(start.size..end.size);
        let mut select = |leaf: Leaf| {
            sum = sum.wrapping_add(checksum(leaf));
            let seq = leaf.seq();
            let remains = expired == 0 || !expiries.contains(seq);
            if remains && leaf == placeholder(seq) {
                stub.get_or_insert(seq);
            }
            remains && stub.is_none()
        };
        sorted_with_guards(
            (self.leaves.flush()?, start.leaves..end.leaves),
            (&*self.storage, self.sort_leaves),
            &mut select,
            &mut |leaf| {
                let mut result = match &mut sink {
                    Some(sink) => sink.leaf(leaf),
                    None => Ok(()),
                };
                // The tree's callback cannot fail, so the first error is carried past it.
                tree.push_with(leaf.hash(), &mut |level, _, hash| {
                    if let (Some(sink), Ok(())) = (&mut sink, &result) {
                        result = sink.node(level, hash);
                    }
                });
                result
            },
        )?;

        if sum != end.sum {
            return Err(damaged_leaves());
        }
        if let Some(seq) = stub {
            return Err(IndexError::AwaitsRemoval { seq });
        }

        let entries = Seq(start.size)..=Seq(end.size - 1);
        let mut run = Run::new(entries, end.time, tree.size().0, tree.root());
        run.expired = expired;
        run.removal = removal;
        Ok(run)
    }

    /// Runs `write`. After one failure, all later writes are refused.
    pub(super) fn write_unless_failed(
        &mut self,
        write: impl FnOnce(&mut Self) -> io::Result<()>,
    ) -> Result<(), IndexError> {
        if self.failed {
            return Err(io::Error::other("an earlier write has failed").into());
        }

        let result = write(self);
        self.failed = result.is_err();
        Ok(result?)
    }

    fn cached_group(&mut self, tenant: &str, by: By) -> Group {
        if let Some(group) = self.groups.get(tenant).and_then(|groups| groups.get(&by)) {
            return *group;
        }
        if self.groups.len() == TENANTS_CACHED {
            self.groups.clear();
        }

        let group = Group::of(tenant, by);
        self.groups
            .entry(tenant.to_owned())
            .or_default()
            .insert(by, group);
        group
    }
}

const TENANTS_CACHED: usize = 10_000;

fn read_mark(marks: &dyn Blob, at: u64) -> io::Result<Option<SealMark>> {
    let mut bytes = [0; MARK_LEN];
    marks.read_at(at * to_u64(MARK_LEN), &mut bytes)?;
    Ok(SealMark::decode(&bytes))
}

fn damaged_marks() -> IndexError {
    IndexError::Corrupt("`seals` fails its checksum".to_owned())
}

pub(super) fn damaged_leaves() -> IndexError {
    IndexError::Corrupt("`leaves` fails its checksum".to_owned())
}

/// Returns what stands for the leaves of a stub. No name has a key of zeros.
#[inline]
fn placeholder(seq: Seq) -> Leaf {
    let mut bytes = [0; LEAF_LEN];
    if let Some(end) = bytes.last_chunk_mut() {
        *end = seq.0.to_be_bytes();
    }
    Leaf::from_bytes(&bytes)
}

/// Detects accidental damage only. Each step is a bijection, so one changed word always shows.
pub(super) fn checksum(leaf: Leaf) -> u64 {
    let mix = |sum: u64, word: &[u8; 8]| {
        (sum ^ u64::from_be_bytes(*word))
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .rotate_left(29)
    };
    leaf.to_bytes().as_chunks().0.iter().fold(1, mix)
}
