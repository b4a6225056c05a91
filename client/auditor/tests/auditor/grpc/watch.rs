//! Runs `candor-audit watch` against honest and dishonest ledgers, and as a witness.

use std::fmt::Write as _;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use candor_ledger::canonical::Object;
use candor_ledger::digest::sha256_parts;
use candor_ledger::entry::{
    Body, Content, Erase, KeysChange, LogKeys, Member, MemberChange, RecordAdd, RulesChange,
    Subject, reserved,
};
use candor_ledger::head::Head;
use candor_ledger::ids::{NodeId, Seq, TreeSize};
use candor_ledger::internal::expiry::{UNJUDGED, VIOLATION};
use candor_ledger::internal::{ObjectExt as _, base64};
use candor_ledger::note::{Note, NoteSignature, VerifierKey};
use candor_ledger::rules::{AddRecord, EraseValue, Operation, RULES_V3, RULES_V4, Request};
use candor_ledger::signing::{CosignerKey, HeadKey, SigningKeys, WitnessKey};
use candor_ledger::tree::{consistency_path, root_at};
use reqwest::Method;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{NodeState, TOKEN, serve};
use crate::expiry::false_expiries;
use candor_test_support::expired::{self, CASE};
use candor_test_support::indexed::{self, PlainRun};
use candor_test_support::sample::{ORIGIN, Sample, TENANT, bytes_from, request_id};

const FOLLOW: [&str; 7] = [
    "watch",
    "--state",
    "state",
    "--trust",
    "policy",
    "--token-file",
    "token",
];

/// An auditor's directory, with a policy, a token and the keys of a watcher.
struct Outsider {
    dir: TempDir,
    keys: Value,
}

/// A running watcher, which is killed with SIGKILL when it is dropped.
struct Watcher {
    child: Child,
    url: String,
}

fn head_key() -> HeadKey {
    HeadKey::generate(ORIGIN, &mut bytes_from("head")).unwrap()
}

impl Outsider {
    fn from_sample(sample: &Sample) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let keys = Value::Null;
        let head = format!("head {}\n", head_key().verifier_key());
        let policy = sample.policy().with_lines(&head).unwrap();
        fs::write(dir.path().join("policy"), policy.to_text()).unwrap();
        fs::write(dir.path().join("token"), TOKEN).unwrap();
        let mut outsider = Self { dir, keys };
        outsider.keys = outsider
            .run(&["watch", "--state", "state", "--init", "w.example"])
            .1;
        outsider
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_candor-audit"));
        command.current_dir(self.dir.path()).args(arguments);
        command
    }

    /// Returns the exit status, and the report or else the error message.
    fn run(&self, arguments: &[&str]) -> (i32, Value) {
        let output = self
            .command(arguments)
            .args(["--output", "json"])
            .output()
            .unwrap();
        let message = || String::from_utf8_lossy(&output.stderr).into();
        let report = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| message());
        (output.status.code().unwrap(), report)
    }

    fn once(&self, node: NodeState) -> (i32, Value) {
        self.run(&[&FOLLOW[..], &["--once", &serve(node).0]].concat())
    }

    #[track_caller]
    fn assert_follows(&self, sample: &Sample) {
        let (status, report) = self.once(NodeState::from_sample(sample));
        assert_eq!(
            (status, report["size"].as_u64()),
            (0, Some(sample.sealed().0)),
            "{report}"
        );
    }

    #[track_caller]
    fn assert_accuses(&self, sample: &Sample, words: &str) {
        let (status, report) = self.once(NodeState::from_sample(sample));
        let explanation = report["misbehaviour"].as_str().unwrap_or_default();
        assert!(status == 1 && explanation.contains(words), "{report}");
    }

    /// Asks a watcher of this ledger to cosign heads in turn, and returns the keys that signed each.
    fn cosign(&self, sample: &Sample, old: u64, sizes: &[u64], more: &[&str]) -> Vec<String> {
        let url = serve(NodeState::from_sample(sample)).0;
        let watcher = self.start(&[&FOLLOW[..], &[url.as_str()], more].concat());
        let olds = [old].into_iter().chain(sizes.iter().copied());
        let cosign = |(old, size): (u64, &u64)| {
            let (status, lines) = watcher.post_until_replayed(&request(sample, old, *size));
            assert_eq!(status, 200, "{lines}");
            self.signers(&head(sample, *size), &lines).join(" ")
        };
        olds.zip(sizes).map(cosign).collect()
    }

    fn proof(&self) -> String {
        let name = format!("state/misbehaviour/{}.json", origin_hash());
        self.dir.path().join(name).display().to_string()
    }

    /// Checks the misbehaviour file with the first policy, as a third party would.
    fn check_proof(&self) -> (i32, String) {
        let (status, report) = self.run(&["misbehaviour", &self.proof(), "--trust", "policy"]);
        (status, report["verified"].to_string())
    }

    fn start(&self, arguments: &[&str]) -> Watcher {
        let mut command = self.command(arguments);
        command
            .args(["--listen", "127.0.0.1:0"])
            .stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut log = BufReader::new(child.stderr.take().unwrap())
            .lines()
            .map(Result::unwrap);
        let url = log.find_map(|line| Some(line.split_once("listening on ")?.1.to_owned()));
        std::thread::spawn(|| log.count());
        Watcher {
            child,
            url: url.unwrap(),
        }
    }

    /// Returns which of the watcher's keys cosigned a head.
    fn signers(&self, head: &Note, response: &str) -> Vec<&'static str> {
        let lines: Vec<_> = response
            .lines()
            .map(|line| NoteSignature::parse(line).unwrap())
            .collect();
        let signed = |role: &&str| {
            let key = VerifierKey::parse(self.keys[role].as_str().unwrap()).unwrap();
            lines
                .iter()
                .any(|line| key.names(line) && key.verify(&head.text, &line.blob).is_ok())
        };
        ["checker", "witness"].into_iter().filter(signed).collect()
    }
}

