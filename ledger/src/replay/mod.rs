//! A full audit: replays every entry from the first and checks it against the rules.
//!
//! ```text
//! for each entry       canonical form, position, chain, then all rules (`evolve`)
//! for each checkpoint  policy, root, fields copied from the seal, a majority of the members
//! at the end           every known root was reached, and no signed entry is missing
//! ```
//!
//! The caller supplies the entries in order, and each stored checkpoint when its size is reached.
//! This module does no I/O, so the same audit runs over a directory, an archive or a stream. It
//! keeps the state of the rules and one hash per tree level in memory.
//!
//! A full replay relies on both hash functions: SHA3-256 through the chain and SHA-256 through the
//! tree. It is the only check that proves completeness, as of the newest checkpoint.

use std::collections::VecDeque;
use std::fmt;

use crate::expiry::Step;
use crate::recovery::{Recoveries, is_by_recovery};
use crate::rules::{EvolveError, LogState};
use candor_verify::checkpoint::{Checkpoint, CosignerPublic, majority};
use candor_verify::digest::ChainHash;
use candor_verify::entry::{Body, Entry, Genesis, Member, MemberChange, Params};
use candor_verify::head::Head;
use candor_verify::ids::{Seq, TreeSize};
use candor_verify::internal::entries::unreadable;
use candor_verify::internal::lifecycle::chain_broken;
use candor_verify::internal::{check_cosigners, quoted};
use candor_verify::note::Note;
use candor_verify::policy::{GENESIS_SIZE, Policy};
use candor_verify::signature::KeySet;
use candor_verify::time::Micros;
use candor_verify::tree::{Frontier, NodeHash};
use candor_verify::verify::{Fault, Finding, NoteReport};

mod anchoring;
mod end;
mod expiries;
mod extra;
mod hashes;
pub(crate) mod parse;
mod resume;
mod state;
mod stored_stamps;
mod trust;

use anchoring::{Authority, KnownRoot, OutsideEvidence};
pub use end::LedgerReport;
use expiries::Expiries;
use extra::ExtraCheck;
use parse::{HashedEntry, Parsed, Position};
pub use parse::{Mode, ReadEntry, RecordText};
use state::State;
use trust::Trust;

/// An audit in progress.
#[derive(Debug)]
pub struct Replay<'p> {
    policy: &'p Policy,
    trust: Trust,
    /// The log's state; `None` before genesis.
    log: Option<LogState>,
    state: State,
    tree: Frontier,
    head: ChainHash,
    /// The auditor's known roots that have not been reached yet, by ascending size.
    known_roots: VecDeque<KnownRoot>,
    /// The largest known root, whether reached or not.
    known_newest: Option<KnownRoot>,
    /// Evidence from outside the operator: witnesses, time stamps and the auditor's own roots.
    outside: OutsideEvidence,
    /// Whether any known root beyond the genesis was reached and compared.
    has_compared_known_root: bool,
    /// The values that the checkpoint must match, if the last entry was a seal.
    seal: Option<SealFields>,
    /// A valid checkpoint that still lacks cosignatures from a majority of members.
    pending_majority: Option<PendingMajority>,
    /// The largest checkpoint supplied so far, whether or not the policy accepts it.
    newest: Option<(Checkpoint, NoteReport)>,
    checkpoints: u64,
    seals: u64,
    /// Seals whose checkpoint was not supplied, although it is too recent to have been pruned.
    missing_checkpoints: VecDeque<(TreeSize, Micros)>,
    /// The lowest pruning age that was ever in force.
    thinned_after_ms: u64,
    /// See [`Replay::excuse_unkept`].
    allow_missing_checkpoints: bool,
    /// See [`Replay::require_sealed_since`].
    sealed_since: Option<Micros>,
    /// See [`Replay::require_sealed_until`].
    sealed_until: Option<Micros>,
    recoveries: Recoveries,
    expiries: Expiries,
    findings: Vec<Finding>,
    caveats: Vec<String>,
    /// The entry at which the audit stopped, if it did.
    stopped: Option<Seq>,
    listener: Option<EntryListener<'p>>,
    extra_check: Option<ExtraCheck<'p>>,
    stored_stamps: Option<stored_stamps::StoredStamps<'p>>,
}

