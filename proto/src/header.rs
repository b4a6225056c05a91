//! Optional headers that Candor's clients and nodes add to calls. Either side may ignore them.

/// Response header, set when a follower forwarded the request: the leader's client address, as
/// `host:port`.
pub const LEADER: &str = "candor-leader";

/// Response header of `GetStatus`: the [`AlarmCode`](crate::AlarmCode) of each message in `trouble`,
/// in the same order and separated by commas.
pub const ALARM_CODES: &str = "candor-alarm-codes";

/// Response header of `GetStatus`: a ledger size, in decimal. The node has finished every removal of
/// expired entries below it, in all of its files and its archive, apart from [`UNREACHED`].
pub const EXPIRED_SIZE: &str = "candor-expired-size";

/// Response header of `GetStatus`, absent if there are none: the copies of expired entries that the
/// node cannot remove, such as locked objects. UTF-8, with one sentence a line, of at most 2,048 bytes.
pub const UNREACHED: &str = "candor-unreached-bin";

/// Request header of a get: the sequence numbers of writes that the client has already verified,
/// each as 8 big-endian bytes. A hit on one of them is returned without its entry.
pub const KNOWN_WRITES: &str = "candor-known-writes-bin";

/// Request header: a ledger time, in the format of entries, at which the call's deadline ends at the
/// latest. Unlike `grpc-timeout`, it also holds if the caller is suspended just before it sends the
/// request.
pub const NOT_AFTER: &str = "candor-not-after";

/// Request header: up to 256 request IDs of the same caller, each as its 16 bytes. The call waits
/// briefly until all have an entry, and otherwise fails with `DEADLINE_PASSED`. A writer can so send a
/// batch before it has the outcome of the last. Every node of a ledger under rules 5 obeys it.
pub const AFTER: &str = "candor-after-bin";

/// Request header of `ListRange`, with any value: a reader of all tenants gets the stub of each expired
/// entry as its `entry`. Without it, the item is the leaf hash.
pub const STUBS: &str = "candor-stubs";

/// In the response of `GetCaller`: the time of the last backup that was reported, in Unix seconds.
pub const BACKUP_CREATED: &str = "candor-backup-created";

/// Encodes the value of [`KNOWN_WRITES`].
pub fn known_writes(seqs: impl Iterator<Item = u64>) -> Vec<u8> {
    seqs.flat_map(u64::to_be_bytes).collect()
}

/// Decodes the value of [`KNOWN_WRITES`], ignoring trailing bytes.
pub fn read_known_writes(value: &[u8]) -> Vec<u64> {
    let numbers = value.as_chunks().0.iter();
    numbers.copied().map(u64::from_be_bytes).collect()
}
