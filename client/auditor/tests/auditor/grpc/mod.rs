//! Runs `candor-audit ledger grpc://...` against honest and dishonest mock nodes.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread;

use candor_ledger::digest::sha3_256;
use candor_proto::audit_v1 as wire;
use candor_proto::audit_v1::audit_service_server::{AuditService, AuditServiceServer};
use candor_proto::{ErrorCode, error_domain};
use serde_json::Value;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

#[cfg(feature = "watch")]
mod watch;

use crate::common::{Fixture, TOKEN};
use candor_test_support::sample::Sample;

/// A token that may audit only one tenant.
const TENANTS_TOKEN: &str = "candor_of_a_tenants_auditor";

/// 60 entries under three checkpoints.
fn shared() -> &'static Sample {
    static SHARED: OnceLock<Sample> = OnceLock::new();
    SHARED.get_or_init(|| Sample::of_hits("grpc", 60))
}

/// The data and behaviour of a mock node.
#[derive(Clone)]
struct NodeState {
    lines: Vec<Vec<u8>>,
    notes: BTreeMap<u64, Vec<u8>>,
    /// Entries per response.
    page: usize,
    /// The number of requests to reject before the first success.
    refusals: u32,
    /// Rejects every request with this code.
    broken: Option<ErrorCode>,
}

impl NodeState {
    fn honest() -> Self {
        Self::from_sample(shared())
    }

    fn from_sample(sample: &Sample) -> Self {
        let notes = sample.notes.iter();
        Self {
            lines: sample.lines.clone(),
            notes: notes
                .map(|(size, note)| (*size, note.clone().into_bytes()))
                .collect(),
            page: 7,
            refusals: 0,
            broken: None,
        }
    }

    fn newest(&mut self) -> &mut Vec<u8> {
        self.notes.last_entry().unwrap().into_mut()
    }
}

fn refused(code: ErrorCode) -> Status {
    let details =
        ErrorDetails::with_error_info(code.as_str(), error_domain::CANDOR, HashMap::new());
    Status::with_error_details(code.grpc(), "injected by the test", details)
}

struct Node(Arc<Mutex<NodeState>>);

impl Node {
    /// Authenticates a request and applies the injected failures.
    fn enter<T>(&self, request: &Request<T>, tokens: &[&str]) -> Result<NodeState, Status> {
        let mut state = self.0.lock().unwrap();
        let header = request.metadata().get("authorization");
        let header = header.and_then(|value| value.to_str().ok()).unwrap_or("");
        if ![TOKEN, TENANTS_TOKEN]
            .iter()
            .any(|token| header == format!("Bearer {token}"))
        {
            return Err(refused(ErrorCode::Unauthenticated));
        }
        if !tokens
            .iter()
            .any(|token| header == format!("Bearer {token}"))
        {
            return Err(refused(ErrorCode::PermissionDenied));
        }

        if let Some(code) = state.broken {
            return Err(refused(code));
        }
        if state.refusals > 0 {
            state.refusals -= 1;
            return Err(refused(ErrorCode::NoLeader));
        }
        Ok(state.clone())
    }
}

/// Implements the service, with stubs for the methods that the auditor does not call.
macro_rules! audit_service {
    ($($name:ident($request:ident) -> $response:ident;)*) => {
        #[tonic::async_trait]
        impl AuditService for Node {
            async fn get_checkpoint(
                &self,
                rpc: Request<wire::GetCheckpointRequest>,
            ) -> Result<Response<wire::GetCheckpointResponse>, Status> {
                let state = self.enter(&rpc, &[TOKEN, TENANTS_TOKEN])?;
                let found = match rpc.get_ref().size {
                    0 => state.notes.last_key_value(),
                    size => state.notes.get_key_value(&size),
                };
                let (size, note) = found.ok_or_else(|| refused(ErrorCode::UnknownCheckpoint))?;
                let checkpoint = wire::CheckpointProof {
                    size: *size,
                    note: note.clone().into(),
                    consistency: Vec::new(),
                };
                let checkpoint = Some(checkpoint);
                Ok(Response::new(wire::GetCheckpointResponse { checkpoint }))
            }

            async fn list_entries(
                &self,
                rpc: Request<wire::ListEntriesRequest>,
            ) -> Result<Response<wire::ListEntriesResponse>, Status> {
                let state = self.enter(&rpc, &[TOKEN])?;
                let start = usize::try_from(rpc.get_ref().start).unwrap();
                let entries = state.lines.iter().skip(start).take(state.page);
                Ok(Response::new(wire::ListEntriesResponse {
                    entries: entries.map(|line| line.clone().into()).collect(),
                    ..wire::ListEntriesResponse::default()
                }))
            }

            $(async fn $name(
                &self,
                _: Request<wire::$request>,
            ) -> Result<Response<wire::$response>, Status> {
                Err(Status::unimplemented("the auditor does not call this method"))
            })*
        }
    };
}