impl Watcher {
    fn send(&self, method: Method, path: &str, body: &str) -> (u16, String) {
        let url = format!("{}/{path}", self.url).parse().unwrap();
        let http = candor_runtime::client::builder_for(&url, None).unwrap();
        let request = http.build().unwrap().request(method, url);
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let response = request.body(body.to_owned()).send().await.unwrap();
            (response.status().as_u16(), response.text().await.unwrap())
        })
    }

    fn post(&self, body: &str) -> (u16, String) {
        self.send(Method::POST, "add-checkpoint", body)
    }

    /// Posts a request, and repeats it while the replay has not got that far.
    fn post_until_replayed(&self, body: &str) -> (u16, String) {
        let mut responses = std::iter::repeat_with(|| self.post(body)).take(100);
        responses.find(|(status, _)| *status != 503).unwrap()
    }

    fn get(&self, path: &str) -> String {
        self.send(Method::GET, path, "").1
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

fn origin_hash() -> String {
    hex::encode(sha256_parts(&[ORIGIN.as_bytes()]))
}

fn head(sample: &Sample, size: u64) -> Note {
    let root = root_at(&sample.nodes, TreeSize(size)).unwrap();
    head_key()
        .sign(&Head::new(ORIGIN, TreeSize(size), root))
        .unwrap()
}

/// Returns the request to cosign a head.
fn request(sample: &Sample, old: u64, size: u64) -> String {
    let mut body = format!("old {old}\n");
    let path = consistency_path(&sample.nodes, TreeSize(old), TreeSize(size));
    for hash in path.unwrap_or_default() {
        writeln!(body, "{hash}").unwrap();
    }
    format!("{body}\n{}", head(sample, size).encode())
}

/// Returns a ledger with these outputs from entry 2 on. All such ledgers have the same keys.
fn history(outputs: &[&str]) -> Sample {
    let mut sample = Sample::new("watch");
    for (at, output) in outputs.iter().enumerate() {
        sample.write(&at.to_string(), output.as_bytes());
        sample.seal();
    }
    sample
}

#[test]
fn a_wrong_ledger_clock_is_reported_but_is_no_misbehaviour() {
    let mut ahead = Sample::new("clock");
    ahead.move_clock(100 * 365 * 86_400);
    ahead.seal();
    let mut behind = Sample::new("clock");
    let rules = Body::Rules(RulesChange { rules: RULES_V3 });
    behind.push_by("operator", Subject::Ledger, rules);
    let outsider = Outsider::from_sample(&behind);
    let key = fs::read_to_string(outsider.dir.path().join("state/checker.key")).unwrap();
    let key = WitnessKey::parse_secret_text(&key).unwrap();
    let mut note = Note::parse(behind.head(behind.sealed(), &[]).as_bytes()).unwrap();
    let next_day = behind.entries[0].time.as_seconds() + 86_400;
    note.signatures
        .push(key.cosign(&note.text, next_day).unwrap());

    let record = Object::from([("note", base64(note.encode().as_bytes()).into())]);
    behind.record_of(reserved::TENANT, "decision:head", reserved::HEAD, record);
    behind.seal();
    for (outsider, sample, code) in [
        (Outsider::from_sample(&ahead), &ahead, "clock-ahead"),
        (outsider, &behind, "clock-behind"),
    ] {
        let (status, report) = outsider.once(NodeState::from_sample(sample));
        let found = (status, report["findings"][0]["code"].as_str());
        assert_eq!(found, (4, Some(code)), "{report}");
        assert!(report["misbehaviour"].is_null());
    }
}

#[test]
fn the_checker_cosigns_only_what_it_replayed_and_nothing_after_a_fork() {
    let first = history(&["a"]);
    let grown = history(&["a", "declined", "c"]);
    let outsider = Outsider::from_sample(&first);
    let (url, node) = serve(NodeState::from_sample(&first));
    let arguments = [&FOLLOW[..], &[&url]].concat();
    let watcher = outsider.start(&arguments);
    let (status, lines) = watcher.post_until_replayed(&request(&first, 0, 4));
    assert_eq!(status, 200, "{lines}");
    assert_eq!(
        outsider.signers(&head(&first, 4), &lines),
        ["checker", "witness"]
    );
    assert_eq!(
        watcher.post(&request(&grown, 4, 8)).0,
        503,
        "the node lacks these entries"
    );
    assert_eq!(
        outsider.run(&[&arguments[..], &["--once"]].concat()).0,
        3,
        "the state is locked"
    );

    // After a kill it needs only the new entries, and knows what it has cosigned.
    drop(watcher);
    let mut pruned = NodeState::from_sample(&grown);
    pruned.lines[..4].fill(Vec::new());
    *node.lock().unwrap() = pruned;
    let watcher = outsider.start(&arguments);
    assert_eq!(
        watcher.post_until_replayed(&request(&grown, 0, 8)),
        (409, "4\n".to_owned())
    );
    assert_eq!(watcher.post(&request(&grown, 4, 8)).0, 200);
    assert!(
        watcher
            .get("metrics")
            .contains("\ncandor_watch_replayed_size 8\n")
    );

    let forged = history(&["a", "approved", "c", "d"]);
    *node.lock().unwrap() = NodeState::from_sample(&forged);
    drop(watcher);
    outsider.assert_accuses(&forged, "rewritten from entry 4 on");
    assert_eq!(outsider.check_proof().0, 1);
    *node.lock().unwrap() = NodeState::from_sample(&grown);
    let watcher = outsider.start(&arguments);
    assert_eq!(watcher.post(&request(&grown, 8, 8)).0, 422);

    let alarm = format!("candor_watch_misbehaviour{{origin=\"{ORIGIN}\"}} 1");
    assert!(watcher.get("metrics").contains(&alarm));

    // A watcher cannot frame a log with notes that agree, or with an invented root.
    let mut file: Value = serde_json::from_slice(&fs::read(outsider.proof()).unwrap()).unwrap();
    file["proof"]["smaller"] = forged.notes[&8].as_str().into();
    fs::write(outsider.proof(), file.to_string()).unwrap();
    assert!(matches!(outsider.check_proof(), (3, reason) if reason.contains("are consistent")));
    file["proof"]["root"] = grown.nodes.root().to_string().into();
    fs::write(outsider.proof(), file.to_string()).unwrap();
    assert!(matches!(outsider.check_proof(), (3, reason) if reason.contains("path is invalid")));
}

#[test]
fn a_head_or_an_older_checkpoint_of_another_history_is_a_fork() {
    let genuine = history(&["declined", "b"]);
    let forged = history(&["approved"]);
    let outsider = Outsider::from_sample(&genuine);
    outsider.assert_follows(&genuine);
    let (status, _) = outsider.once(NodeState::from_sample(&history(&["declined"])));
    assert_eq!(status, 0, "a node that lags proves nothing");
    outsider.assert_accuses(&forged, "two histories");
    assert_eq!(outsider.check_proof().0, 1);

    // The remembered checkpoint also outlasts a rebuild of the state.
    fs::remove_file(outsider.proof()).unwrap();
    fs::remove_dir_all(outsider.dir.path().join("state/replay")).unwrap();
    outsider.assert_accuses(&history(&["approved", "b", "c"]), "two histories");

    let outsider = Outsider::from_sample(&genuine);
    let watcher =
        outsider.start(&[&FOLLOW[..], &[&serve(NodeState::from_sample(&genuine)).0]].concat());
    assert_eq!(watcher.post_until_replayed(&request(&forged, 0, 4)).0, 422);
    assert_eq!(outsider.check_proof().0, 1);
}

#[test]
fn entries_and_checkpoints_that_the_log_did_not_sign_change_nothing() {
    let genuine = history(&["a", "declined"]);
    let mut forged = history(&["a", "approved"]);
    let outsider = Outsider::from_sample(&genuine);
    outsider.assert_follows(&history(&["a"]));
    let mut wrong_entries = NodeState::from_sample(&genuine);
    wrong_entries.lines.clone_from(&forged.lines);
    assert_eq!(outsider.once(wrong_entries).0, 3);
    forged.keep_checkpoint(TreeSize(6), &[1]);
    assert_eq!(outsider.once(NodeState::from_sample(&forged)).0, 4);
    outsider.assert_follows(&genuine);
    assert_eq!(outsider.once(NodeState::from_sample(&forged)).0, 4);

    // The stored state is worth nothing under a policy that does not accept it.
    let policy = outsider.dir.path().join("policy");
    let pinned = genuine.policy().with_genesis(ORIGIN, forged.nodes.root());
    for other in [Sample::empty("other keys").policy(), pinned] {
        fs::write(&policy, other.to_text()).unwrap();
        assert_eq!(outsider.once(NodeState::from_sample(&genuine)).0, 4);
    }
}

/// Replaces all members and rotates the keys twice, then writes this output.
fn changed(output: &str, mut at_each_stage: impl FnMut(&Sample)) -> Sample {
    let mut sample = Sample::new("watch");
    for new in 4..=6 {
        let key = CosignerKey::generate(ORIGIN, NodeId(new), &mut bytes_from(&new.to_string()));
        let key = key.unwrap();
        let node = NodeId(new);
        let join = MemberChange::Join(Member {
            node,
            cosigner: key.public().key,
        });
        sample.cosigners.push(key);
        for change in [join, MemberChange::Leave(NodeId(new - 3))] {
            sample.push_by("operator", Subject::Ledger, Body::Member(change));
            sample.seal_by(&[new - 2, new - 1, new]);
        }

        if new > 4 {
            let next =
                SigningKeys::generate(ORIGIN, &mut bytes_from(&format!("set {new}"))).unwrap();
            let keys = LogKeys::of(next.key_set());
            let reason = "scheduled".to_owned();
            sample.push_by(
                "operator",
                Subject::Ledger,
                Body::Keys(Box::new(KeysChange { keys, reason })),
            );
            sample.write(&new.to_string(), b"between the rotation and its seal");
            sample.seal_by(&[new - 1, new]);
            sample.keys = next;
            at_each_stage(&sample);
        }
    }

    sample.write("last", output.as_bytes());
    sample.seal_by(&[5, 6]);
    sample
}

#[test]
fn the_first_policy_follows_new_members_and_keys_and_still_checks_the_proof() {
    let outsider = Outsider::from_sample(&Sample::empty("watch"));
    let mut genuine = changed("declined", |sample| outsider.assert_follows(sample));
    outsider.assert_follows(&genuine);
    Outsider::from_sample(&Sample::empty("watch")).assert_follows(&genuine);

    genuine.keys = Sample::empty("watch").keys;
    genuine.seal_by(&[5, 6]);
    assert_eq!(
        outsider.once(NodeState::from_sample(&genuine)).0,
        4,
        "the first keys are retired"
    );
    outsider.assert_accuses(&changed("approved", |_| ()), "two histories");
    assert_eq!(outsider.check_proof().0, 1);
}

#[test]
fn a_recovery_is_followed_only_under_a_policy_that_names_the_new_members() {
    let mut sample = Sample::new("watch");
    let outsider = Outsider::from_sample(&sample);
    let change = |sample: &mut Sample, change| {
        sample.push_by("recovery", Subject::Ledger, Body::Member(change));
    };
    let join = |sample: &mut Sample, id: u64| {
        let node = NodeId(id);
        let mut random = bytes_from(&id.to_string());
        let key = CosignerKey::generate(ORIGIN, node, &mut random).unwrap();
        let cosigner = key.public().key;
        sample.cosigners.push(key);
        MemberChange::Join(Member { node, cosigner })
    };

    // A stored change from before the loss must not overrule the new policy.
    let fourth = join(&mut sample, 4);
    change(&mut sample, fourth);
    sample.seal_by(&[1, 2, 3]);
    outsider.assert_follows(&sample);

    // As on a real node, one checkpoint falls between the changes.
    let fifth = join(&mut sample, 5);
    change(&mut sample, MemberChange::Leave(NodeId(1)));
    sample.seal_by(&[5]);
    change(&mut sample, fifth);
    for lost in 2..=4 {
        change(&mut sample, MemberChange::Leave(NodeId(lost)));
    }

    sample.seal_by(&[5]);
    assert_eq!(outsider.once(NodeState::from_sample(&sample)).0, 4);

    let recovered = sample.policy().with_members(&sample.members()[4..]);
    let newcomer = Outsider::from_sample(&sample);
    for outsider in [&outsider, &newcomer] {
        let text = recovered.as_ref().unwrap().to_text();
        fs::write(outsider.dir.path().join("policy"), text).unwrap();
        outsider.assert_follows(&sample);
    }

    sample.write("forged", b"signed by the lost nodes");
    sample.seal_by(&[1, 2, 3, 4]);
    assert_eq!(outsider.once(NodeState::from_sample(&sample)).0, 4);
}

fn digest(operation: Operation) -> [u8; 32] {
    let tenant = TENANT.to_owned();
    let actor = "alice".to_owned();
    let request = Request {
        tenant,
        actor,
        request_id: request_id(0, 0),
        operation,
    };
    request.digest().unwrap()
}

/// Appends a record about the decision `held`, whose content has the digest 7, 7, ...
fn record(sample: &mut Sample, kind: &str, action: &str) {
    let content = Content {
        digest: [7; 32],
        len: 1,
        media_type: "text/plain".to_owned(),
    };
    let add = AddRecord {
        subject: Subject::Decision("held".to_owned()),
        kind: kind.to_owned(),
        schema: format!("candor.{kind}/1"),
        record: Object::from([("action", action.into())]),
        content: (kind != "hold")
            .then(|| ("prompt".to_owned(), content))
            .into_iter()
            .collect(),
    };
    push_record(sample, add);
}

fn push_record(sample: &mut Sample, add: AddRecord) {
    let request = digest(Operation::AddRecord(Box::new(add.clone())));
    let AddRecord {
        subject,
        kind,
        schema,
        record,
        content,
    } = add;
    let body = RecordAdd {
        kind,
        schema,
        record,
        content,
        request,
    };
    sample.push(TENANT, subject, Body::RecordAdd(Box::new(body)));
}

fn erase(sample: &mut Sample) -> Seq {
    let erase = EraseValue {
        subject: Subject::Decision("other".to_owned()),
        digest: [7; 32],
        reason: "gdpr-17".to_owned(),
        approver: "dpo".to_owned(),
    };
    let request = digest(Operation::Erase(Box::new(erase.clone())));
    let EraseValue {
        subject,
        digest,
        reason,
        approver,
    } = erase;
    sample.push(
        TENANT,
        subject,
        Body::Erase(Box::new(Erase {
            digest,
            reason,
            approver,
            request,
        })),
    )
}

#[test]
fn the_saved_state_knows_which_of_a_tenants_keys_are_retired() {
    let mut sample = Sample::new("watch");
    let rules = Body::Rules(RulesChange { rules: RULES_V4 });
    sample.push_by("operator", Subject::Ledger, rules);
    let add = |sample: &mut Sample, id: &str, kind: &str, record| {
        let add = AddRecord {
            subject: Subject::Decision(id.to_owned()),
            kind: kind.to_owned(),
            schema: format!("{kind}/1"),
            record,
            content: [].into(),
        };
        push_record(sample, add);
        sample.seal();
    };
    let id = |field| Object::from([(field, "0000000a".into())]);
    let check = format!("hmac-sha3-256:{}", "ab".repeat(32));
    let register = "candor.tenant";
    let key = id("key").with("check", Some(check.into()));
    add(&mut sample, register, register, key);

    let outsider = Outsider::from_sample(&sample);
    outsider.assert_follows(&sample);
    add(&mut sample, "1", "note", id("candor_key"));
    add(&mut sample, register, register, id("retire"));
    outsider.assert_follows(&sample);
    add(&mut sample, "2", "note", id("candor_key"));
    outsider.assert_accuses(&sample, "which is retired");
}

#[test]
fn a_broken_rule_is_named_with_its_entry_and_a_full_audit_confirms_it() {
    let held = |last_action| {
        let mut sample = Sample::new("watch");
        for rules in [2, RULES_V3] {
            sample.push_by(
                "operator",
                Subject::Ledger,
                Body::Rules(RulesChange { rules }),
            );
        }

        record(&mut sample, "decision", "none");
        record(&mut sample, "hold", "set");
        record(&mut sample, "hold", last_action);
        sample.seal();
        let outsider = Outsider::from_sample(&sample);
        outsider.assert_follows(&sample);
        let seq = erase(&mut sample);
        sample.seal();
        (outsider, sample, seq)
    };
    let (outsider, lifted, _) = held("lift");
    outsider.assert_follows(&lifted);

    let (outsider, broken, seq) = held("set");
    outsider.assert_accuses(&broken, "under a legal hold");
    let signed = format!("the log signed entry {seq};");
    assert!(matches!(outsider.check_proof(), (3, reason) if reason.contains(&signed)));

    // A third party confirms it with a full audit of the same history.
    let save = [
        "misbehaviour",
        &outsider.proof(),
        "--trust",
        "policy",
        "--save-checkpoint",
        "note",
    ];
    outsider.run(&save);

    let url = serve(NodeState::from_sample(&broken)).0;
    let audit = [
        "ledger",
        &url,
        "--trust",
        "policy",
        "--token-file",
        "token",
        "--since",
        "note",
    ];
    let (status, report) = outsider.run(&audit);
    assert_eq!(
        (status, report["findings"][0]["seq"].as_u64()),
        (1, Some(seq.0))
    );
}

#[test]
fn an_index_that_omits_a_record_is_named() {
    for omitted in [None, Some(0), Some(1), Some(2)] {
        let mut sample = indexed::ledger("watch");
        let records = [(); 3].map(|()| indexed::decide(&mut sample, "ann"));
        sample.seal();
        let outsider = Outsider::from_sample(&sample);
        outsider.assert_follows(&sample);
        let mut run = PlainRun::of(&sample, Seq(0));
        run.leaves
            .retain(|leaf| Some(leaf.seq()) != omitted.map(|at: usize| records[at]));

        let fields = run.run(&sample).to_record();
        let seq = indexed::record_run(&mut sample, fields);
        sample.seal();
        match omitted {
            None => outsider.assert_follows(&sample),
            Some(_) => outsider.assert_accuses(&sample, &format!("entry {seq}:")),
        }
    }
}

/// Returns whether any file in a directory has this text.
fn has_text(dir: &Path, text: &str) -> bool {
    fs::read_dir(dir).unwrap().any(|file| {
        let path = file.unwrap().path();
        if path.is_dir() {
            return has_text(&path, text);
        }
        memchr::memmem::find(&fs::read(path).unwrap(), text.as_bytes()).is_some()
    })
}

#[test]
fn a_checker_vouches_for_an_expiry_goes_on_after_it_and_keeps_no_name() {
    let mut sample = expired::ledger("watch", 0);
    let holds = ["set", "lift"].map(|action| expired::hold(&mut sample, action).0);
    let seqs = [3, 5, holds[0], holds[1]];
    let declared = expired::declare(&mut sample, &seqs, UNJUDGED);
    let between = sample.sealed().0;

    let outsider = Outsider::from_sample(&sample);
    let state = outsider.dir.path().join("state");
    let signers = outsider.cosign(&sample, 0, &[between], &[]);
    assert_eq!(signers, ["checker witness"]);
    assert!(has_text(&state, CASE));

    expired::remove(&mut sample, &declared);
    expired::set_stubs(&mut sample, &seqs, declared.seq);
    let (status, report) = outsider.once(NodeState::from_sample(&sample));
    let expired = json!({ "checked": 4, "unchecked": 0 });
    assert_eq!((status, &report["expired"]), (0, &expired), "{report}");
    assert!(!has_text(&state, CASE));

    expired::note(&mut sample, "loan-of-bob");
    let size = sample.seal().0;
    let signers = outsider.cosign(&sample, between, &[size], &[]);
    assert_eq!(signers, ["checker witness"]);
}

#[test]
fn an_early_held_or_partial_expiry_raises_the_alarm() {
    for (sample, words) in false_expiries() {
        Outsider::from_sample(&sample).assert_accuses(&sample, words);
    }
}

#[test]
fn false_counts_raise_no_alarm_and_no_head_vouches_for_them() {
    for is_removed in [false, true] {
        let mut sample = expired::ledger("watch", 0);
        let declared = expired::declare(&mut sample, &[3, 5], VIOLATION);
        expired::note(&mut sample, "loan-of-bob");
        let open = sample.seal().0;
        let outsider = Outsider::from_sample(&sample);
        outsider.assert_follows(&sample);
        assert_eq!(outsider.cosign(&sample, 0, &[open], &[]), ["witness"]);

        if is_removed {
            expired::remove(&mut sample, &declared);
        } else {
            expired::hold(&mut sample, "set");
            sample.seal();
        }
        let (status, report) = outsider.once(NodeState::from_sample(&sample));
        let checked = report["expired"]["checked"].as_u64();
        assert_eq!((status, checked), (0, Some(0)), "{report}");

        let signers = outsider.cosign(&sample, open, &[open, sample.sealed().0], &[]);
        assert_eq!(signers, ["witness", "checker witness"]);
    }
}

#[test]
fn a_metric_shows_whether_the_checker_key_is_paused() {
    for (verdict, value) in [(UNJUDGED, 0), (VIOLATION, 1)] {
        let mut sample = expired::ledger("watch", 0);
        expired::declare(&mut sample, &[3, 5], verdict);
        let outsider = Outsider::from_sample(&sample);
        let url = serve(NodeState::from_sample(&sample)).0;
        let watcher = outsider.start(&[&FOLLOW[..], &[url.as_str()]].concat());

        let (status, _) = watcher.post_until_replayed(&request(&sample, 0, sample.sealed().0));
        assert_eq!(status, 200);
        let metrics = watcher.get("metrics");
        let expected = format!("\ncandor_watch_checker_paused {value}\n");
        assert!(metrics.contains(&expected), "{metrics}");
    }
}

#[test]
fn a_watcher_that_missed_the_lines_goes_on_but_does_not_vouch_for_their_expiry() {
    let mut sample = expired::ledger("watch", 0);
    let returning = Outsider::from_sample(&sample);
    returning.assert_follows(&sample);
    let declared = expired::declare(&mut sample, &[3, 5], UNJUDGED);
    let between = sample.sealed().0;
    expired::remove(&mut sample, &declared);

    for (outsider, stubs) in [
        (returning, &[3, 5][..]),
        (Outsider::from_sample(&sample), &[3, 5][..]),
        (Outsider::from_sample(&sample), &[5][..]),
    ] {
        expired::set_stubs(&mut sample, stubs, declared.seq);
        let (status, report) = outsider.once(NodeState::from_sample(&sample));
        let expired = json!({ "checked": 0, "unchecked": 2 });
        assert_eq!((status, &report["expired"]), (0, &expired), "{report}");
        assert!(!has_text(&outsider.dir.path().join("state"), CASE));

        let signers = outsider.cosign(&sample, 0, &[between, sample.sealed().0], &[]);
        assert_eq!(signers, ["witness", "checker witness"]);
    }
}

#[test]
fn a_late_checker_needs_consent_for_an_index_that_it_cannot_recompute() {
    let mut sample = expired::ledger("watch", 0);
    let fields = PlainRun::of(&sample, Seq(0)).run(&sample).to_record();
    let kind = (reserved::INDEX, "candor.index/1");
    indexed::add(&mut sample, reserved::TENANT, "index.v4", kind, fields);
    let declared = expired::declare(&mut sample, &[3, 5], UNJUDGED);
    expired::remove(&mut sample, &declared);
    expired::set_stubs(&mut sample, &[3, 5], declared.seq);

    let outsider = Outsider::from_sample(&sample);
    let size = sample.sealed().0;
    assert_eq!(outsider.cosign(&sample, 0, &[size], &[]), ["witness"]);
    let accept = ["--accept-expiries-before", "100"];
    let signers = outsider.cosign(&sample, size, &[size], &accept);
    assert_eq!(signers, ["checker witness"]);
}

#[test]
fn a_stub_without_an_expiry_is_tampering_but_another_node_may_be_honest() {
    let mut sample = expired::ledger("watch", 0);
    let outsider = Outsider::from_sample(&sample);
    expired::set_stubs(&mut sample, &[4], Seq(1_000));
    let (status, report) = outsider.once(NodeState::from_sample(&sample));
    let code = report["findings"][0]["code"].as_str();
    assert_eq!((status, code), (1, Some("stub-without-expiry")), "{report}");
    assert!(report["size"].is_null(), "nothing may be cosigned");

    expired::set_stubs(&mut sample, &[], Seq(0));
    outsider.assert_follows(&sample);
}

#[test]
fn other_logs_are_witnessed_as_the_protocol_specifies() {
    let log = history(&["a", "b", "c"]);
    let fork = history(&["x", "b", "c"]);
    let outsider = Outsider::from_sample(&log);
    let key = head_key().verifier_key().to_string();
    let list = format!("\u{feff}# A list\r\nlogs/v0\r\n\r\nvkey {key}\r\nqpd 24\r\ncontact me\r\n");
    fs::write(outsider.dir.path().join("logs"), list).unwrap();
    let arguments = ["watch", "--state", "state", "--logs", "logs"];
    let watcher = outsider.start(&arguments);
    let (status, lines) = watcher.post(&request(&log, 0, 3));
    assert_eq!(
        (status, outsider.signers(&head(&log, 3), &lines)),
        (200, vec!["witness"])
    );

    let latest = format!("{}/checkpoint", origin_hash());
    assert_eq!(watcher.get(&latest), head(&log, 3).encode() + &lines);

    drop(watcher);
    let watcher = outsider.start(&arguments);
    let next = request(&log, 3, 6);
    let stranger = HeadKey::generate(ORIGIN, &mut bytes_from("stranger")).unwrap();
    let by_stranger = stranger
        .sign(&Head::of(&log.checkpoint(TreeSize(6))))
        .unwrap();
    for (status, body) in [
        (400, next.replace("old 3", "old 03")),
        (400, next.replace("old 3", "old 7")),
        (400, "old 3\n".to_owned()),
        (404, next.replace(ORIGIN, "another.example")),
        (403, next.replace("\n6\n", "\n7\n")),
        (403, format!("old 3\n\n{}", by_stranger.encode())),
        (409, request(&log, 0, 6)),
        (409, request(&log, 4, 6)),
        (422, request(&fork, 3, 6)),
        (422, format!("old 3\n\n{}", head(&log, 6).encode())),
        (200, format!("{next}{}\n", by_stranger.signatures[0])),
        (409, next.clone()),
        (200, request(&log, 6, 6)),
    ] {
        assert_eq!(watcher.post(&body).0, status, "{body}");
    }

    assert!(
        fs::metadata(outsider.proof()).is_err(),
        "a wrong path proves nothing"
    );

    assert_eq!(watcher.post(&request(&fork, 6, 6)).0, 422);
    assert_eq!(watcher.post(&request(&log, 6, 8)).0, 422);
    assert_eq!(
        outsider
            .run(&["misbehaviour", &outsider.proof(), "--log", &key])
            .0,
        1
    );

    let stranger = stranger.verifier_key().to_string();
    assert_eq!(
        outsider
            .run(&["misbehaviour", &outsider.proof(), "--log", &stranger])
            .0,
        4
    );
}
