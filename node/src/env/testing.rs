//! Disk helpers shared by the tests of all modules.
#![allow(clippy::unwrap_used, reason = "test")]

use std::collections::BTreeMap;

use super::Disk;

/// Returns the path and contents of every file below a directory.
pub(crate) fn dump<D: Disk>(disk: &D, dir: &str) -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in disk.list(dir).unwrap() {
        let path = format!("{dir}/{}", entry.name);
        if entry.is_dir {
            files.extend(dump(disk, &path));
        } else {
            let bytes = disk.read(&path).unwrap().unwrap();
            files.insert(path, bytes);
        }
    }
    files
}
