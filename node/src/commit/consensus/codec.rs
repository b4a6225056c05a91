//! The explicit, versioned encoding of everything that consensus stores or sends.
//!
//! Every message starts with [`VERSION`]. Integers are big-endian. An optional part is preceded by
//! 0 (absent) or 1 (present). Decoding accepts exactly what encoding produces: it rejects an
//! unknown version or tag, a length above its limit, unsorted sets, and trailing bytes.
//!
//! ```text
//! log id      term u64 | leader u64 | index u64
//! vote        term u64 | node u64 | committed u8
//! entry       version | 0 blank, 1 command, 2 membership u8 | log id | payload to the end
//! membership  sets u8 ( count u16 | ids u64, ascending ) | nodes u16 ( id u64, ascending | len u16 | address )
//! stored      version | ?log id | membership
//! hard state  version | ?vote | ?purged log id
//! hint        version | log id
//! append      version | vote | ?previous log id | ?committed log id | count u32 ( len u32 | entry )
//! append resp version | 0 all, 1 up to ?log id, 2 conflict, 3 higher vote u8 | ..
//! vote req    version | vote | ?last log id | leadership transfer u8
//! vote resp   version | vote | granted u8 | ?last log id
//! offer       version | vote | log id | 0, or 1 and the manifest to the end
//! receiving   version | vote | 0 unknown, 1 fetching (done u64, total u64), 2 installing, 3 installed u8
//! transfer    version | leader's vote | to u64 | ?last log id
//! transf resp version | 0 done, 1 vote changed (expected, actual), 2 log not flushed (?expected, ?actual) u8 | ..
//! ```

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use candor_ledger::codec::{Malformed, Reader, Writer};
use openraft::raft::{
    AppendEntriesRequest, TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};

use super::types::{
    Entry, EntryPayload, LeaderId, LogId, LogPos, Membership, Peer, RawCommand, Receiving,
    StoredMembership, TypeConfig, Vote,
};

/// The maximum command length: twice the default value limit (8 MiB), so that one value of the
/// largest size fits together with a full batch of small operations.
pub(crate) const COMMAND_LEN_MAX: usize = 16 << 20;

/// The maximum peer address length: a DNS name (253) plus `:65535` (6), rounded up.
pub(crate) const ADDRESS_LEN_MAX: usize = 260;

/// The maximum number of members, including learners. Clusters are meant to have 3 to 7.
pub const MEMBERS_MAX: usize = 64;

/// The maximum number of entries in one append. openraft is configured with the same number.
pub(crate) const APPEND_ENTRIES_MAX: u64 = 1024;

/// The maximum bytes of entries in one append. A longer entry is sent on its own.
pub(crate) const APPEND_BYTES_MAX: u64 = 2 << 20;

/// The maximum length of a peer message: one entry of the largest size, plus the framing of a full
/// append (under 128 fixed bytes and 4 bytes per entry) rounded up to 64 KiB.
pub(crate) const PEER_MESSAGE_LEN_MAX: usize = ENTRY_LEN_MAX + (64 << 10);

/// An entry is a 26-byte header plus a command or a (shorter) membership.
const ENTRY_LEN_MAX: usize = COMMAND_LEN_MAX + ENTRY_HEADER_LEN;
const ENTRY_HEADER_LEN: usize = 1 + 1 + LOG_ID_LEN;
const LOG_ID_LEN: usize = 24;
const VOTE_LEN: usize = 17;
/// A node's id and the length of its address.
const NODE_HEADER_LEN: usize = 8 + 2;
const HARD_STATE_LEN_MAX: usize = 1 + (1 + VOTE_LEN) + (1 + LOG_ID_LEN);
const MEMBERSHIP_LEN_MAX: usize =
    1 + 2 * (2 + MEMBERS_MAX * 8) + 2 + MEMBERS_MAX * (NODE_HEADER_LEN + ADDRESS_LEN_MAX);

