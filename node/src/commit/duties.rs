//! The operations that neither a quota nor a nearly full disk refuses.

use candor_ledger::digest::sha3_256;
use candor_ledger::entry::tenant;
use candor_ledger::internal::expiry;
use candor_ledger::rules::{HOLD_KIND, Operation, erasure_request, roles, settings};

/// The kinds that the console records before a retention run erases anything.
const RETENTION_KINDS: [&str; 2] = ["console_task", "removal"];

/// A full tenant must still be able to meet its legal duties: to read, hold, revoke and erase, and
/// to replace a key. A lookup counts, because its entry is permanent, except for the one by which
/// the SDK waits for the ledger before an erasure.
pub(crate) fn adds_data(operation: &Operation) -> bool {
    match operation {
        Operation::AddRecord(add) => {
            let is_duty = [HOLD_KIND, tenant::KIND, roles::KIND, settings::KIND]
                .contains(&add.kind.as_str())
                || RETENTION_KINDS.contains(&add.kind.as_str())
                || expiry::is_kind(&add.kind)
                || erasure_request::is_request(&add.subject, &add.kind);
            !is_duty
        }
        Operation::Get(get) => get.fingerprint.0 != sha3_256(candor_proto::internal::READ_BARRIER),
        Operation::Set(_) => true,
        _ => false,
    }
}