/// A callback that receives the replayed entries.
struct EntryListener<'p> {
    callback: Box<dyn FnMut(&Entry) + 'p>,
    wants_lookups: bool,
    wants_writes: bool,
}

impl fmt::Debug for EntryListener<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("EntryListener")
    }
}

#[derive(Clone, Debug)]
struct SealFields {
    seq: Seq,
    keyset: [u8; 32],
    time: Micros,
}

/// A note with valid log signatures.
#[derive(Debug)]
struct PendingMajority {
    note: Note,
    checkpoint: Checkpoint,
    keys: KeySet,
    place: String,
}

impl<'p> Replay<'p> {
    /// Starts an audit, from the first entry, of the ledger that this policy describes. The ledger
    /// must match the policy's pins.
    pub fn new(policy: &'p Policy) -> Self {
        Self::with_mode(policy, Mode::Fast)
    }

    /// Same as [`Replay::new`], in the given mode.
    pub fn with_mode(policy: &'p Policy, mode: Mode) -> Self {
        let mut replay = Self {
            policy,
            trust: Trust::new(policy),
            log: None,
            state: State::new(mode),
            tree: Frontier::default(),
            head: ChainHash::EMPTY,
            known_roots: VecDeque::new(),
            known_newest: None,
            outside: OutsideEvidence::new(!policy.witnesses().is_empty()),
            has_compared_known_root: false,
            seal: None,
            pending_majority: None,
            newest: None,
            checkpoints: 0,
            seals: 0,
            missing_checkpoints: VecDeque::new(),
            thinned_after_ms: Params::DEFAULT.thin_minute_after_ms,
            allow_missing_checkpoints: false,
            sealed_since: None,
            sealed_until: None,
            recoveries: Recoveries::default(),
            expiries: Expiries::default(),
            findings: Vec::new(),
            caveats: Vec::new(),
            stopped: None,
            listener: None,
            extra_check: None,
            stored_stamps: None,
        };

        for pin in policy.pins() {
            let tree = Head::new(&pin.origin, pin.size, pin.root);
            replay.add_known_root(tree, "a pin in the policy", Authority::Pin);
        }
        replay
    }

    /// Passes each valid entry to `listener`, for checks beyond the rules.
    #[must_use]
    pub fn watched(mut self, listener: impl FnMut(&Entry) + 'p) -> Self {
        self.listener = Some(EntryListener {
            callback: Box::new(listener),
            wants_lookups: true,
            wants_writes: true,
        });
        self
    }

    /// Passes each valid entry or stub to `check`, and reports its findings. The audit goes on after them.
    pub fn check_each(&mut self, check: impl FnMut(&ReadEntry) -> Option<Finding> + 'p) {
        self.extra_check = Some(ExtraCheck(Box::new(check)));
    }

    /// Like [`Replay::watched`], but skips most lookups, which make up most of a ledger and are
    /// costly to pass on.
    #[must_use]
    pub fn watched_but_lookups(mut self, listener: impl FnMut(&Entry) + 'p) -> Self {
        self.listener = Some(EntryListener {
            callback: Box::new(listener),
            wants_lookups: false,
            wants_writes: true,
        });
        self
    }

    /// Like [`Replay::watched_but_lookups`], but also skips most cache writes.
    #[must_use]
    pub fn watched_but_lookups_and_writes(mut self, listener: impl FnMut(&Entry) + 'p) -> Self {
        self.listener = Some(EntryListener {
            callback: Box::new(listener),
            wants_lookups: false,
            wants_writes: false,
        });
        self
    }

    /// Adds a checkpoint that the auditor saved earlier; the ledger must be consistent with it.
    /// Call this before the first entry.
    pub fn since(&mut self, place: &str, note: &[u8]) {
        if self.defer_if_keys_unknown(place, note) {
            return;
        }

        let checked = self.check_signatures(place, note);
        if checked.accepted
            && let Some(checkpoint) = checked.checkpoint
        {
            self.push_anchor(place, &checkpoint);
        }
    }

