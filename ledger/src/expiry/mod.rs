//! Expiry: whole cases and cached results end, and only their hashes remain. `FORMAT.md` has the
//! rules.
//!
//! | type | job |
//! | --- | --- |
//! | [`RetentionPolicy`], [`Binding`] | which revisions of the settings bind, and what they allow |
//! | [`Facts`], [`Expiring`] | what the entries of one subject, and of one expiry, amount to |
//! | [`Declared`] | a declaration with its lists, and the checks of it and of its removal |
//! | [`Accounting`] | follows a ledger, and requires an expiry for every stub |
//! | [`ExpiredSet`] | the expired positions, for copies that still have some of the lines |

mod accounting;
mod declared;
mod expiring;
mod facts;
mod policy;
mod set;
mod terms;

use std::collections::BTreeMap;

pub use accounting::{Accounting, Expiry, Step};
pub use candor_verify::internal::stubs::*;
pub use declared::Declared;
pub use expiring::Expiring;
pub use facts::{Facts, RETENTION_REASON, is_permanent};
pub use policy::{Binding, RetentionPolicy, Revision};
pub use set::ExpiredSet;
pub use terms::{DAYS_MAX, DELAY_DAYS, GRACE_DAYS_DEFAULT, encode_name};

use crate::rules::AddRecord;
pub use crate::rules::expiry::{Context, Forgotten, Obstacle};

/// Returns the arguments of the request that adds a record.
pub fn to_request(record: &ExpiryRecord) -> AddRecord {
    AddRecord {
        subject: record.subject(),
        kind: record.kind().to_owned(),
        schema: record.schema(),
        record: record.to_object(),
        content: BTreeMap::new(),
    }
}
