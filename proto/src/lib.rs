//! Candor's wire types and transport, for client-to-node and node-to-node calls.
//!
//! ```
//! use candor_proto::{ErrorCode, cache_v1};
//!
//! // The request that `cache_v1`'s generated client sends to look a result up.
//! let request = cache_v1::GetRequest {
//!     item: Some(cache_v1::GetItem {
//!         request_id: "01928c5e-7a40-7c3e-9d2b-5f1e8a6b4c70".to_owned(),
//!         fingerprint: format!("sha3-256:{}", "ab".repeat(32)),
//!         ..Default::default()
//!     }),
//!     ..Default::default()
//! };
//! assert_eq!(request.known_size, 0);
//!
//! // A failed call names one of these codes, which says whether to try again.
//! let code = ErrorCode::parse("LEGAL_HOLD");
//! assert_eq!(code.map(ErrorCode::is_retriable), Some(false));
//! ```
//!
//! The messages and services are defined and documented in the `.proto` files under `proto/candor`.
//! `cargo codegen` generates `src/generated` from them, and the result is checked in. [`ErrorCode`]
//! completes the contract: it lists the stable reasons in error statuses.
//!
//! This crate has no business logic. Domain types are in `candor-ledger`, and the crates that
//! convert to them do the validation. Protobuf bytes are never hashed or signed.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod alarm;
#[cfg(feature = "tls")]
pub mod coalesce;
mod code;
#[allow(
    clippy::all,
    clippy::pedantic,
    clippy::allow_attributes_without_reason,
    clippy::as_conversions,
    elided_lifetimes_in_paths,
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    reason = "generated"
)]
mod generated;
pub mod header;
#[doc(hidden)]
pub mod internal;
#[cfg(feature = "tls")]
pub mod tls;
pub mod unary;

pub use alarm::AlarmCode;
pub use code::{Effect, ErrorCode, error_domain, error_metadata};
/// `candor.access.v1`: tenants, tokens and quotas.
pub use generated::candor::access::v1 as access_v1;
/// `candor.audit.v1`: entries, lifecycles, checkpoints, proofs.
pub use generated::candor::audit::v1 as audit_v1;
/// `candor.cache.v1`: getting, setting and invalidating cached results.
pub use generated::candor::cache::v1 as cache_v1;
/// `candor.cluster.v1`: cluster administration.
pub use generated::candor::cluster::v1 as cluster_v1;
/// `candor.raft.v1`: the internal protocol between nodes.
pub use generated::candor::raft::v1 as raft_v1;
/// `candor.record.v1`: records of decisions.
pub use generated::candor::record::v1 as record_v1;

/// Encoded `google.protobuf.FileDescriptorSet` of all packages and their imports, for reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("generated/descriptor.bin");

/// Converts microseconds since the Unix epoch to a protobuf timestamp.
///
/// Accepts any `u64`, although protobuf only defines timestamps up to the year 9999.
pub fn timestamp(unix_us: u64) -> prost_types::Timestamp {
    let nanos = u32::try_from(unix_us % 1_000_000 * 1_000).expect("invariant: below 10^9");
    prost_types::Timestamp {
        seconds: i64::try_from(unix_us / 1_000_000).expect("invariant: u64::MAX / 10^6 fits"),
        nanos: i32::try_from(nanos).expect("invariant: below 10^9"),
    }
}

/// Converts a protobuf timestamp to microseconds since the Unix epoch, truncating.
///
/// Returns `None` before 1970, beyond the range of `u64`, and for nanoseconds outside 0..10^9.
pub fn unix_us(timestamp: &prost_types::Timestamp) -> Option<u64> {
    let seconds = u64::try_from(timestamp.seconds).ok()?;
    let nanos = u64::try_from(timestamp.nanos)
        .ok()
        .filter(|nanos| *nanos < 1_000_000_000)?;
    seconds.checked_mul(1_000_000)?.checked_add(nanos / 1_000)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use prost::Message;

    use super::*;

    #[test]
    fn the_descriptor_set_describes_every_service() {
        let set = prost_types::FileDescriptorSet::decode(FILE_DESCRIPTOR_SET).unwrap();
        let services: Vec<_> = set
            .file
            .iter()
            .flat_map(|file| {
                file.service
                    .iter()
                    .map(|s| format!("{}.{}", file.package(), s.name()))
            })
            .collect();
        assert_eq!(
            services,
            [
                "candor.access.v1.AccessService",
                "candor.access.v1.TokenService",
                "candor.audit.v1.AuditService",
                "candor.audit.v1.BackupService",
                "candor.cache.v1.CacheService",
                "candor.cache.v1.ResultService",
                "candor.cluster.v1.ClusterService",
                "candor.cluster.v1.KeyService",
                "candor.raft.v1.PeerService",
                "candor.record.v1.RecordService",
                "candor.record.v1.SearchService",
                "candor.record.v1.ErasureService",
                "candor.record.v1.ReadService",
                "candor.record.v1.TenantService",
                "candor.record.v1.GatewayService",
                "candor.record.v1.IssueService",
            ]
        );
    }

    #[test]
    fn timestamps_keep_microseconds_and_reject_values_out_of_range() {
        for us in [0, 1, 999_999, 1_000_000, 1_747_216_801_000_001, u64::MAX] {
            assert_eq!(unix_us(&timestamp(us)), Some(us), "{us}");
        }
        let convert = |seconds, nanos| unix_us(&prost_types::Timestamp { seconds, nanos });
        assert_eq!(convert(-1, 0), None);
        assert_eq!(convert(0, -1), None);
        assert_eq!(convert(0, 1_000_000_000), None);
        assert_eq!(convert(i64::MAX, 0), None);
    }
}
