//! Imports every name that the crate has ever exported, under its old path. If one is lost, which
//! would break other programs, this file fails to compile. Add names, but never remove one.
#![expect(deprecated, unused_imports, reason = "the imports are the test")]

use candor_node::alone::AloneError as _;
use candor_node::alone::Survivor;
use candor_node::api::cut::Cut as ConnectionCut;
use candor_node::api::cut::{Bound as _, Cut as _, raised as _};
use candor_node::api::peer::PeerFace as _;
use candor_node::api::serve::raised as _;
use candor_node::api::tokens::Shown as _;
use candor_node::apply::{
    Applied, Applier, ApplyError, Applying, BatchApplied, ItemApplied, cosigners, log_keys,
};
use candor_node::clock::{ASK_EVERY, ClockVerdict, ClockView, Clocks};
use candor_node::cluster::duties::alone::end_alone as _;
use candor_node::cluster::duties::guard::watch_duty as _;
use candor_node::cluster::duties::hand_over as _;
use candor_node::cluster::identity::PeerMemory as _;
use candor_node::cluster::peers::{ASK_MAX as _, Handle as _, Introductions as _};
use candor_node::cluster::restore::NotBegun as _;
use candor_node::cluster::snapshot::fetch::{Known as _, known as _};
use candor_node::cluster::snapshot::install::{grow as _, settle as _};
use candor_node::cluster::snapshot::roster::NotVouched as _;
use candor_node::cluster::{Cluster, MarkerRequest, NewMember};
use candor_node::command::{Batch, BatchItem, Command, CommandError};
use candor_node::config::TlsSection;
use candor_node::config::{
    Config, ConfigError, EXAMPLE, KeysSection, LimitsSection, ListenSection, LogFormat, LogSection,
    NodeSection, RaftSection, SealingSection, StateEngine, StateSection, VerifierSection,
};
use candor_node::consensus::{
    ADDRESS_LEN_MAX, APPEND_BYTES_MAX, APPEND_ENTRIES_MAX, APPEND_STALL_MAX, Abstention,
    Applied as ConsensusApplied, COMMAND_LEN_MAX, ChangeError, CodecError, Consensus, Failure,
    Glass, HandleError, Health, Leadership, LogPos, Look, MEMBERS_MAX, Machine, MachineError,
    PEER_MESSAGE_LEN_MAX, Payload, Peer, PeerError, PeerStatus, PeerTransport, Proposal,
    ProposeError, RaftCall, Receiving, Role, SNAPSHOT_STALL_MAX, Settings, Snapshot, Snapshots,
    StartError, Status, begin_log_after, last_on_disk, members_of,
};
use candor_node::env::real::{RealDisk, RealEnv, RealFile, RealListener, RealLock};
use candor_node::env::{
    DirEntry, Disk, DiskFile, Env, Listener, MODE_PUBLIC, MODE_SECRET, OpenMode, Stat, SyncCounts,
    Task, TaskEnd,
};
use candor_node::error::{Fact as _, silence_of as _};
use candor_node::fold::Fold;
use candor_node::genesis::{GenesisRefused, StoredGenesis};
use candor_node::grpc::call::{AUTHORIZATION, Call, FORWARDED, TIMEOUT};
use candor_node::grpc::status::{ApiError, ErrorCode, Fact};
use candor_node::grpc::{Api, MESSAGE_LEN_MAX, Service};
use candor_node::guard::{hand_over, watch_duty};
use candor_node::identity::{
    BOOT_IDS_MAX, FORMAT, Identity, IdentityError, LogMark, PeerMemory, PeerRefused,
};
use candor_node::keys::{COSIGNER_KEY_PATH, Keys, KeysError, LOG_KEY_PATH};
use candor_node::markers::{Markers, Offers};
use candor_node::metrics::Metrics;
use candor_node::node::run_behind_glass as _;
use candor_node::node::{NodeError, run, run_behind_glass};
use candor_node::outcome::{entry_of, is_replay, made_by, name};
use candor_node::peers::{
    ASK_MAX, Handle, HelloRefused, Introductions, MESSAGE_LEN_MAX as PEERS_MESSAGE_LEN_MAX,
    PAGE_BYTES, PROTOCOL, Page, PeerApi, Peers, SIZES_MAX, Settled, Source, VALUES_MAX, ValueKey,
    address_text, addresses,
};
use candor_node::principal::{
    NAME_LEN_MAX, Principal, Right, TOKENS_MAX, Tokens, TokensError, new_token, token_line,
};
use candor_node::process::{Allocator, ProcessError, run as process_run};
use candor_node::process::{ask_ready as _, survivor as _};
use candor_node::proposer::{Inputs, Propose, Proposer, SubmitError, proposer};
use candor_node::records::{model_gave_way, next_work, request_entry};
use candor_node::sealer::{
    AskCosign, COSIGN_TIMEOUT, CosignAnswer, Sealer, Signer, answer_cosign, checkpoint_at,
};
use candor_node::snapshot::fetch::{Fetcher, Known, Sources, known};
use candor_node::snapshot::incoming::Incoming;
use candor_node::snapshot::install::{grow, settle};
use candor_node::snapshot::manifest::Manifest as SnapshotManifest;
use candor_node::snapshot::purge::Purger;
use candor_node::snapshot::roster::{NotVouched, Roster};
use candor_node::snapshot::values::ValueFetcher;
use candor_node::snapshot::{Manifest, Offer, Progress, Shelf, Stage};
use candor_node::state::{
    Change, Claim, Cut, Engine, FjallEngine, Found, KeepError, MemoryEngine, MemoryLimits, Octets,
    Pair, Rebuild, SledEngine, State, StateError, StateOrigin, StateStore, StoredWalk, engine_in,
    open,
};
use candor_node::storage::{Pace, Room, Storage, watch_storage};
use candor_node::store::{
    Damage, DamageKind, ENTRIES_PER_FILE, ENTRY_BYTES_MAX, HashedValue, InstallError, Kept,
    KeptNotes, Layout, Ledger, LedgerReader, Marker, MarkerDraft, MarkerWriter, Opened,
    PACK_BYTES_MAX, Repaired, Repairer, StoreError, Stretch, Target, ThinAges, Tip, Walk,
    ledger_damage,
};
use candor_node::verifier::Verifier;
use candor_node::wal::{
    AppendDone, Counters, EXIT_DISK, Limits, RECORD_LEN_MAX, Recovered, Torn, VOTE_LEN_MAX, Wal,
    WalError, Walk as WalWalk, WriteTimes,
};

