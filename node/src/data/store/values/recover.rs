//! Brings the values' files back to a marker, and loads their index.

use std::collections::{BTreeMap, BTreeSet};

use super::super::truncate::{list, remove, truncate_dir};
use super::super::{StoreError, names};
use super::Values;
use super::index::covering_runs;
use super::key_table::ObjectId;
use super::packs::{COPIED, PackLengths, end_position};
use super::run::Run;
use crate::env::Disk;

impl<D: Disk> Values<D> {
    /// Removes what the marker does not cover, and indexes the frames that no run covers.
    ///
    /// Returns the damage to packs. The values that it hides are missing until a peer sends them.
    pub(in crate::data::store) fn recover(
        &self,
        disk: &D,
        tenants: &PackLengths,
        unused: &PackLengths,
    ) -> Result<Vec<StoreError>, StoreError> {
        let dirs: BTreeSet<String> = tenants.keys().map(|name| names::tenant_dir(name)).collect();
        for entry in disk.list(names::VALUES)? {
            let path = format!("{}/{}", names::VALUES, entry.name);
            if !dirs.contains(&path) {
                remove(disk, &path, entry.is_dir)?;
            }
        }

        let mut damages = Vec::new();
        for (tenant, lengths) in tenants {
            let unused = unused.get(tenant).cloned().unwrap_or_default();
            damages.extend(self.recover_tenant(disk, tenant, lengths.clone(), unused)?);
        }
        Ok(damages)
    }

    /// Indexes the local packs up to these lengths without changing a file. Use it only with
    /// [`Values::read_without_repair`].
    pub(in crate::data::store) fn open_read_only(
        disk: &D,
        tenants: &PackLengths,
    ) -> Result<Self, StoreError> {
        // Without a limit on the pending slots, no run is written.
        let values = Self::new(disk, u64::MAX);
        for (tenant, lengths) in tenants {
            let mut runs = Vec::new();
            for file in list(disk, &names::tenant_dir(tenant))? {
                runs.extend(Run::from_file_name(tenant, &file.name));
            }

            let end = end_position(lengths);
            let packs = &values.packs;
            packs.change(tenant, |stored| stored.lengths.clone_from(lengths));
            values
                .index
                .load(packs, tenant, covering_runs(&runs, end), end)?;
        }
        Ok(values)
    }

    fn recover_tenant(
        &self,
        disk: &D,
        tenant: &str,
        mut lengths: BTreeMap<u32, u64>,
        mut unused: BTreeMap<u32, u64>,
    ) -> Result<Vec<StoreError>, StoreError> {
        let dir = names::tenant_dir(tenant);
        let end = end_position(&lengths);
        let archived = recover_key_tables(disk, tenant)?;

        // The index of archived packs is written here, even if the directory was lost.
        disk.create_dir_all(&dir)?;
        let mut runs = Vec::new();
        let mut file_lengths = BTreeMap::new();
        for file in disk.list(&dir)? {
            if let Some(run) = Run::from_file_name(tenant, &file.name) {
                runs.push(run);
            }
            file_lengths.insert(format!("{dir}/{}", file.name), file.len);
        }

        unused.retain(|number, _| !archived.contains_key(number));
        let is_deleted = |number: &u32, bytes: &mut u64| {
            *bytes == COPIED && !file_lengths.contains_key(&names::pack(tenant, *number))
        };
        for (number, _) in unused.extract_if(.., is_deleted) {
            // The previous process may have died before the deletion was durable.
            disk.sync_dir(&dir)?;
            lengths.remove(&number);
        }

        let runs = covering_runs(&runs, end);
        let mut keep: BTreeMap<_, _> = runs.iter().map(|run| (run.path.clone(), None)).collect();
        let mut damages = Vec::new();
        let mut is_torn = false;
        for (number, len) in &lengths {
            if archived.contains_key(number) {
                continue;
            }

            let path = names::pack(tenant, *number);
            let actual = file_lengths.get(&path).copied().unwrap_or(0);
            // Only the newest pack is appended to, so the last iteration decides.
            is_torn = actual < *len;
            if is_torn {
                let expected = format!("`{len}` bytes");
                let found = format!("`{actual}` bytes");
                damages.push(StoreError::damaged(&path, actual, expected, found));
            }
            keep.insert(path, Some(*len));
        }

        truncate_dir(disk, &dir, &keep)?;
        self.packs.change(tenant, |packs| {
            packs.lengths = lengths;
            packs.unused = unused;
            packs.archived = archived;
            packs.is_torn = is_torn;
        });
        damages.extend(self.index.load(&self.packs, tenant, runs, end)?);
        Ok(damages)
    }
}

/// Lists a tenant's key tables. Deletes an unfinished one, whose keys no erasure would reach.
fn recover_key_tables<D: Disk>(
    disk: &D,
    tenant: &str,
) -> Result<BTreeMap<u32, ObjectId>, StoreError> {
    let dir = names::keys_dir(tenant);
    let mut tables = BTreeMap::new();
    let files = list(disk, &dir)?;
    for file in &files {
        if file.name.rsplit('.').next() == Some("tmp") {
            disk.remove_file(&format!("{dir}/{}", file.name))?;
        }
        if let Some((pack, id)) = ObjectId::parse_table_name(&file.name) {
            tables.insert(pack, id);
        }
    }

    if !files.is_empty() {
        // The previous process may have died before a table was durable, and its pack goes next.
        disk.sync_dir(&dir)?;
    }
    Ok(tables)
}
