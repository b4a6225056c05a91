//! The rules of a Candor ledger, its full audit, and signing.
//!
//! ```
//! use candor_ledger::policy::Policy;
//! use candor_ledger::replay::Replay;
//! use candor_ledger::verify::Outcome;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! // A ledger that has just been created. In a longer one, a checkpoint follows each seal.
//! let policy = Policy::parse(include_str!("../sample/policy"))?;
//! let mut replay = Replay::new(&policy);
//! for line in include_str!("../sample/entries.jsonl").lines() {
//!     assert!(replay.push_entry(line.as_bytes(), &mut |_, _, _| {}));
//! }
//! replay.push_checkpoint("checkpoint", include_bytes!("../sample/checkpoint"));
//!
//! assert_eq!(replay.finish().outcome, Outcome::Proved);
//! # Ok(())
//! # }
//! ```
//!
//! Receipts, evidence files and exports are verified by the trusted core, `candor-verify`. This crate
//! re-exports its modules and adds what nodes and a full audit need:
//!
//! | module | contents |
//! | --- | --- |
//! | [`rules`] | which entry may follow which: `decide` builds entries, `evolve` checks them |
//! | [`replay`] | the audit of a whole ledger, which runs `evolve` on every entry |
//! | [`index`] | building and checking the index that proves completeness and absence |
//! | `expiry` | which entries may be replaced by stubs, and the accounting for those |
//! | `fast` | parsers for the most frequent entries; [`replay::Mode::Plain`] turns them off |
//! | [`tile`], [`codec`] | C2SP tiles, and the binary encoding of a node's state |
//! | `signing` | secret keys, only with feature `sign`; no check needs them |
//!
//! Like the core, it has no clock, files, network, randomness or logging. `FORMAT.md` specifies every
//! byte that is hashed or signed; a second verifier can be written from it.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod batch_read;
pub mod codec;
mod expiry;
mod fast;
pub mod index;
#[doc(hidden)]
pub mod internal;
mod issued;
mod mentions;
mod owned;
mod recovery;
pub mod replay;
mod revocation;
pub mod rules;
mod search_names;
#[cfg(feature = "sign")]
pub mod signing;
pub mod tile;

#[doc(inline)]
pub use candor_verify::{
    anchoring, canonical, checkpoint, contents, decimal, digest, entry, escape, evidence, export,
    fingerprint, head, ids, note, policy, proof, receipt, succession, text, time, tree, verify,
    witnessed_proof,
};

/// Public keys and signatures; with feature `sign`, also the secret keys of [`signing`].
pub mod signature {
    pub use candor_verify::signature::*;

    #[cfg(feature = "sign")]
    pub use crate::signing::{
        AttestKey, CosignerKey, HeadKey, KeyFileError, SignError, SigningKeys, WitnessKey,
    };
}