const _: () = assert!(
    MEMBERSHIP_LEN_MAX < COMMAND_LEN_MAX,
    "a membership must fit within the command limit"
);
const _: () = assert!(
    ENTRY_LEN_MAX <= crate::data::wal::RECORD_LEN_MAX
        && HARD_STATE_LEN_MAX <= crate::data::wal::VOTE_LEN_MAX,
    "the write-ahead log must accept every encoded entry and hard state"
);
const _: () = assert!(
    APPEND_ENTRIES_MAX * 4 + 128 < 64 << 10,
    "the framing of a full append must fit"
);

/// The first byte of every message and record.
const VERSION: u8 = 1;

const ENTRY_BLANK: u8 = 0;
const ENTRY_COMMAND: u8 = 1;
const ENTRY_MEMBERSHIP: u8 = 2;

/// An error decoding a Raft message or record.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The input is truncated, has trailing bytes, or has an invalid field.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// The encoding version is not supported.
    #[error("unknown version `{0}`")]
    Version(u8),
    /// A tag has an unknown value.
    #[error("invalid {0} `{1}`")]
    Tag(&'static str, u8),
    /// A count or length exceeds its limit.
    #[error("{what} too large: `{len}` exceeds the limit of `{max}`")]
    TooLong {
        /// The field.
        what: &'static str,
        /// The encoded count or length.
        len: u64,
        /// The limit.
        max: u64,
    },
    /// The fields are well-formed but inconsistent.
    #[error("{0}")]
    Invalid(&'static str),
}

/// Raft's persistent state apart from the entries, stored as the write-ahead log's vote.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct HardState {
    pub(super) vote: Option<Vote>,
    pub(super) purged: Option<LogId>,
}

pub(super) fn encode_hard_state(state: &HardState) -> Bytes {
    let mut out = message_with_capacity(HARD_STATE_LEN_MAX);
    out.option(state.vote.as_ref(), put_vote);
    out.option(state.purged.as_ref(), put_log_id);
    out.finish().into()
}

pub(super) fn decode_hard_state(bytes: Bytes) -> Result<HardState, CodecError> {
    decode(bytes, |input, _| {
        Ok(HardState {
            vote: input.option(read_vote)?,
            purged: input.option(read_log_id)?,
        })
    })
}

/// Encodes the commit hint, a lower bound of the commit index.
pub(super) fn encode_hint(committed: &LogId) -> Bytes {
    let mut out = message_with_capacity(LOG_ID_LEN);
    put_log_id(&mut out, committed);
    out.finish().into()
}

pub(super) fn decode_hint(bytes: Bytes) -> Result<LogId, CodecError> {
    decode(bytes, |input, _| Ok(read_log_id(input)?))
}

pub(super) fn encode_entry(entry: &Entry) -> Bytes {
    let mut out = message_with_capacity(entry_len(entry));
    put_entry(&mut out, entry);
    out.finish().into()
}

pub(super) fn decode_entry(bytes: Bytes) -> Result<Entry, CodecError> {
    decode(bytes, |input, bytes| {
        let kind = input.u8()?;
        let log_id = read_log_id(input)?;
        let payload = match kind {
            ENTRY_BLANK => EntryPayload::Blank,
            ENTRY_COMMAND => EntryPayload::Normal(RawCommand(read_rest("command", input, bytes)?)),
            ENTRY_MEMBERSHIP => EntryPayload::Membership(read_membership(input)?),
            other => return Err(CodecError::Tag("entry kind", other)),
        };
        Ok(Entry { log_id, payload })
    })
}

pub(super) fn encode_stored_membership(stored: &StoredMembership) -> Bytes {
    let mut out = message_with_capacity(256);
    out.option(stored.log_id().as_ref(), put_log_id);
    put_membership(&mut out, stored.membership());
    out.finish().into()
}

pub(super) fn decode_stored_membership(bytes: Bytes) -> Result<StoredMembership, CodecError> {
    decode(bytes, |input, _| {
        let log_id = input.option(read_log_id)?;
        Ok(StoredMembership::new(log_id, read_membership(input)?))
    })
}

