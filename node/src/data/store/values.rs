//! Pack files: the values of one tenant, appended one frame after another.
//!
//! ```text
//! values/<tenant>/<number, 8 digits>.pack    frame || frame || ...
//!
//! frame   "CVAL" | u32 version = 1 | 32 bytes SHA3-256 of the value | u64 length of the value
//!         | u32 CRC-32C of the 48 bytes before | the value        integers little-endian
//! ```
//!
//! Each frame starts at a multiple of 512 bytes, after zero padding, so a torn write cannot damage
//! a sector of an earlier frame.
//!
//! An erased value is overwritten with zeros, and so is its hash.
//!
//! The index from (tenant, hash) to location is rebuilt at startup from the headers, up to each
//! pack's length in the marker. If a hash occurs twice, the later frame is used: it was written
//! because the earlier one had become unreadable.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, RwLock};

use bytes::Bytes;
use candor_ledger::digest::sha3_256;

use super::dirty::Dirty;
use super::lengths::bytes_of;
use super::locks::{read_locked, write_locked};
use super::value_cache::ValueCache;
use super::{StoreError, names};
use crate::env::{Disk, DiskFile, OpenMode};

/// The length at which a pack is closed: small enough to copy, rewrite or fetch as a unit, and
/// large enough that a terabyte of values takes 4,096 files.
pub const PACK_BYTES_MAX: u64 = 256 * 1024 * 1024;

const MAGIC: [u8; 4] = *b"CVAL";
const VERSION: u32 = 1;
const HEADER_BYTES: usize = 4 + 4 + 32 + 8 + 4;

/// The alignment of frames: one sector, which a device writes atomically.
const FRAME_ALIGN: u64 = 512;

/// The hash in the header of an erased value.
const ERASED_HASH: [u8; 32] = [0; 32];

/// The bytes with which erased values are overwritten.
const ZEROS: [u8; 4_096] = [0; 4_096];

/// The number of packs held open for appending. Each further tenant costs an open and a close.
const OPEN_PACKS_MAX: usize = 64;

/// The number of packs held open for readers.
pub(super) const READ_PACKS_MAX: usize = 64;

/// The length of each pack of each tenant, as stored in the marker.
pub(super) type PackLengths = BTreeMap<String, BTreeMap<u32, u64>>;

/// A value with its SHA3-256, so that it is hashed only once.
#[derive(Clone, Copy, Debug)]
pub struct HashedValue<'a> {
    hash: [u8; 32],
    value: &'a [u8],
}

impl<'a> HashedValue<'a> {
    /// Hashes a value.
    pub fn of(value: &'a [u8]) -> Self {
        let hash = sha3_256(value);
        Self { hash, value }
    }

    /// Returns the value's SHA3-256.
    pub fn hash(&self) -> [u8; 32] {
        self.hash
    }
}

/// The index of the stored values. Apply changes it, and all readers share it.
#[derive(Default)]
pub(super) struct Values {
    tenants: RwLock<BTreeMap<String, Tenant>>,
    /// The values erased since the process started. A fetch that began earlier may still deliver
    /// one.
    erased: RwLock<BTreeSet<(String, [u8; 32])>>,
    /// The values that will be removed unless they turn out to be needed.
    marked: RwLock<BTreeSet<(String, [u8; 32])>>,
    cache: ValueCache,
}

#[derive(Default)]
struct Tenant {
    packs: BTreeMap<u32, u64>,
    /// Whether the newest pack has a damaged header or tail, so that no frame may be appended to
    /// it.
    closed: bool,
    index: BTreeMap<[u8; 32], FrameLocation>,
    /// The locations of other copies: damaged ones, and those written before them.
    copies: BTreeMap<[u8; 32], Vec<FrameLocation>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct FrameLocation {
    pack: u32,
    offset: u64,
    len: u64,
}

impl Values {
    /// Builds the index from the headers of all packs in the marker, up to the marker's lengths.
    ///
    /// A pack is indexed up to its first damaged header, and the damage is returned. The values
    /// after it are missing, and a peer can send them by hash.
    pub(super) fn scan<D: Disk>(
        disk: &D,
        lengths: &PackLengths,
    ) -> Result<(Self, Vec<StoreError>), StoreError> {
        let mut damages = Vec::new();
        let mut tenants = BTreeMap::new();
        for (name, packs) in lengths {
            let mut tenant = Tenant {
                packs: packs.clone(),
                ..Tenant::default()
            };
            for (number, len) in packs {
                let path = names::pack(name, *number);
                let damage = scan_pack(disk, &path, *number, *len, &mut tenant)?;
                tenant.closed = damage.is_some();
                damages.extend(damage);
            }
            tenants.insert(name.clone(), tenant);
        }
        let values = Self {
            tenants: RwLock::new(tenants),
            erased: RwLock::default(),
            marked: RwLock::default(),
            cache: ValueCache::default(),
        };
        Ok((values, damages))
    }

