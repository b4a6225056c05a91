//! What only Candor's own crates need. Unstable.

pub mod backup_state;

/// Request header of `ListLifecycle`: the caller needs no checkpoint for the newest entries, so none
/// is signed for it.
pub const UNSEALED: &str = "candor-unsealed";

/// Response header of a ledger's directory, with any value: its backup lacks an erasure, a legal hold
/// or a revocation, although the node has waited for it.
pub const BACKUP_BEHIND: &str = "candor-backup-behind";

/// Response header of a peer's `Clock`: the index of the last log entry that it has applied.
pub const APPLIED_INDEX: &str = "candor-applied-index";

/// Response header of `GetCaller`, in UTF-8: why nothing may be destroyed on a schedule now.
pub const CLOCK_DOUBT: &str = "candor-clock-doubt-bin";

/// Response header of `GetCaller`: the IDs of the members that do not respond, separated by commas.
pub const SILENT_NODES: &str = "candor-silent-nodes";

/// Request header of `ReportBackup`, and response header of `GetCaller`: the number of entries that
/// the backup holds.
pub const BACKED_UP: &str = "candor-backed-up";

/// Beside [`BACKED_UP`], with any value: the backup copies new entries within seconds.
pub const BACKUP_CONTINUOUS: &str = "candor-backup-continuous";

/// Response header of `GetCaller` from a cluster, in hex: a digest of the members. Every recovery
/// changes it.
pub const HISTORY: &str = "candor-history";

/// Request header of `ReportBackup`, and response header of `GetCaller`, in UTF-8: which other branch
/// of the backup continues the ledger too. It is empty if none does, and absent if that is unknown.
pub const SECOND_WRITER: &str = "candor-second-writer-bin";

/// The bytes whose SHA3-256 is the fingerprint of a read barrier: a get that a client sends only to
/// learn the ledger's current position. Nodes exempt it from storage quotas.
pub const READ_BARRIER: &[u8] = b"candor.catch-up";

/// The streams that a server resets for a client's protocol errors before it closes the connection.
/// This is hyper's default, which tonic turns off (RUSTSEC-2024-0003).
pub const STREAM_RESETS_MAX: usize = 1_024;