audit_service! {
    attest(AttestRequest) -> AttestResponse;
    get_consistency(GetConsistencyRequest) -> GetConsistencyResponse;
    get_entry(GetEntryRequest) -> GetEntryResponse;
    get_receipt(GetReceiptRequest) -> GetReceiptResponse;
    get_values(GetValuesRequest) -> GetValuesResponse;
    list_checkpoints(ListCheckpointsRequest) -> ListCheckpointsResponse;
    list_lifecycle(ListLifecycleRequest) -> ListLifecycleResponse;
    list_range(ListRangeRequest) -> ListRangeResponse;
    resolve_fingerprint(ResolveFingerprintRequest) -> ResolveFingerprintResponse;
}

/// Starts a mock node that runs until the test ends.
fn serve(state: NodeState) -> (String, Arc<Mutex<NodeState>>) {
    let state = Arc::new(Mutex::new(state));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0");
    let listener = runtime.block_on(listener).unwrap();
    let address = listener.local_addr().unwrap();
    let service = AuditServiceServer::new(Node(Arc::clone(&state)));
    thread::spawn(move || {
        let server = tonic::transport::Server::builder().add_service(service);
        runtime.block_on(server.serve_with_incoming(TcpListenerStream::new(listener)))
    });
    (format!("grpc://{address}"), state)
}

/// Serves a ledger honestly, and returns the node's URL.
pub(crate) fn serve_sample(sample: &Sample) -> String {
    serve(NodeState::from_sample(sample)).0
}

impl Fixture {
    /// Audits a node whose data was modified by `change`, and returns the first finding.
    fn audit_tampered(
        &self,
        change: impl FnOnce(&mut NodeState),
        more: &[&str],
    ) -> (i32, String, Option<u64>) {
        let mut state = NodeState::honest();
        change(&mut state);
        let (url, _) = serve(state);
        self.first_finding(&url, &[&["--token-file", "token"], more].concat())
    }
}

#[test]
fn the_audit_over_grpc_is_the_audit_of_the_folder() {
    let fixture = Fixture::from_sample(shared()).token("tenants", TENANTS_TOKEN);
    // Requests are retried while the node has no leader.
    let mut state = NodeState::honest();
    state.refusals = 2;
    let (url, state) = serve(state);
    let reader = ["--token-file", "token"];
    let (status, online, stderr) = fixture.audit(&url, &reader);
    assert_eq!(status, 0, "{online:#} {stderr}");

    let folder = fixture.assert_as_folder(&online);
    // Unsealed entries are out of scope, and a thinned checkpoint is not a finding.
    {
        let mut state = state.lock().unwrap();
        let last = state.lines.last().unwrap().clone();
        state.lines.push(last);
        state.notes.pop_first();
    }

    let (status, report, _) = fixture.audit(&url, &reader);
    assert_eq!(
        (status, &report["size"]),
        (0, &folder["size"]),
        "{report:#}"
    );

    // Without the right there is no verdict, and the error names the required right.
    for (more, code) in [
        (&["--token-file", "tenants"][..], "PERMISSION_DENIED"),
        (&[], "UNAUTHENTICATED"),
    ] {
        let (status, report, stderr) = fixture.audit(&url, more);
        assert_eq!((status, report), (3, Value::Null), "{stderr}");
        assert!(
            stderr.contains(code) && stderr.contains("audit-all"),
            "{stderr}"
        );
    }

    state.lock().unwrap().broken = Some(ErrorCode::EntryNotFound);
    let (status, _, stderr) = fixture.audit(&url, &reader);
    assert!(
        status == 3 && stderr.contains("ENTRY_NOT_FOUND"),
        "{stderr}"
    );
}