pub(super) fn encode_append<R: Reply>(request: &AppendEntriesRequest<TypeConfig<R>>) -> Bytes {
    let entries = request.entries.iter().map(|entry| 4 + entry_len(entry));
    let mut out = message_with_capacity(128 + entries.sum::<usize>());
    put_vote(&mut out, &request.vote);
    out.option(request.prev_log_id.as_ref(), put_log_id);
    out.option(request.leader_commit.as_ref(), put_log_id);

    out.count(request.entries.len());
    for entry in &request.entries {
        out.count(entry_len(entry)).u8(VERSION);
        put_entry(&mut out, entry);
    }
    out.finish().into()
}

pub(super) fn decode_append<R: Reply>(
    bytes: Bytes,
) -> Result<AppendEntriesRequest<TypeConfig<R>>, CodecError> {
    decode(bytes, |input, bytes| {
        let vote = read_vote(input)?;
        let prev_log_id = input.option(read_log_id)?;
        let leader_commit = input.option(read_log_id)?;
        let count = u64::from(input.u32()?);
        check_limit("entries", count, APPEND_ENTRIES_MAX)?;

        let mut entries = Vec::new();
        let mut next = prev_log_id.map_or(Some(0), |id| id.index.checked_add(1));
        for _ in 0..count {
            let entry = input.bytes()?;
            check_limit("entry", to_u64(entry.len()), to_u64(ENTRY_LEN_MAX))?;
            let entry = decode_entry(bytes.slice_ref(entry))?;
            if Some(entry.log_id.index) != next {
                return Err(CodecError::Invalid("entry indexes are not consecutive"));
            }

            next = entry.log_id.index.checked_add(1);
            entries.push(entry);
        }

        Ok(AppendEntriesRequest {
            vote,
            prev_log_id,
            entries,
            leader_commit,
        })
    })
}

/// A member's response to an append. Its positions are those of the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AppendResponse {
    /// It has all entries.
    Success,
    /// It has the entries up to this one.
    PartialSuccess(Option<LogId>),
    /// It lacks the entry before the first.
    Conflict,
    /// It follows a later leader.
    HigherVote(Vote),
}

pub(super) fn encode_append_response(reply: &AppendResponse) -> Bytes {
    let mut out = message_with_capacity(32);
    match reply {
        AppendResponse::Success => out.u8(0),
        AppendResponse::PartialSuccess(upto) => out.u8(1).option(upto.as_ref(), put_log_id),
        AppendResponse::Conflict => out.u8(2),
        AppendResponse::HigherVote(vote) => put_vote(out.u8(3), vote),
    };
    out.finish().into()
}

pub(super) fn decode_append_response(bytes: Bytes) -> Result<AppendResponse, CodecError> {
    decode(bytes, |input, _| {
        Ok(match input.u8()? {
            0 => AppendResponse::Success,
            1 => AppendResponse::PartialSuccess(input.option(read_log_id)?),
            2 => AppendResponse::Conflict,
            3 => AppendResponse::HigherVote(read_vote(input)?),
            other => return Err(CodecError::Tag("append reply", other)),
        })
    })
}

pub(super) fn encode_vote_request<R: Reply>(request: &VoteRequest<TypeConfig<R>>) -> Bytes {
    let mut out = message_with_capacity(64);
    put_vote(&mut out, &request.vote);
    out.option(request.last_log_id.as_ref(), put_log_id);
    out.flag(request.leadership_transfer_from.is_some());
    out.finish().into()
}

/// Decodes a vote request at a node whose vote is `own`.
///
/// The message does not name the leader that has transferred its leadership. That leader's term is
/// the one before the candidate's, so a delayed transfer does not end the lease of a later leader.
pub(super) fn decode_vote_request<R: Reply>(
    bytes: Bytes,
    own: Vote,
) -> Result<VoteRequest<TypeConfig<R>>, CodecError> {
    decode(bytes, |input, _| {
        let vote = read_vote(input)?;
        let last_log_id = input.option(read_log_id)?;
        let is_transfer = input.flag()?;
        let is_next_term = own.leader_id.term.checked_add(1) == Some(vote.leader_id.term);
        Ok(VoteRequest {
            vote,
            last_log_id,
            leadership_transfer_from: (is_transfer && is_next_term).then_some(own),
        })
    })
}