    /// Returns the pack lengths to store in a marker.
    pub(super) fn lengths(&self) -> PackLengths {
        let tenants = read_locked(&self.tenants);
        tenants
            .iter()
            .map(|(name, tenant)| (name.clone(), tenant.packs.clone()))
            .collect()
    }

    /// Returns whether a value is in the index.
    pub(super) fn has(&self, tenant: &str, hash: &[u8; 32]) -> bool {
        self.location(tenant, hash).is_some()
    }

    /// Reads a value from its pack and verifies its hash; `None` if it is not stored.
    ///
    /// A damaged value is removed from the index, so that it can be stored again.
    pub(super) fn read<F: DiskFile>(
        &self,
        open: impl FnOnce(&str) -> io::Result<Arc<F>>,
        tenant: &str,
        hash: &[u8; 32],
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let Some(location) = self.location(tenant, hash) else {
            return Ok(None);
        };
        let file = names::pack(tenant, location.pack);
        let header = u64::try_from(HEADER_BYTES).expect("invariant: a usize is 64 bits");
        let mut value =
            vec![0; usize::try_from(location.len).expect("invariant: it was in memory")];
        let read = open(&file).and_then(|pack| pack.read_at(&mut value, location.offset + header));
        match read {
            Ok(read) if read == value.len() && sha3_256(&value) == *hash => return Ok(Some(value)),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.into()),
            // The value was removed during the read.
            _ if self.location(tenant, hash) != Some(location) => return Ok(None),
            _ => {}
        }
        self.forget(tenant, hash, location);
        Err(StoreError::ValueDamaged {
            tenant: tenant.to_owned(),
            hash: *hash,
            file,
            offset: location.offset,
        })
    }

    /// Like [`Values::read`], but serves recently served values from memory.
    pub(super) fn serve(
        &self,
        tenant: &str,
        hash: &[u8; 32],
        read: impl FnOnce() -> Result<Option<Vec<u8>>, StoreError>,
    ) -> Result<Option<Bytes>, StoreError> {
        if let Some(value) = self.cache.get(tenant, hash) {
            return Ok(Some(value));
        }
        let value = read()?.map(Bytes::from);
        if let Some(value) = &value {
            let is_erased = || self.is_erased(tenant, hash);
            self.cache.insert(tenant, hash, value, is_erased);
        }
        Ok(value)
    }

    fn location(&self, tenant: &str, hash: &[u8; 32]) -> Option<FrameLocation> {
        read_locked(&self.tenants)
            .get(tenant)?
            .index
            .get(hash)
            .copied()
    }

    fn forget(&self, tenant: &str, hash: &[u8; 32], location: FrameLocation) {
        let mut tenants = write_locked(&self.tenants);
        if let Some(tenant) = tenants.get_mut(tenant)
            && tenant.index.get(hash) == Some(&location)
        {
            tenant.index.remove(hash);
            tenant.copies.entry(*hash).or_default().push(location);
        }
    }

    /// Returns the tenant and hash of a marked value, if any is left.
    pub(super) fn first_marked(&self) -> Option<(String, [u8; 32])> {
        read_locked(&self.marked).first().cloned()
    }

    /// Removes and returns every location of a value, and prevents it from being stored again.
    fn take_erased(&self, tenant: &str, hash: &[u8; 32]) -> Vec<FrameLocation> {
        write_locked(&self.erased).insert((tenant.to_owned(), *hash));
        self.take(tenant, hash)
    }

    /// Marks every value for removal.
    pub(super) fn mark_all(&self) {
        let tenants = read_locked(&self.tenants);
        let names = tenants.iter().flat_map(|(name, tenant)| {
            let hashes = tenant.index.keys().filter(|hash| **hash != ERASED_HASH);
            hashes.map(|hash| (name.clone(), *hash))
        });
        *write_locked(&self.marked) = names.collect();
    }

    /// Marks one value; `false` if it is not stored.
    pub(super) fn mark(&self, tenant: &str, hash: &[u8; 32]) -> bool {
        self.has(tenant, hash) && write_locked(&self.marked).insert((tenant.to_owned(), *hash))
    }

