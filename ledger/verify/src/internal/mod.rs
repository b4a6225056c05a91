//! What only Candor's own crates need. Unstable.

mod extensions;

use core::cmp::Ordering;

use candor_macros::forward_to;

pub use self::extensions::*;
pub use crate::audit::anchoring::report::Observations;
pub use crate::audit::anchoring::silence::Silences;
pub use crate::audit::contents::{cipher, output, packing, piece};
pub use crate::audit::evidence::disclosed::{export_request_id, is_export};
pub use crate::audit::evidence::end::{END_SEQ, END_SIZE, is_end, parts_digest};
pub use crate::audit::index::expiries::ProvedExpiries;
pub use crate::audit::index::verdict::{not_recomputed, recomputers};
pub use crate::audit::verify::contents::UNBOUND_CAVEAT;
pub use crate::audit::verify::members::ROTATED;
pub use crate::entry::fields::text_problem;
pub use crate::entry::log::{members_problem, origin_problem};
pub use crate::entry::lookups::without_repeated_lookups;
pub use crate::entry::record::{contents_problem, record_problem};
pub use crate::entry::subject::escape;
pub use crate::entry::write::{media_type_problem, number_problem};
pub use crate::format::canonical::view::{ObjectView, ValueView};
use crate::trust::checkpoint::{Checkpoint, CosignerPublic, NoteError, VerifiedNote};
use crate::trust::keyset::KeySet;
pub use crate::trust::keyset::check_origin;
use crate::trust::note::Note;
pub use crate::trust::note::cosignature::cosigned_message;

pub const NOT_AUDITED: &str = crate::audit::verify::NOT_AUDITED;
pub const TEXT_LEN_USUAL: usize = crate::format::canonical::TEXT_LEN_USUAL;

#[forward_to(crate::audit::verify)]
pub fn quoted(text: &str) -> String;

#[forward_to(crate::format::canonical)]
pub fn utf16_order(left: &str, right: &str) -> Ordering;

#[forward_to(crate::format::fingerprint)]
pub fn name_problem(name: &str) -> Option<String>;

#[forward_to(crate::format::text)]
pub fn without_bom(bytes: &[u8]) -> &[u8];

#[forward_to(crate::format::text)]
pub fn base64(bytes: &[u8]) -> String;

#[forward_to(crate::format::text)]
pub fn parse_base64(text: &str) -> Option<Vec<u8>>;

#[forward_to(crate::format::text)]
pub fn parse_hex<const N: usize>(text: impl AsRef<[u8]>) -> Option<[u8; N]>;

#[forward_to(crate::trust::checkpoint)]
pub fn check_cosigners(
    note: &Note,
    checkpoint: Checkpoint,
    keys: &KeySet,
    cosigners: &[CosignerPublic],
) -> Result<VerifiedNote, NoteError>;

pub mod algorithms {
    pub use crate::audit::verify::algorithms::*;
}

pub mod caveat {
    pub use crate::audit::verify::caveat::*;
}

pub mod clock {
    pub use crate::audit::verify::clock::*;
}

pub mod entries {
    pub use crate::audit::verify::entries::*;
}

pub mod known_trees {
    pub use crate::audit::verify::known_trees::*;
}

pub mod lifecycle {
    pub use crate::audit::verify::lifecycle::*;
}

pub mod notes {
    pub use crate::audit::verify::notes::*;
}

pub mod stubs {
    pub use crate::entry::expiry::*;
}