    /// The root of the entries replayed so far.
    pub fn root(&self) -> NodeHash {
        self.tree.root()
    }

    /// The findings so far. Some are made only when the audit finishes.
    pub fn findings(&self) -> &[Finding] {
        &self.findings
    }

    /// The mode to pass to [`ReadEntry::each_in`].
    pub fn mode(&self) -> Mode {
        self.state.mode()
    }

    /// The number of entries replayed so far.
    pub fn size(&self) -> TreeSize {
        self.tree.size()
    }

    /// Whether the last entry was a seal, so that a checkpoint can exist at this size.
    pub fn is_sealed_here(&self) -> bool {
        self.seal.is_some()
    }

    /// The entry at which the audit stopped, if it did. No further entries are accepted.
    pub fn stopped(&self) -> Option<Seq> {
        self.stopped
    }

    /// The log's current state; `None` before genesis.
    pub fn log(&self) -> Option<LogState> {
        self.log.clone()
    }

    /// Adds a finding made by the caller.
    pub fn report(&mut self, finding: Finding) {
        self.findings.push(finding);
    }

    /// Adds a caveat to the report.
    pub fn remark(&mut self, caveat: String) {
        self.caveats.push(caveat);
    }

    /// The size of the newest stored checkpoint, or 0 if there is none.
    pub fn sealed(&self) -> TreeSize {
        let newest = self.newest.as_ref();
        newest.map_or(TreeSize(0), |(checkpoint, _)| checkpoint.size)
    }

    /// Reports missing checkpoints as a caveat instead of a finding. Use this when fetching them
    /// one by one from a running log, which prunes old ones meanwhile. Supplied checkpoints are
    /// still checked.
    pub fn excuse_unkept(&mut self) {
        self.allow_missing_checkpoints = true;
    }

    /// Requires a checkpoint sealed at or after this time. A log seals at least every
    /// `max_silence`, so an older one means that the log has stalled or the server returns stale
    /// data.
    pub fn require_sealed_since(&mut self, time: Micros) {
        self.sealed_since = Some(time);
    }

    /// Requires that no checkpoint was sealed after this time. A postdated checkpoint would satisfy
    /// every freshness requirement, however old it really is.
    pub fn require_sealed_until(&mut self, time: Micros) {
        self.sealed_until = Some(time);
    }

    /// Stops the audit at the current position, because the following entries could not be read.
    pub fn stop(&mut self) {
        self.stopped.get_or_insert(Seq(self.size().0));
    }

    /// Replays the next entry, without its LF, and reports every tree node that it completes.
    ///
    /// Returns `false` if the entry is invalid here. The audit then stops, and a finding says why.
    pub fn push_entry(
        &mut self,
        line: &[u8],
        completed: &mut impl FnMut(u8, u64, NodeHash),
    ) -> bool {
        let mut read = ReadEntry::each_in(self.mode(), &[line]);
        read.pop()
            .is_some_and(|read| self.push_read(&read, completed))
    }

    /// Loads the state that the next few hundred entries need into the processor's cache. It saves
    /// time where the state is large, and changes nothing.
    pub fn prefetch(&self, next: &[ReadEntry]) {
        self.state.prefetch(next);
    }

    /// Like [`Replay::push_entry`], for an entry that was parsed in advance.
    pub fn push_read(
        &mut self,
        read: &ReadEntry,
        completed: &mut impl FnMut(u8, u64, NodeHash),
    ) -> bool {
        if self.stopped.is_some() {
            return false;
        }

        let applied = match read.stub() {
            Some(stub) => self.push_stub(stub, completed),
            None => self.apply_entry(read).map(|applied| {
                self.tree.push_with(applied.leaf, completed);
                self.head = applied.head;
                self.observe(applied);
            }),
        };
        if let Err(finding) = applied {
            self.stopped = finding.seq.or(Some(Seq(self.size().0)));
            self.findings.push(*finding);
            return false;
        }

        if let Some(ExtraCheck(check)) = &mut self.extra_check {
            self.findings.extend(check(read));
        }
        true
    }