    /// Clears the mark of a value that is needed.
    pub(super) fn unmark(&self, tenant: &str, hash: &[u8; 32]) {
        let mut marked = write_locked(&self.marked);
        if !marked.is_empty() {
            marked.remove(&(tenant.to_owned(), *hash));
        }
    }

    /// Removes and returns every location of a value.
    fn take(&self, tenant: &str, hash: &[u8; 32]) -> Vec<FrameLocation> {
        self.cache.forget(tenant, hash);
        let mut tenants = write_locked(&self.tenants);
        let Some(tenant) = tenants.get_mut(tenant) else {
            return Vec::new();
        };
        let copies = tenant.copies.remove(hash).unwrap_or_default();
        copies
            .into_iter()
            .chain(tenant.index.remove(hash))
            .collect()
    }

    fn is_erased(&self, tenant: &str, hash: &[u8; 32]) -> bool {
        read_locked(&self.erased).contains(&(tenant.to_owned(), *hash))
    }

    /// Returns the pack number and offset for a tenant's next frame.
    fn next_location(&self, tenant: &str, pack_bytes_max: u64) -> (u32, u64) {
        let tenants = read_locked(&self.tenants);
        let Some(tenant) = tenants.get(tenant) else {
            return (0, 0);
        };
        match tenant.packs.last_key_value() {
            None => (0, 0),
            Some((number, _)) if tenant.closed => (number + 1, 0),
            Some((number, len)) if *len >= pack_bytes_max => (number + 1, 0),
            Some((number, len)) => (*number, len.next_multiple_of(FRAME_ALIGN)),
        }
    }

    fn added(&self, name: &str, hash: [u8; 32], location: FrameLocation, end: u64) {
        let mut tenants = write_locked(&self.tenants);
        let tenant = tenants.entry(name.to_owned()).or_default();
        tenant.packs.insert(location.pack, end);
        tenant.closed = false;
        tenant.index.insert(hash, location);
    }
}

/// Appends to the pack files, and erases values in them.
pub(super) struct PackWriter<D: Disk> {
    disk: D,
    pack_bytes_max: u64,
    open: BTreeMap<String, (Arc<str>, Arc<D::File>)>,
}

impl<D: Disk> PackWriter<D> {
    pub(super) fn new(disk: D, pack_bytes_max: u64) -> Self {
        Self {
            disk,
            pack_bytes_max,
            open: BTreeMap::new(),
        }
    }

    /// Appends a value; `false` if it is already stored or was erased.
    pub(super) fn put(
        &mut self,
        values: &Values,
        dirty: &Dirty<D>,
        tenant: &str,
        HashedValue { hash, value }: HashedValue<'_>,
    ) -> Result<bool, StoreError> {
        values.unmark(tenant, &hash);
        if values.has(tenant, &hash) || values.is_erased(tenant, &hash) {
            return Ok(false);
        }
        check(tenant)?;
        let (pack, offset) = values.next_location(tenant, self.pack_bytes_max);
        let header = header(&hash, bytes_of(value));
        let (path, file) = self.pack(dirty, tenant, pack)?;
        file.write_all_at(&header, offset)?;
        file.write_all_at(value, offset + bytes_of(&header))?;
        dirty.file(&path, &file);
        let len = bytes_of(value);
        let location = FrameLocation { pack, offset, len };
        values.added(tenant, hash, location, offset + bytes_of(&header) + len);
        Ok(true)
    }

    /// Overwrites a value and its hash with zeros; `false` if it is not stored.
    ///
    /// The frame remains valid, under a hash that is never looked up.
    pub(super) fn erase(
        &mut self,
        values: &Values,
        dirty: &Dirty<D>,
        tenant: &str,
        hash: &[u8; 32],
    ) -> Result<bool, StoreError> {
        let locations = values.take_erased(tenant, hash);
        for location in &locations {
            self.write_zeros(dirty, tenant, *location)?;
        }
        Ok(!locations.is_empty())
    }

    /// Removes a marked value like [`PackWriter::erase`], but allows it to be stored again.
    /// Returns `false` if it is not marked.
    pub(super) fn remove_marked(
        &mut self,
        values: &Values,
        dirty: &Dirty<D>,
        name: &(String, [u8; 32]),
    ) -> Result<bool, StoreError> {
        let Some((tenant, hash)) = write_locked(&values.marked).take(name) else {
            return Ok(false);
        };
        for location in values.take(&tenant, &hash) {
            self.write_zeros(dirty, &tenant, location)?;
        }
        Ok(true)
    }