pub(super) fn encode_vote_response<R: Reply>(reply: &VoteResponse<TypeConfig<R>>) -> Bytes {
    let mut out = message_with_capacity(64);
    put_vote(&mut out, &reply.vote).flag(reply.vote_granted);
    out.option(reply.last_log_id.as_ref(), put_log_id);
    out.finish().into()
}

pub(super) fn decode_vote_response<R: Reply>(
    bytes: Bytes,
) -> Result<VoteResponse<TypeConfig<R>>, CodecError> {
    decode(bytes, |input, _| {
        Ok(VoteResponse {
            vote: read_vote(input)?,
            vote_granted: input.flag()?,
            last_log_id: input.option(read_log_id)?,
        })
    })
}

/// A leader's offer of a snapshot or, without a manifest, its poll for the receiver's progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SnapshotOffer {
    pub(super) vote: Vote,
    pub(super) at: LogPos,
    pub(super) manifest: Option<Bytes>,
}

pub(super) fn encode_offer(vote: &Vote, at: LogPos, manifest: Option<&Bytes>) -> Bytes {
    let mut out = message_with_capacity(64 + manifest.map_or(0, Bytes::len));
    put_vote(&mut out, vote);
    put_log_id(&mut out, &at.into());
    out.option(manifest, |out, manifest| out.raw(manifest));
    out.finish().into()
}

pub(super) fn decode_offer(bytes: Bytes) -> Result<SnapshotOffer, CodecError> {
    decode(bytes, |input, bytes| {
        let vote = read_vote(input)?;
        let at = read_log_id(input)?.into();
        let has_manifest = input.flag()?;
        let manifest = if has_manifest {
            Some(read_rest("manifest", input, bytes)?)
        } else {
            None
        };
        Ok(SnapshotOffer { vote, at, manifest })
    })
}

pub(super) fn encode_receiving(vote: &Vote, receiving: Receiving) -> Bytes {
    let mut out = message_with_capacity(64);
    put_vote(&mut out, vote);
    match receiving {
        Receiving::Unknown => out.u8(0),
        Receiving::Fetching { done, total } => out.u8(1).u64(done).u64(total),
        Receiving::Installing => out.u8(2),
        Receiving::Installed => out.u8(3),
    };
    out.finish().into()
}

pub(super) fn decode_receiving(bytes: Bytes) -> Result<(Vote, Receiving), CodecError> {
    decode(bytes, |input, _| {
        let vote = read_vote(input)?;
        let receiving = match input.u8()? {
            0 => Receiving::Unknown,
            1 => Receiving::Fetching {
                done: input.u64()?,
                total: input.u64()?,
            },
            2 => Receiving::Installing,
            3 => Receiving::Installed,
            other => return Err(CodecError::Tag("receiving", other)),
        };
        Ok((vote, receiving))
    })
}

pub(super) fn encode_transfer<R: Reply>(request: &TransferLeaderRequest<TypeConfig<R>>) -> Bytes {
    let mut out = message_with_capacity(64);
    put_vote(&mut out, request.from_leader()).u64(*request.to_node_id());
    out.option(request.last_log_id(), put_log_id);
    out.finish().into()
}

pub(super) fn decode_transfer<R: Reply>(
    bytes: Bytes,
) -> Result<TransferLeaderRequest<TypeConfig<R>>, CodecError> {
    decode(bytes, |input, _| {
        let from = read_vote(input)?;
        let to = input.u64()?;
        let last_log_id = input.option(read_log_id)?;
        Ok(TransferLeaderRequest::new(from, to, last_log_id))
    })
}