    /// Checks a stored checkpoint. Call this when [`Replay::size`] equals the checkpoint's size.
    pub fn push_checkpoint(&mut self, place: &str, note: &[u8]) {
        let checked = self.check_signatures(place, note);
        self.checkpoints += 1;
        let Some(checkpoint) = &checked.checkpoint else {
            return;
        };

        self.missing_checkpoints
            .retain(|(size, _)| *size != checkpoint.size);
        if self.matches_ledger(place, checkpoint) && checked.accepted {
            self.start_majority_check(place, note, checkpoint);
            self.learn_members(&checked);
            self.learn_keys(checkpoint);
            self.observe_cosignatures(note);
        }

        // Track the newest checkpoint even if it was rejected; the findings say why.
        let newest = self.newest.as_ref().map(|(checkpoint, _)| checkpoint.size);
        if Some(checkpoint.size) > newest {
            self.newest = Some((checkpoint.clone(), checked.report));
            self.outside.record_sealed();
        }
    }

    /// Checks an entry's position, chain hash and rules, and applies it to the state.
    fn apply_entry<'r>(&mut self, read: &'r ReadEntry) -> Result<&'r HashedEntry, Box<Finding>> {
        let seq = Seq(self.size().0);
        let read = read
            .0
            .as_ref()
            .map_err(|error| Box::new(unreadable(seq, error)))?;

        let Position {
            seq: found, prev, ..
        } = read.position();
        if found != seq {
            let problem = format!(
                "entry {seq} is missing or out of order: a different entry is at this position"
            );
            let finding = Finding::tampered("entry-out-of-order", seq, problem);
            return Err(Box::new(finding.diff(seq, found)));
        }

        if prev != self.head {
            return Err(Box::new(chain_broken(&read.entry(), self.head)));
        }

        let to_finding = |error: EvolveError| rule_finding(seq, &error);
        let accounting = &mut self.expiries.accounting;
        let Step { context, removed } = match &read.parsed {
            Parsed::Other(other) => accounting.push(&other.entry).map_err(to_finding)?,
            _ => Step {
                context: accounting.context(),
                removed: None,
            },
        };

        self.state
            .apply(&mut self.log, read, &context)
            .map_err(to_finding)?;
        if let Some((expiry, _)) = removed {
            self.expiries.removed.push(expiry);
        }
        Ok(read)
    }

    /// Updates the audit's own state after an entry was applied, and notifies the listener.
    fn observe(&mut self, read: &HashedEntry) {
        self.seal = None;
        let is_wanted = match &read.parsed {
            Parsed::Lookup(_) => self
                .listener
                .as_ref()
                .is_some_and(|listener| listener.wants_lookups),
            Parsed::Write(_) => self
                .listener
                .as_ref()
                .is_some_and(|listener| listener.wants_writes),
            Parsed::Record(_) => true,
            Parsed::Other(other) => {
                self.observe_log_entry(&other.entry);
                true
            }
        };

        match &read.parsed {
            Parsed::Other(other) => self.update_outside_evidence(&other.entry),
            Parsed::Record(record)
                if anchoring::is_system_tenant(&record.envelope.caller.tenant) =>
            {
                self.update_outside_evidence(&record.to_entry());
            }
            // A tenant's lookup, write or record is never housekeeping and stores no head.
            _ => self.outside.require_witnessing(self.size()),
        }

        if !self.known_roots.is_empty() {
            self.check_known_roots();
        }
        if is_wanted && let Some(listener) = &mut self.listener {
            (listener.callback)(&read.entry());
        }
    }

    /// Follows the log's entries about itself: genesis, seals, members, keys and parameters.
    fn observe_log_entry(&mut self, entry: &Entry) {
        self.recoveries.push(entry);
        match &entry.body {
            Body::Genesis(genesis) => self.check_genesis(genesis),
            Body::Seal(seal) => {
                self.require_majority();
                self.observe_seal(entry, seal.keyset);
            }
            Body::Member(change) => {
                // The copy that was restored need not have had every recent checkpoint. The report
                // names the restore instead.
                if matches!(change, MemberChange::Join(_)) && is_by_recovery(entry) {
                    self.missing_checkpoints.clear();
                }
                self.recount_majority();
            }
            Body::Keys(change) => self.observe_rotation(change),
            Body::Params(change) => {
                let after_ms = change.params.thin_minute_after_ms;
                self.thinned_after_ms = self.thinned_after_ms.min(after_ms);
            }
            _ => (),
        }
    }

    /// Checks that the auditor trusts the first key set, from which all later ones derive.
    fn check_genesis(&mut self, genesis: &Genesis) {
        self.thinned_after_ms = genesis.params.thin_minute_after_ms;
        self.retain_known_roots(&genesis.origin);

        let is_listed = |id: [u8; 32]| self.policy.keysets().iter().any(|keys| keys.id() == id);
        let seq = Seq(0);
        match genesis.keys.key_set(&genesis.origin) {
            Ok(keys) if is_listed(keys.id()) => (),
            Ok(keys) => {
                let problem = format!(
                    "the policy does not list the initial key set of {}",
                    quoted(&genesis.origin)
                );
                let finding = Finding::at(Fault::PolicyNotMet, "keyset-not-named", seq, problem);
                let ids = self
                    .policy
                    .keysets()
                    .iter()
                    .map(|keys| hex::encode(keys.id()));
                let expected = ids.collect::<Vec<_>>().join(" or ");
                self.findings
                    .push(finding.diff(expected, hex::encode(keys.id())));
            }
            Err(error) => {
                self.findings
                    .push(Finding::tampered("entry-malformed", seq, error.to_string()));
            }
        }
    }

    /// Keeps only this log's known roots. Pins may belong to other logs, but a supplied checkpoint
    /// must belong to this one.
    fn retain_known_roots(&mut self, origin: &str) {
        for known in &self.known_roots {
            if known.tree.origin == origin || known.authority == Authority::Pin {
                continue;
            }

            let problem = format!("{} belongs to a different log", known.source);
            let fault = Fault::OtherQuestion;
            let code = "other-origin";
            let finding = Finding::new(fault, code, known.source.clone(), problem);
            self.findings
                .push(finding.diff(quoted(origin), quoted(&known.tree.origin)));
        }

        self.known_roots.retain(|known| known.tree.origin == origin);

        // The genesis pin says nothing about the ledger's length.
        if let Some(newest) = self.known_roots.back()
            && newest.tree.size > GENESIS_SIZE
        {
            self.known_newest = Some(newest.clone());
        }
    }

    fn observe_seal(&mut self, entry: &Entry, keyset: [u8; 32]) {
        self.seals += 1;
        self.trust.record_sealed(self.size());
        self.seal = Some(SealFields {
            seq: entry.seq,
            keyset,
            time: entry.time,
        });
        self.missing_checkpoints
            .push_back((self.size(), entry.time));

        let may_be_pruned = |time: &Micros| time.plus_millis(self.thinned_after_ms) < entry.time;
        while self
            .missing_checkpoints
            .front()
            .is_some_and(|(_, time)| may_be_pruned(time))
        {
            self.missing_checkpoints.pop_front();
        }
    }

    /// Compares each signed line of the checkpoint with the replayed state, and reports mismatches.
    fn matches_ledger(&mut self, place: &str, checkpoint: &Checkpoint) -> bool {
        let size = self.size();
        let seal = match &self.seal {
            Some(seal) if checkpoint.size == size => seal.clone(),
            _ => {
                let problem = "there is no seal at the checkpoint's size";
                let code = "checkpoint-without-seal";
                let finding = Finding::new(Fault::Tampered, code, place, problem);
                self.findings
                    .push(finding.diff(format_args!("a seal at {size}"), checkpoint.size));
                return false;
            }
        };

        let root = self.tree.root();
        let lines = [
            ("root", root.to_string(), checkpoint.root.to_string()),
            ("chain", self.head.to_string(), checkpoint.chain.to_string()),
            (
                "keyset",
                hex::encode(seal.keyset),
                hex::encode(checkpoint.keyset),
            ),
            (
                "sealed",
                seal.time.to_string(),
                checkpoint.sealed.to_string(),
            ),
        ];

        let mut matches_ledger = true;
        for (line, expected, found) in lines {
            if expected != found {
                let problem = format!("the `{line}` line of {place} does not match the entries");
                let code = "checkpoint-contradicts-ledger";
                let finding = Finding::tampered(code, seal.seq, problem);
                self.findings.push(finding.diff(expected, found));
                matches_ledger = false;
            }
        }
        matches_ledger
    }

    /// Requires cosignatures from a majority of the ledger's members. Membership can change between
    /// the checkpoint and the next seal, and only the Raft log shows which set the nodes counted,
    /// so any set from that interval is accepted.
    fn start_majority_check(&mut self, place: &str, note: &[u8], checkpoint: &Checkpoint) {
        let keys = self
            .policy()
            .keysets()
            .iter()
            .find(|keys| keys.id() == checkpoint.keyset);
        let (Some(keys), Ok(note)) = (keys.cloned(), Note::parse(note)) else {
            return;
        };

        self.pending_majority = Some(PendingMajority {
            note,
            checkpoint: checkpoint.clone(),
            keys,
            place: place.to_owned(),
        });
        self.recount_majority();
    }

    /// Counts the pending checkpoint's cosignatures against the current members.
    fn recount_majority(&mut self) {
        let cosigners = self.cosigners();
        if cosigners.is_empty() {
            return;
        }
        let Some(pending) = &self.pending_majority else {
            return;
        };

        let PendingMajority {
            note,
            checkpoint,
            keys,
            ..
        } = pending;
        match check_cosigners(note, checkpoint.clone(), keys, &cosigners) {
            Ok(verified) if verified.vouched.len() >= majority(cosigners.len()) => {
                self.pending_majority = None;
            }
            // Too few so far, but the membership may still change before the next seal.
            Ok(_) => (),
            Err(error) => {
                let code = "signature-bad";
                let place = pending.place.clone();
                let finding = Finding::new(Fault::Tampered, code, place, error.to_string());
                self.findings.push(finding);
                self.pending_majority = None;
            }
        }
    }

    /// Returns the current members according to the ledger.
    fn cosigners(&self) -> Vec<CosignerPublic> {
        let Some(log) = &self.log else {
            return Vec::new();
        };
        let cosigner =
            |member: &Member| CosignerPublic::new(&log.origin, member.node, member.cosigner);
        log.members.iter().map(cosigner).collect()
    }

    /// Reports a checkpoint that still lacks a majority at the next seal or at the end of the
    /// audit.
    fn require_majority(&mut self) {
        if let Some(PendingMajority {
            place, checkpoint, ..
        }) = self.pending_majority.take()
        {
            if let Some(finding) = self.trust.take_unmet_quorum(&place) {
                self.findings.push(finding);
                return;
            }

            let size = checkpoint.size;
            let problem = format!(
                "the checkpoint of size {size} was not cosigned by a majority of the \
                     ledger's members"
            );
            let code = "majority-not-met";
            self.findings
                .push(Finding::new(Fault::Tampered, code, place, problem));
        }
    }
}

fn rule_finding(seq: Seq, error: &EvolveError) -> Box<Finding> {
    let (fault, code) = match error {
        EvolveError::Broken { .. } => (Fault::Tampered, "rule-broken"),
        EvolveError::NotUnderstood { .. } => (Fault::NotUnderstood, "entry-not-understood"),
        EvolveError::View(_) => (Fault::NotUnderstood, "state-not-readable"),
    };
    let problem = candor_verify::escape::escaped(&error.to_string()).to_string();
    Box::new(Finding::at(fault, code, seq, problem))
}
