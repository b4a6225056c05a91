//! The witness of c2sp.org/tlog-witness: it cosigns a log's head only if that extends the last head
//! that it cosigned.

use std::collections::BTreeMap;
use std::sync::Arc;

use candor_ledger::head::Head;
use candor_ledger::ids::TreeSize;
use candor_ledger::note::{Note, NoteSignature, VerifierKey};
use candor_ledger::tree::{NodeHash, empty_root, verify_consistency};
use candor_runtime::now;
use parking_lot::Mutex;

use super::alarm::{Accusation, Alarms};
use super::error::WatchError;
use super::keys::WatcherKeys;
use super::logs::LogKeys;
use super::metrics::{Metrics, origin_label};
use super::replayed::{Position, ReplayedLedger, StallReason};
use super::state_dir::{StateDir, origin_hash};
use crate::misbehaviour::{Proof, parse_hash};

/// The protocol's limit for a consistency proof.
const PATH_MAX: usize = 63;

/// The keys and the state of every witnessed log.
pub(super) struct Witness {
    keys: WatcherKeys,
    /// By origin hash.
    logs: BTreeMap<String, Log>,
    ledger: Option<Arc<ReplayedLedger>>,
    dir: Arc<StateDir>,
    alarms: Arc<Alarms>,
    metrics: Arc<Metrics>,
}

struct Log {
    keys: Vec<VerifierKey>,
    /// Locked from the comparison until the new head is durable.
    latest: Mutex<Option<(Head, Note)>>,
}

/// A request whose note a known log has signed.
pub(super) struct CosignRequest {
    old: TreeSize,
    path: Vec<NodeHash>,
    pub(super) head: Head,
    /// The note, with only the signatures that were verified.
    note: Note,
}

/// The reasons to refuse a cosignature.
#[derive(Debug)]
pub(super) enum Refusal {
    Malformed(String),
    UnknownLog,
    NotSigned,
    /// The request does not start at this size, which the witness has.
    OtherSize(TreeSize),
    Inconsistent(String),
    /// The replay has not reached the head. Without a reason, it is merely behind.
    NotReplayed(Option<StallReason>),
    Failed(WatchError),
}

impl From<WatchError> for Refusal {
    fn from(error: WatchError) -> Self {
        Self::Failed(error)
    }
}

pub(super) fn file_name(origin: &str) -> String {
    format!("cosigned/{}", origin_hash(origin))
}

fn parse_note(text: &str) -> Result<(Head, Note), String> {
    let note = Note::parse(text.as_bytes()).map_err(|error| error.to_string())?;
    let head = Head::parse_prefix(&note.text).map_err(|error| error.to_string())?;
    Ok((head, note))
}

/// Splits a request into its old size, its consistency path and its note.
pub fn parse_request(body: &[u8]) -> Option<(TreeSize, Vec<NodeHash>, &str)> {
    let (before, note) = str::from_utf8(body).ok()?.split_once("\n\n")?;
    let mut lines = before.split('\n');
    let size = lines.next()?.strip_prefix("old ")?;
    // Only the canonical form counts: no sign, and no leading zero.
    let old = size
        .parse()
        .ok()
        .filter(|old: &u64| old.to_string() == size)?;

    let path: Vec<_> = lines.map(parse_hash).collect::<Option<_>>()?;
    if path.len() > PATH_MAX {
        return None;
    }
    Some((TreeSize(old), path, note))
}

impl Witness {
    /// Loads the last cosigned head of each log. An unreadable one is an error, because starting
    /// over would accept a fork.
    pub(super) fn open(
        keys: WatcherKeys,
        log_keys: LogKeys,
        ledger: Option<Arc<ReplayedLedger>>,
        dir: Arc<StateDir>,
        alarms: Arc<Alarms>,
        metrics: Arc<Metrics>,
    ) -> Result<Self, WatchError> {
        let mut logs = BTreeMap::new();
        for (origin, keys) in log_keys {
            let name = file_name(&origin);
            let latest = dir
                .read(&name)?
                .map(|text| parse_note(&text))
                .transpose()
                .map_err(|error| WatchError::file(&dir.path(&name), error))?;
            let size = latest.as_ref().map_or(0, |(head, _)| head.size.0);
            metrics
                .cosigned_size
                .get_or_create(&origin_label(&origin))
                .set(size);
            let latest = Mutex::new(latest);
            logs.insert(origin_hash(&origin), Log { keys, latest });
        }

        Ok(Self {
            keys,
            logs,
            ledger,
            dir,
            alarms,
            metrics,
        })
    }

    /// Returns the newest cosigned note of the log with this origin hash.
    pub(super) fn latest(&self, hash: &str) -> Option<String> {
        let latest = self.logs.get(hash)?.latest.lock();
        latest.as_ref().map(|(_, note)| note.encode())
    }

    /// Returns the replay, if the log is the followed ledger.
    pub(super) fn replayed_ledger(&self, origin: &str) -> Option<&ReplayedLedger> {
        self.ledger
            .as_deref()
            .filter(|ledger| ledger.origin == origin)
    }

    fn find_log(&self, origin: &str) -> Result<&Log, Refusal> {
        self.logs
            .get(&origin_hash(origin))
            .ok_or(Refusal::UnknownLog)
    }