pub(super) fn encode_transfer_response<R: Reply>(
    reply: &TransferLeaderResponse<TypeConfig<R>>,
) -> Bytes {
    let mut out = message_with_capacity(64);
    match reply {
        Ok(()) => out.u8(0),
        Err(TransferLeaderError::VoteChanged { expected, actual }) => {
            put_vote(out.u8(1), expected);
            put_vote(&mut out, actual)
        }
        Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
            out.u8(2).option(expected.as_ref(), put_log_id);
            out.option(actual.as_ref(), put_log_id)
        }
    };
    out.finish().into()
}

pub(super) fn decode_transfer_response<R: Reply>(
    bytes: Bytes,
) -> Result<TransferLeaderResponse<TypeConfig<R>>, CodecError> {
    decode(bytes, |input, _| {
        Ok(match input.u8()? {
            0 => Ok(()),
            1 => Err(TransferLeaderError::VoteChanged {
                expected: read_vote(input)?,
                actual: read_vote(input)?,
            }),
            2 => Err(TransferLeaderError::LogNotFlushed {
                expected: input.option(read_log_id)?,
                actual: input.option(read_log_id)?,
            }),
            other => return Err(CodecError::Tag("transfer reply", other)),
        })
    })
}

/// The bounds that openraft requires of a reply type.
pub(super) trait Reply: Send + Sync + 'static {}
impl<T: Send + Sync + 'static> Reply for T {}

fn message_with_capacity(capacity: usize) -> Writer {
    let mut out = Writer::with_capacity(capacity + 1);
    out.u8(VERSION);
    out
}

fn put_log_id<'w>(out: &'w mut Writer, id: &LogId) -> &'w mut Writer {
    out.u64(id.leader_id.term).u64(id.leader_id.node_id);
    out.u64(id.index)
}

fn put_vote<'w>(out: &'w mut Writer, vote: &Vote) -> &'w mut Writer {
    out.u64(vote.leader_id.term).u64(vote.leader_id.node_id);
    out.flag(vote.committed)
}

/// Writes an entry without its version byte, which [`entry_len`] includes.
fn put_entry(out: &mut Writer, entry: &Entry) {
    match &entry.payload {
        EntryPayload::Blank => {
            put_log_id(out.u8(ENTRY_BLANK), &entry.log_id);
        }
        EntryPayload::Normal(command) => {
            put_log_id(out.u8(ENTRY_COMMAND), &entry.log_id).raw(&command.0);
        }
        EntryPayload::Membership(membership) => {
            put_membership(
                put_log_id(out.u8(ENTRY_MEMBERSHIP), &entry.log_id),
                membership,
            );
        }
    }
}

fn entry_len(entry: &Entry) -> usize {
    let payload_len = match &entry.payload {
        EntryPayload::Blank => 0,
        EntryPayload::Normal(command) => command.0.len(),
        EntryPayload::Membership(membership) => {
            let ids: usize = membership
                .get_joint_config()
                .iter()
                .map(|set| 2 + set.len() * 8)
                .sum();
            let nodes: usize = membership
                .nodes()
                .map(|(_, peer)| NODE_HEADER_LEN + peer.address.len())
                .sum();
            // The sets and the nodes are each preceded by their count.
            1 + ids + 2 + nodes
        }
    };
    ENTRY_HEADER_LEN + payload_len
}

fn put_membership(out: &mut Writer, membership: &Membership) {
    let sets = membership.get_joint_config();
    out.u8(u8::try_from(sets.len()).expect("invariant: at most two sets of voters"));
    for set in sets {
        put_len16(out, set.len());
        for id in set {
            out.u64(*id);
        }
    }

    put_len16(out, membership.nodes().count());
    for (id, peer) in membership.nodes() {
        out.u64(*id);
        put_len16(out, peer.address.len());
        out.raw(peer.address.as_bytes());
    }
}

fn put_len16(out: &mut Writer, len: usize) {
    out.u16(
        u16::try_from(len)
            .expect("invariant: lengths were checked when the membership was created"),
    );
}

