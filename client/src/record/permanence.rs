//! Warns of fields that are permanent now, and that an earlier release kept erasable.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::sync::Mutex;

use candor_records::privacy::PrivacyPolicy;
use candor_runtime::locked;

use crate::request::record::NewRecord;

/// The warnings that this process has logged. Each names a field of a schema, so they are few.
static LOGGED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Logs each warning about a record, unless this process has logged it before.
pub(super) fn warn_once(policy: &PrivacyPolicy, record: &NewRecord) {
    if policy.is_quiet() {
        return;
    }

    for warning in policy.warnings(&record.kind, &record.record) {
        if !locked(&LOGGED).insert(warning.clone()) {
            continue;
        }

        // The ledger never forgets the field, so a program without logging must be told too.
        if tracing::enabled!(tracing::Level::WARN) {
            tracing::warn!("{warning}");
        } else {
            let _ = writeln!(io::stderr(), "warning: {warning}");
        }
    }
}