    /// Parses a request and verifies the log's signature.
    pub(super) fn authenticate(&self, body: &[u8]) -> Result<CosignRequest, Refusal> {
        let expected = "expected `old SIZE`, up to 63 hashes, an empty line and a signed note";
        let (old, path, note) =
            parse_request(body).ok_or_else(|| Refusal::Malformed(expected.to_owned()))?;
        let (head, mut note) = parse_note(note).map_err(Refusal::Malformed)?;

        let mut verified = Vec::new();
        for key in &self.find_log(&head.origin)?.keys {
            let lines: Vec<_> = note
                .signatures
                .iter()
                .filter(|line| key.names(line))
                .collect();
            if lines
                .iter()
                .any(|line| key.verify(&note.text, &line.blob).is_err())
            {
                return Err(Refusal::NotSigned);
            }
            if let Some(&line) = lines.first() {
                verified.push(line.clone());
            }
        }

        if verified.is_empty() {
            return Err(Refusal::NotSigned);
        }
        note.signatures = verified;
        if old > head.size {
            let problem = "the old size is greater than the note's size";
            return Err(Refusal::Malformed(problem.to_owned()));
        }

        // A checker's cosignature would cover extension lines too, which nothing has checked.
        if self.replayed_ledger(&head.origin).is_some() && note.text != head.text() {
            let problem = "expected a head of three lines";
            return Err(Refusal::Malformed(problem.to_owned()));
        }

        self.check_no_alarm(&head.origin)?;
        Ok(CosignRequest {
            old,
            path,
            head,
            note,
        })
    }

    fn check_no_alarm(&self, origin: &str) -> Result<(), Refusal> {
        if self.alarms.explanation(origin).is_some() {
            return Err(misbehaved());
        }
        Ok(())
    }

    /// Cosigns a head and stores it. For the followed ledger, `position` must cover the head.
    pub(super) fn cosign(
        &self,
        request: CosignRequest,
        position: Option<&Position>,
    ) -> Result<Vec<NoteSignature>, Refusal> {
        let origin = request.head.origin.clone();
        let mut latest = self.find_log(&origin)?.latest.lock();
        self.check_no_alarm(&origin)?;
        if request.head.size == TreeSize(0) && request.head.root != empty_root() {
            let problem = "a note of size 0 must have the root of the empty tree";
            return Err(Refusal::Inconsistent(problem.to_owned()));
        }

        let mut keys = vec![&self.keys.witness];
        if let Some(ledger) = self.replayed_ledger(&origin) {
            let position =
                position.ok_or_else(|| Refusal::NotReplayed(*ledger.stall_reason.borrow()))?;
            self.check_replayed(ledger, position, &request)?;

            // The checker's key also vouches for the declarations that are open at the head.
            if position
                .checked_from
                .is_some_and(|size| size <= request.head.size)
            {
                keys.push(&self.keys.checker);
            }
        }
        self.check_extends(latest.as_ref(), &request)?;

        let CosignRequest { head, mut note, .. } = request;
        let lines = keys
            .iter()
            .map(|key| key.cosign(&note.text, now().as_seconds()))
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| WatchError::Fatal(error.to_string()))?;
        note.signatures.extend(lines.iter().cloned());
        let size = head.size;
        let text = note.encode();

        // A write that fails may still have reached the disk, so the new head binds either way.
        *latest = Some((head, note));
        if let Err(error) = self.dir.write(&file_name(&origin), &text) {
            if let Some((_, note)) = latest.as_mut() {
                note.signatures.retain(|line| !lines.contains(line));
            }
            return Err(error.into());
        }

        let label = origin_label(&origin);
        self.metrics.cosigned_size.get_or_create(&label).set(size.0);
        Ok(lines)
    }

    /// Checks that the head is that of the replayed entries.
    fn check_replayed(
        &self,
        ledger: &ReplayedLedger,
        position: &Position,
        CosignRequest { head, note, .. }: &CosignRequest,
    ) -> Result<(), Refusal> {
        let compared = ledger.contradiction(&position.signed, &note.encode(), head.size, head.root);
        // The follower has started again, so the tree may have been read while it was written.
        if ledger.position().is_none() {
            return Err(Refusal::NotReplayed(None));
        }

        let Some(accusation) = compared? else {
            return Ok(());
        };
        self.alarms
            .raise(&head.origin, accusation, position.changes.clone());
        Err(misbehaved())
    }

    /// Checks that the head extends the last cosigned one.
    fn check_extends(
        &self,
        latest: Option<&(Head, Note)>,
        request: &CosignRequest,
    ) -> Result<(), Refusal> {
        let head = &request.head;
        let path = &request.path;
        let size = latest.map_or(TreeSize(0), |(latest, _)| latest.size);
        if request.old != size {
            return Err(Refusal::OtherSize(size));
        }

        let (latest, note) = match latest {
            Some(latest) if size > TreeSize(0) => latest,
            // Nothing but the empty tree was cosigned so far, and every head extends that.
            _ if path.is_empty() => return Ok(()),
            _ => {
                let problem = "the proof from size 0 must be empty";
                return Err(Refusal::Inconsistent(problem.to_owned()));
            }
        };

        // Any other failure proves nothing, because anyone can add a wrong path to a genuine note.
        if head.size == size && head.root != latest.root {
            let proof = Proof::Fork {
                smaller: note.encode(),
                larger: request.note.encode(),
                root: head.root.to_string(),
                path: Vec::new(),
            };
            let explanation = format!("the log signed two different trees of size {size}");
            self.alarms
                .raise(&head.origin, Accusation { explanation, proof }, Vec::new());
            return Err(misbehaved());
        }

        verify_consistency(size, &latest.root, head.size, &head.root, path)
            .map_err(|error| Refusal::Inconsistent(format!("invalid consistency proof: {error}")))
    }
}

fn misbehaved() -> Refusal {
    Refusal::Inconsistent("this log misbehaved, and is no longer cosigned".to_owned())
}