#[test]
fn methods_keep_their_old_names() {
    let _ = LedgerReader::<RealDisk>::first_checkpoint_covering;
    let _ = (MarkerDraft::size, Wal::<RealDisk>::syncs);
    let _ = (RealDisk::root, State::memory_bytes);
    let _ = Survivor::<RealEnv>::look;
    let _ = Survivor::<RealEnv>::go_on_alone;
    let _ = ConnectionCut::after;
    let _ = Api::<RealEnv>::trouble;
    let _ = Api::<RealEnv>::need_membership;
    let _ = Api::<RealEnv>::note_refusal;
    let _ = Tokens::admit;
    let _ = Cluster::<RealEnv>::foreign_key;
    let _ = Cluster::<RealEnv>::signs;
    let _ = Cluster::<RealEnv>::know_addresses;
    let _ = Cluster::<RealEnv>::other_leader;
    let _ = Cluster::<RealEnv>::need_leader;
    let _ = Cluster::<RealEnv>::need_newest;
    let _ = Peers::<RealEnv>::by;
    let _ = Peers::<RealEnv>::listen_at;
    let _ = Peers::<RealEnv>::moved_to;
    let _ = Peers::<RealEnv>::gather;
    let _ = Introductions::<RealEnv>::learn_removed;
    let _ = Introductions::<RealEnv>::note_acknowledged;
    let _ = Incoming::<RealDisk>::tried;
    let _ = Incoming::<RealDisk>::of_the_log;
    let _ = Roster::of_genesis;
    let _ = Roster::folded;
    let _ = Roster::read;
    let _ = Roster::signed;
    let _ = Roster::vouched;
    let _ = TlsSection::beside;
    let _ = Metrics::count_up_to;
    let _ = ConnectionCut::bind::<()>;
    let _ = async |cut: ConnectionCut| cut.bound(async {}).await;
    assert!(Config::parse_given(EXAMPLE, |_| None).is_ok());
}
