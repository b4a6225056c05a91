//! Logs the warnings about fields that are not stored as their writer may expect.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::sync::Mutex;

use candor_ledger::digest::TaggedDigest;
use candor_ledger::internal::TaggedDigestExt as _;
use candor_records::record::privacy::PrivacyPolicy;
use candor_records::record::schema::field;
use candor_records::record::warnings::Warning;
use candor_runtime::locked;

use crate::request::parsed::ParsedRecord;
use crate::request::record::NewRecord;

/// A gateway's callers can spell a field's name in any number of ways.
const LOGGED_MAX: usize = 1_000;

/// The warnings that this process has logged.
static LOGGED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Logs each warning about a record, unless this process has logged it before.
pub(super) fn warn_once(policy: &PrivacyPolicy, parsed: &ParsedRecord) {
    log_warnings(policy, &parsed.record, || parsed.warnings.clone());
}

/// Like [`warn_once`], for a record from the public API.
pub(super) fn warn_once_of_public(policy: &PrivacyPolicy, record: &NewRecord) {
    log_warnings(policy, record, || {
        ParsedRecord::from_public(record, policy).warnings
    });
}

fn log_warnings(policy: &PrivacyPolicy, record: &NewRecord, all: impl FnOnce() -> Vec<Warning>) {
    if policy.is_quiet() {
        return;
    }

    // An import has notes of its own, which know the columns that the user left out.
    let fields = &record.record;
    let is_imported = field::CAPTURE.raw().read(fields).is_none()
        && field::SOURCE_ID
            .read(fields)
            .and_then(TaggedDigest::parse_tagged)
            .is_some();
    let warnings = if is_imported {
        policy.warnings(&record.kind, fields)
    } else {
        all()
    };

    for Warning { text: warning, .. } in warnings {
        if !is_new(&warning) {
            continue;
        }

        // The ledger cannot be corrected, so a program without logging must be told too.
        if tracing::enabled!(tracing::Level::WARN) {
            tracing::warn!("{warning}");
        } else {
            let _ = writeln!(io::stderr(), "warning: {warning}");
        }
    }
}

fn is_new(warning: &str) -> bool {
    let mut logged = locked(&LOGGED);
    if logged.len() >= LOGGED_MAX {
        logged.clear();
    }
    logged.insert(warning.to_owned())
}
