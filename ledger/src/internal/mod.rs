//! What only Candor's own crates need. Unstable.

mod extensions;

pub use candor_verify::internal::*;

pub use self::extensions::*;
pub use crate::index::expiries::is_log_file;
pub use crate::revocation::REFRESH_REASON;
pub use crate::rules::decide::decide_with;
pub use crate::rules::evolve::{evolve_stub, evolve_with};
pub use crate::rules::overlay::Overlay;

pub const HASHED_DECISION: &str = crate::rules::erasure_request::HASHED_DECISION;

pub mod batch_read {
    pub use crate::batch_read::*;
}

pub mod expiry {
    pub use crate::expiry::*;
}

pub mod issued {
    pub use crate::issued::*;
}

pub mod owned {
    pub use crate::owned::*;
}

pub mod recovery {
    pub use crate::recovery::*;
}

pub mod mentions {
    pub use crate::mentions::*;
}

pub mod revocation {
    pub use crate::revocation::*;
}

pub mod search_names {
    pub use crate::search_names::*;
}
