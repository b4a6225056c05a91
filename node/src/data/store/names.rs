//! Names of the files under `ledger/` and `values/`.

use candor_ledger::digest::sha3_256;
use candor_ledger::tree::NodeHash;

pub(super) const ENTRIES: &str = "ledger/entries";
pub(super) const ARCHIVED: &str = "ledger/archived";
pub(super) const INDEX_EXTENSION: &str = ".index";
/// An empty file in [`ARCHIVED`] that is no index; see `LedgerFiles::warn_earlier_auditors`.
pub(super) const AUDITOR_NOTICE: &str = "000000000000-.index";
pub(super) const TREE: &str = "ledger/tree";
pub(super) const CHECKPOINTS: &str = "ledger/checkpoints";
pub(super) const VALUES: &str = "values";
pub(super) const VALUE_KEYS: &str = "values-keys";
pub(super) const EXPIRED: &str = "expired";
/// The directory in which a repair saves the replaced bytes for later investigation.
pub(super) const QUARANTINE: &str = "quarantine";
pub(super) const COMPACT: &str = "compact";

/// The longest escaped tenant name that is used as a directory name. File systems allow 255 bytes.
const ESCAPED_BYTES_MAX: usize = 200;

/// Returns the path of the entry file that starts at entry `first`.
pub(super) fn lines(first: u64) -> String {
    format!("{ENTRIES}/{first:012}.jsonl")
}

/// Returns the path of that file's line offsets.
pub(super) fn offsets(first: u64) -> String {
    format!("{ENTRIES}/{first:012}.offsets")
}

/// Returns the path of the compressed file that replaces both.
pub(super) fn compressed(first: u64) -> String {
    format!("{}.gz", lines(first))
}

/// Returns the temporary path of the copy with stubs that replaces a plain or compressed file.
pub(super) fn replacement(first: u64) -> String {
    format!("{}.tmp", lines(first))
}

/// Returns the start of the names under which a file's replaced bytes are saved.
pub(super) fn quarantined(path: &str) -> String {
    path.replace('/', ".")
}

/// Returns the common name of an archived file's object and index. `root` is that of the tree at the
/// end of the file.
pub(super) fn stem(first: u64, root: &NodeHash) -> String {
    format!("{first:012}-{}", hex::encode(root.0.split_at(8).0))
}

/// Returns the name of an archived file's object.
pub(super) fn object(stem: &str) -> String {
    format!("{stem}.jsonl.gz")
}

/// Returns the path of an archived file's index.
pub(super) fn index(stem: &str) -> String {
    format!("{ARCHIVED}/{stem}{INDEX_EXTENSION}")
}

/// Returns the path of the tree file of one level that starts at node `first`.
pub(super) fn nodes(level: u8, first: u64) -> String {
    format!("{TREE}/{level:02}-{first:012}")
}

/// Returns the path of a checkpoint's signed note.
pub(super) fn checkpoint(size: u64) -> String {
    format!("{CHECKPOINTS}/{size:016}")
}

/// Returns the path of one of a tenant's pack files.
pub(super) fn pack(tenant: &str, number: u32) -> String {
    format!("{}/{number:08}.pack", tenant_dir(tenant))
}

/// Returns the directory of a tenant's pack files.
pub(super) fn tenant_dir(tenant: &str) -> String {
    format!("{VALUES}/{}", tenant_name(tenant))
}

/// Returns the directory of a tenant's key tables.
pub(super) fn keys_dir(tenant: &str) -> String {
    format!("{VALUE_KEYS}/{}", tenant_name(tenant))
}

/// Returns a tenant's directory name, which is unique even on a case-insensitive file system.
///
/// Bytes outside `[a-z0-9_-]` become `%` and two lower-case hex digits. A name that would be too
/// long becomes `~` and the SHA3-256 of the tenant; escaping itself never produces a `~`.
pub(super) fn tenant_name(tenant: &str) -> String {
    let mut escaped = String::with_capacity(tenant.len());
    for byte in tenant.bytes() {
        match byte {
            b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-' => escaped.push(char::from(byte)),
            other => {
                escaped.push('%');
                escaped.push_str(&hex::encode([other]));
            }
        }
    }

    if escaped.len() > ESCAPED_BYTES_MAX {
        return format!("~{}", hex::encode(sha3_256(tenant.as_bytes())));
    }
    escaped
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn tenant_directories_are_unique_and_cannot_escape() {
        let printable: Vec<String> = (0x21_u8..0x7f).map(|b| char::from(b).to_string()).collect();
        let mut tenants = printable.clone();
        for a in &printable {
            tenants.extend(printable.iter().map(|b| format!("{a}{b}")));
        }

        tenants.extend(["%2e%2e", "acme", "Acme", "ac/me"].map(str::to_owned));
        tenants.extend([150, 199, 200, 201].map(|n| "x".repeat(n)));
        tenants.extend([66, 67, 128].map(|n| "X".repeat(n)));
        let names: BTreeSet<String> = tenants.iter().map(|t| tenant_name(t)).collect();
        assert_eq!(names.len(), tenants.iter().collect::<BTreeSet<_>>().len());
        for name in &names {
            let folded = name.to_lowercase();
            assert_eq!(
                *name, folded,
                "the name could collide on a case-insensitive file system"
            );
            assert!(!name.contains(['/', '.', '\\']) && name.len() <= ESCAPED_BYTES_MAX);
        }
        assert_eq!(pack("a.b", 3), "values/a%2eb/00000003.pack");
    }
}