#[test]
fn modified_omitted_truncated_and_stale_data_is_detected() {
    let fixture = Fixture::from_sample(shared());
    let sealed = shared().sealed();
    let first = *shared().notes.keys().next().unwrap();
    let changed = |state: &mut NodeState| {
        let line = String::from_utf8(state.lines[20].clone()).unwrap();
        state.lines[20] = line
            .replacen("\"actor\":\"alice\"", "\"actor\":\"mallo\"", 1)
            .into();
    };
    assert_eq!(
        fixture.audit_tampered(changed, &[]),
        (1, "chain-broken".to_owned(), Some(20))
    );

    let omitted = |state: &mut NodeState| drop(state.lines.remove(20));
    assert_eq!(
        fixture.audit_tampered(omitted, &[]),
        (1, "entry-out-of-order".to_owned(), Some(20))
    );

    let swapped = |state: &mut NodeState| state.lines.swap(30, 31);
    assert_eq!(
        fixture.audit_tampered(swapped, &[]),
        (1, "entry-out-of-order".to_owned(), Some(30))
    );

    let cut = |state: &mut NodeState| state.lines.truncate(33);
    assert_eq!(
        fixture.audit_tampered(cut, &[]),
        (1, "entries-missing".to_owned(), Some(33))
    );

    // No later entry links to the last one, so only its checkpoint reveals the change.
    let last = |state: &mut NodeState| {
        let line = String::from_utf8(state.lines.pop().unwrap()).unwrap();
        state
            .lines
            .push(line.replacen("\"nonce\":\"", "\"nonce\":\"A", 1).into());
    };
    assert_eq!(fixture.audit_tampered(last, &[]).0, 1);

    let forged = |size: u64| {
        move |state: &mut NodeState| {
            let note = state.notes.get_mut(&size).unwrap();
            let at = note.len() - 40;
            note[at] = if note[at] == b'A' { b'B' } else { b'A' };
        }
    };
    for size in [first, sealed.0] {
        assert_eq!(
            fixture.audit_tampered(forged(size), &[]).1,
            "signature-bad",
            "{size}"
        );
    }

    // A checkpoint of another size replaces the requested one.
    let other = |state: &mut NodeState| {
        let newest = state.newest().clone();
        state.notes.insert(first, newest);
    };
    assert_eq!(
        fixture.audit_tampered(other, &[]).1,
        "checkpoint-without-seal"
    );

    // An old state of the log, complete and correctly signed.
    let stale = |state: &mut NodeState| {
        state.notes.retain(|size, _| *size == first);
        state.lines.truncate(usize::try_from(first).unwrap());
    };
    assert_eq!(fixture.audit_tampered(stale, &[]).0, 0);

    let since = format!("note-{sealed}");
    assert_eq!(
        fixture.audit_tampered(stale, &["--since", &since]).1,
        "rolled-back"
    );

    let (status, code, _) = fixture.audit_tampered(stale, &["--max-age", "1d"]);
    assert_eq!((status, &*code), (4, "too-old"));
    let no_note = |state: &mut NodeState| state.newest().clear();
    assert_eq!(fixture.audit_tampered(no_note, &[]).0, 3);
}

/// Flips one random bit of an entry or a note per round.
#[test]
fn no_flipped_bit_of_a_response_is_accepted() {
    let seed = std::env::var("CANDOR_SEED").unwrap_or_else(|_| "grpc".to_owned());
    println!("CANDOR_SEED={seed}");
    let fixture = Fixture::from_sample(shared());
    let (url, state) = serve(NodeState::honest());
    for round in 0..40_u32 {
        let random = sha3_256(format!("{seed} {round}").as_bytes());
        let number = |at: usize| usize::from(u16::from_be_bytes([random[at], random[at + 1]]));
        let mut tampered = NodeState::honest();
        let (what, bytes) = if round % 3 == 0 {
            let size = *tampered
                .notes
                .keys()
                .nth(number(0) % tampered.notes.len())
                .unwrap();
            (
                format!("note {size}"),
                tampered.notes.get_mut(&size).unwrap(),
            )
        } else {
            let seq = number(0) % tampered.lines.len();
            (format!("entry {seq}"), &mut tampered.lines[seq])
        };
        let at = number(2) % bytes.len();
        let bit = number(4) % 8;
        bytes[at] ^= 1 << bit;
        *state.lock().unwrap() = tampered;

        let (status, report, _) = fixture.audit(&url, &["--token-file", "token"]);
        assert_ne!(status, 0, "{what}, byte {at}, bit {bit}: {report:#}");
        assert_ne!(report["outcome"], "proved");
    }
}

#[test]
fn records_are_checked_over_grpc_as_in_the_folder() {
    let sample = Sample::of_records("grpc");
    let fixture = Fixture::from_sample(&sample);
    let (url, _) = serve(NodeState::from_sample(&sample));
    let (_, online, _) = fixture.audit(&url, &["--token-file", "token"]);
    fixture.assert_as_folder(&online);
    assert_eq!(online["records"]["fit"], 286);
}