    fn write_zeros(
        &mut self,
        dirty: &Dirty<D>,
        tenant: &str,
        location: FrameLocation,
    ) -> Result<(), StoreError> {
        let (path, file) = self.pack(dirty, tenant, location.pack)?;
        let header = header(&ERASED_HASH, location.len);
        let mut at = location.offset + bytes_of(&header);
        let end = at + location.len;
        while at < end {
            let len = usize::try_from(end - at).unwrap_or(ZEROS.len());
            let zeros = ZEROS.get(..len.min(ZEROS.len())).unwrap_or(&ZEROS);
            file.write_all_at(zeros, at)?;
            at += bytes_of(zeros);
        }
        file.write_all_at(&header, location.offset)?;
        file.release(end - location.len, location.len);
        dirty.file(&path, &file);
        Ok(())
    }

    fn pack(
        &mut self,
        dirty: &Dirty<D>,
        tenant: &str,
        number: u32,
    ) -> Result<(Arc<str>, Arc<D::File>), StoreError> {
        let path = names::pack(tenant, number);
        if let Some(open) = self.open.get(tenant)
            && *open.0 == *path
        {
            return Ok(open.clone());
        }
        if self.open.len() >= OPEN_PACKS_MAX {
            self.open.clear();
        }
        let dir = names::tenant_dir(tenant);
        self.disk.create_dir_all(&dir)?;
        let file = Arc::new(self.disk.open(&path, OpenMode::Create)?);
        dirty.dir(names::VALUES);
        dirty.dir(&dir);
        let open = (Arc::from(path), file);
        self.open.insert(tenant.to_owned(), open.clone());
        Ok(open)
    }
}

fn check(tenant: &str) -> Result<(), StoreError> {
    if !tenant.is_empty() {
        return Ok(());
    }
    let (tenant, problem) = (tenant.to_owned(), "the tenant name is empty".to_owned());
    Err(StoreError::BadValue { tenant, problem })
}

fn header(hash: &[u8; 32], len: u64) -> Vec<u8> {
    let mut header = Vec::with_capacity(HEADER_BYTES);
    header.extend_from_slice(&MAGIC);
    header.extend_from_slice(&VERSION.to_le_bytes());
    header.extend_from_slice(hash);
    header.extend_from_slice(&len.to_le_bytes());
    let crc = crc32c::crc32c(&header);
    header.extend_from_slice(&crc.to_le_bytes());
    header
}

/// Indexes one pack, and returns the damage that prevented reading it to the end, if any.
fn scan_pack<D: Disk>(
    disk: &D,
    path: &str,
    pack: u32,
    len: u64,
    tenant: &mut Tenant,
) -> Result<Option<StoreError>, StoreError> {
    let Some(stat) = disk.stat(path)? else {
        let expected = format!("`{len}` bytes of frames");
        return Ok(Some(StoreError::damaged(path, 0, expected, "nothing")));
    };
    let file = disk.open(path, OpenMode::Read)?;
    let end = len.min(stat.len);
    let (mut offset, mut after) = (0, 0);
    while offset < end {
        let mut header = [0; HEADER_BYTES];
        let read = file.read_at(&mut header, offset)?;
        let frame = (read == HEADER_BYTES)
            .then(|| parse_header(&header))
            .flatten();
        let Some((hash, len)) = frame else {
            let damage = StoreError::damaged(path, offset, "invalid bytes", "something else");
            return Ok(Some(damage));
        };
        let location = FrameLocation { pack, offset, len };
        let value_start = offset + bytes_of(&header);
        match value_start.checked_add(len).filter(|after| *after <= end) {
            Some(ends) => after = ends,
            None => break,
        }
        offset = after.next_multiple_of(FRAME_ALIGN);
        if let Some(earlier) = tenant.index.insert(hash, location) {
            tenant.copies.entry(hash).or_default().push(earlier);
        }
    }
    let short = (after < len).then(|| {
        let expected = format!("frames up to byte `{len}`");
        StoreError::damaged(path, offset, expected, format!("`{}` bytes", stat.len))
    });
    Ok(short)
}

fn parse_header(header: &[u8; HEADER_BYTES]) -> Option<([u8; 32], u64)> {
    let (body, crc) = header.split_last_chunk::<4>()?;
    if crc32c::crc32c(body) != u32::from_le_bytes(*crc) {
        return None;
    }
    let (magic, body) = body.split_first_chunk::<4>()?;
    let (version, body) = body.split_first_chunk::<4>()?;
    let (hash, body) = body.split_first_chunk::<32>()?;
    let len = u64::from_le_bytes(body.try_into().ok()?);
    (*magic == MAGIC && u32::from_le_bytes(*version) == VERSION).then_some((*hash, len))
}
