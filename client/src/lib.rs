//! The Candor SDK: caches results, and verifies what the servers say instead of believing it.
//!
//! ```no_run
//! # async fn example() -> Result<(), candor_client::Error> {
//! use std::time::Duration;
//! use candor_client::{Client, FieldsWithParameters, HARDWARE_UNDISCLOSED};
//!
//! let client = Client::from_config("client.toml".as_ref())?;
//! // What you send to the model. Everything in it counts: other `max_tokens`, another result.
//! let request = r#"{"model": "gpt-4o-mini", "max_tokens": 20, "temperature": 0,
//!     "messages": [{"role": "user", "content": "Capital of France?"}]}"#;
//! let fields = FieldsWithParameters::of_request(request, "2024-07-18", HARDWARE_UNDISCLOSED)?;
//! let output: String = match client.get_verified(&fields).await? {
//!     Some(verified) => verified,
//!     None => {
//!         let output = "Paris".to_owned(); // the model's answer
//!         client.set_attested(&fields, &output, Duration::from_secs(3600)).await?;
//!         output
//!     }
//! };
//! # Ok(())
//! # }
//! ```
//!
//! # What a returned value rests on
//!
//! Three things that no server can change: the question that was asked, the trust policy (public keys
//! from someone you trust), and the checkpoint remembered from earlier answers. Every value is hashed.
//! Its entry is proved to lie under a checkpoint with three signatures and the policy's quorum. That
//! checkpoint is proved to extend the remembered one and is not older than `max_age`. The entry is
//! compared with the question: tenant, fingerprint recomputed from its fields, version, output hash,
//! deadline. A value that fails any check is never returned.
//!
//! Errors say who is to blame. An endpoint that knows less than the client, or does not prove its
//! answer, is left for another ([`Error::Stale`], [`Error::Unproven`] when none is left). Only validly
//! signed statements that contradict each other are [`Error::Misbehaviour`]: they go into a file that
//! anyone can check, and the log is not believed any more.
//!
//! # What it does not prove
//!
//! That the output was right, or that the caller told the truth about its model. That a result was
//! still ACTIVE when it was read is the answering node's statement until the read's own entry is
//! sealed; [`GetOptions::wait_for`] waits for that.
//!
//! # Privacy
//!
//! A digest of a prompt hides nothing from someone who can guess the prompt. With a [`TenantKey`]
//! ([`ClientBuilder::tenant_key`]) nodes and ledger see pseudonyms and ciphertext only, and nothing
//! else changes for the caller.
//!
//! # Retries
//!
//! All tries of a request carry one request id. So a request that changes something takes effect once,
//! even when leaders and connections fail. When its outcome is not known at the deadline, the caller
//! gets [`Error::OutcomeUnknown`] with the id, and asks [`Client::receipt_of`].
//!
//! # The way of a request through the modules
//!
//! `cache`, `record`, `audit`, `past` and `range` have the calls of a [`Client`]. `question` holds what is asked,
//! `nodes` sends it and tries again, `verify` and `proof` check the reply, `answer` is what the caller
//! gets. A module uses only those that come later in this list, and `error`, `config` and
//! `surroundings`: `client`, `nodes`, `verify`, `answer`, `proof`, `question`.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod atomic_file;
mod audit;
mod cache;
mod client;
mod config;
mod dial;
mod environment;
mod error;
pub mod operator;
mod point_in_time;
mod proof;
mod range;
mod record;
mod request;
mod response;
mod source;
mod transport;
mod verify;

pub use audit::AttestSigner;
pub use client::{ATTEMPT_TIMEOUT, Client, ClientBuilder, MAX_AGE, TIMEOUT};
pub use config::{
    CONFIG_VARIABLE, Config, ConfigError, Connection, DEV_CONFIG, TOKEN_VARIABLE, find_config,
};
pub use environment::{Surroundings, tls_from_environment};
pub use error::{Error, Fault};
pub use operator::Operator;
pub use proof::checkpoint::{AsOf, VerifiedCheckpoint};
pub use proof::misbehaviour::{ContradictingEntry, Misbehaviour};
pub use proof::unproven::Unproven;
pub use range::{Located, RangeItem, RangeReader};
pub use record::deduplicate::Repeats;
pub use record::{Found, NextPage};
pub use request::fields::{
    Fields, FieldsWithParameters, FingerprintFields, ResultOnlyFields, SemanticFields,
};
pub use request::finish_reason::{finish_reason, is_cut_short};
pub use request::inference::{HARDWARE_UNDISCLOSED, prompt_hash};
pub use request::item::SetItem;
pub use request::options::{ChangeOptions, GetOptions, Moment, SetOptions, WaitFor};
pub use request::parameters::{ParameterValue, Parameters};
pub use request::privacy::{OpenError, TenantKey, TenantKeyError};
pub use request::record::{NewContent, NewRecord, Search};
pub use response::output::{About, FromOutput, Lookup, Missed, Verified};
#[cfg(feature = "page")]
pub use response::page::PageError;
pub use response::point_in_time::{PastLookup, PastOutcome, PastTrail, PastValue};
/// Old names.
pub use response::point_in_time::{
    PastLookup as Historical, PastOutcome as Then, PastValue as HistoricalValue,
};
pub use response::recorded::{Attested, RecordContent, Recorded, Revoked, Sealed};
pub use response::report::{ComplianceReport, Counts};
pub use response::story::{Chapter, Step, Story};
pub use response::trail::{AuditTrail, TrailEntry};
pub use source::Source;
pub use transport::penalty::Blamed;

/// Where certificates and keys for `https` endpoints lie.
pub use candor_proto::tls::{OwnFiles, TlsError, TlsFiles};