/// Decodes a complete message. `read` also gets the buffer, so that it can slice it without
/// copying.
#[expect(
    clippy::needless_pass_by_value,
    reason = "each decoder passes ownership of its message"
)]
fn decode<T>(
    bytes: Bytes,
    read: impl FnOnce(&mut Reader<'_>, &Bytes) -> Result<T, CodecError>,
) -> Result<T, CodecError> {
    let mut input = Reader::new("raft message", &bytes);
    match input.u8()? {
        VERSION => {}
        other => return Err(CodecError::Version(other)),
    }

    let value = read(&mut input, &bytes)?;
    input.finish()?;
    Ok(value)
}

/// Returns the remaining bytes as a slice of the message's buffer.
fn read_rest(
    what: &'static str,
    input: &mut Reader<'_>,
    bytes: &Bytes,
) -> Result<Bytes, CodecError> {
    let rest = input.rest();
    check_limit(what, to_u64(rest.len()), to_u64(COMMAND_LEN_MAX))?;
    Ok(bytes.slice_ref(rest))
}

/// Rejects a count or length above its limit.
fn check_limit(what: &'static str, len: u64, max: u64) -> Result<(), CodecError> {
    if len > max {
        return Err(CodecError::TooLong { what, len, max });
    }
    Ok(())
}

fn to_u64(len: usize) -> u64 {
    u64::try_from(len).expect("invariant: usize is at most 64 bits")
}

fn read_leader_id(input: &mut Reader<'_>) -> Result<LeaderId, Malformed> {
    Ok(LeaderId {
        term: input.u64()?,
        node_id: input.u64()?,
    })
}

fn read_log_id(input: &mut Reader<'_>) -> Result<LogId, Malformed> {
    Ok(LogId {
        leader_id: read_leader_id(input)?,
        index: input.u64()?,
    })
}

fn read_vote(input: &mut Reader<'_>) -> Result<Vote, Malformed> {
    Ok(Vote {
        leader_id: read_leader_id(input)?,
        committed: input.flag()?,
    })
}

fn read_membership(input: &mut Reader<'_>) -> Result<Membership, CodecError> {
    let sets = input.u8()?;
    // Joint consensus has two voter sets, old and new. An uninitialized node has none.
    check_limit("voter sets", sets.into(), 2)?;
    let voters = (0..sets)
        .map(|_| read_voters(input))
        .collect::<Result<Vec<_>, _>>()?;
    let nodes = read_nodes(input)?;
    Membership::new(voters, nodes)
        .map_err(|_| CodecError::Invalid("a voter set is empty or contains an unknown node"))
}

fn read_voters(input: &mut Reader<'_>) -> Result<BTreeSet<u64>, CodecError> {
    let count = input.u16()?;
    check_limit("voters", count.into(), to_u64(MEMBERS_MAX))?;

    let mut ids = BTreeSet::new();
    for _ in 0..count {
        let id = input.u64()?;
        if ids.last().is_some_and(|last| *last >= id) {
            return Err(CodecError::Invalid("voters are not in ascending order"));
        }
        ids.insert(id);
    }
    Ok(ids)
}

fn read_nodes(input: &mut Reader<'_>) -> Result<BTreeMap<u64, Peer>, CodecError> {
    let count = input.u16()?;
    check_limit("nodes", count.into(), to_u64(MEMBERS_MAX))?;

    let mut nodes = BTreeMap::new();
    for _ in 0..count {
        let id = input.u64()?;
        if nodes.last_key_value().is_some_and(|(last, _)| *last >= id) {
            return Err(CodecError::Invalid("nodes are not in ascending order"));
        }

        let len = input.u16()?;
        check_limit("address", len.into(), to_u64(ADDRESS_LEN_MAX))?;
        let address = input.raw(len.into())?;
        let address = input.utf8(address)?;
        nodes.insert(id, Peer { address });
    }
    Ok(nodes)
}

#[cfg(test)]
mod tests;
