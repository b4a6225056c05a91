//! Audits of an operator who holds every key of the cluster, through evidence, an export and the
//! whole ledger.

use std::fs;
use std::process::Command;
use std::time::SystemTime;

use candor_ledger::anchoring::OutsideProofs;
use candor_ledger::canonical::Object;
use candor_ledger::entry::{Body, ClusterId, RulesChange, Subject, reserved};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::base64;
use candor_ledger::policy::Policy;
use candor_ledger::receipt::Receipt;
use candor_ledger::rules::RULES_V2;
use serde_json::Value;
use tempfile::TempDir;

use candor_test_support::pack::pack;
use candor_test_support::sample::Sample;
use candor_test_support::witnessed::with_witnesses;

const DAY: i64 = 86_400;
const PROVED: (i64, &str) = (0, "");
const INPUTS: [[&str; 2]; 3] = [
    ["verify", "evidence.json"],
    ["export", "export"],
    ["ledger", "node"],
];

/// The files that an operator hands to an auditor.
struct Files(TempDir);

impl Files {
    /// Writes the ledger, and evidence and an export of one entry. The heads go into all three.
    fn new(sample: &Sample, seq: Seq, changes: &[Receipt], heads: &[&str]) -> Self {
        let files = Self(tempfile::tempdir().unwrap());
        sample.write_folder(&files.0.path().join("node/ledger"));
        sample.write_files(files.0.path(), seq, changes, &sample.proofs(heads));
        if let Some(head) = heads.first() {
            files.write("witnessed.head", head);
        }
        files
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).unwrap();
    }

    fn run(&self, input: [&str; 2], policy: &Policy, more: &[&str]) -> String {
        self.write("policy", &policy.to_text());
        let mut command = Command::new(env!("CARGO_BIN_EXE_candor-audit"));
        command.args(input).args(["--trust", "policy"]).args(more);
        if input[0] == "ledger" && self.0.path().join("witnessed.head").exists() {
            command.args(["--heads", "."]);
        }
        String::from_utf8(command.current_dir(&self.0).output().unwrap().stdout).unwrap()
    }

    fn report(&self, input: [&str; 2], policy: &Policy, more: &[&str]) -> Value {
        let more = [more, &["--output", "json"]].concat();
        serde_json::from_str(&self.run(input, policy, &more)).unwrap()
    }

    /// Checks the exit status and first finding for the evidence, the export and the ledger.
    #[track_caller]
    fn expect(&self, policy: &Policy, more: &[&str], expected: [(i64, &str); 3]) {
        for (input, expected) in INPUTS.into_iter().zip(expected) {
            let report = self.report(input, policy, more);
            assert_eq!(verdict(&report), expected, "{input:?}: {report:#}");
        }
    }
}

fn verdict(report: &Value) -> (i64, &str) {
    let code = report["findings"][0]["code"].as_str().unwrap_or_default();
    (report["exit_code"].as_i64().unwrap(), code)
}

/// Decides two loans and seals. Returns the first decision.
fn decide(sample: &mut Sample, first: &[u8]) -> Seq {
    let seq = sample.write("loan-17", first);
    sample.write("loan-18", b"declined");
    sample.seal();
    seq
}

/// Returns the newest head, cosigned by each witness this many seconds after the ledger's time.
fn head(sample: &Sample, witnesses: &[(&str, i64)]) -> String {
    let time = sample.entries.last().unwrap().time.as_seconds();
    let timed = witnesses.iter();
    let timed = timed.map(|(name, later)| (*name, time.strict_add_signed(*later)));
    sample.head_at(sample.sealed(), &timed.collect::<Vec<_>>())
}

/// Returns a ledger that takes records, and whose clock is this many seconds behind the real one.
fn aged(seconds: i64) -> Sample {
    let mut sample = Sample::new("bank");
    let rules = Body::Rules(RulesChange { rules: RULES_V2 });
    sample.push_by("operator", Subject::Ledger, rules);
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let elapsed = now - sample.entries[0].time.as_seconds();
    sample.move_clock(i64::try_from(elapsed).unwrap() - seconds);
    sample
}

#[test]
fn a_verdict_is_short_and_none_denies_another() {
    let mut sample = aged(0);
    let loan = decide(&mut sample, b"declined");
    let policy = with_witnesses(&sample.pinned_policy());
    let files = Files::new(&sample, loan, &[], &[&head(&sample, &[("a", 0), ("c", 0)])]);
    for input in INPUTS {
        let short = files.run(input, &policy, &[]);
        let long = files.run(input, &policy, &["-v"]);
        assert!(
            short.lines().count() <= 15 && short.starts_with("genuine       Yes"),
            "{short}"
        );
        for text in [short, long] {
            assert!(text.contains("witnessed by a, c"), "{text}");
            assert!(text.ends_with("PROVED (exit status 0)\n"), "{text}");
            assert!(
                !text.contains("not proved") && !text.contains("0 outside"),
                "{text}"
            );
        }

        let failed = files.run(input, &Sample::new("other").policy(), &[]);
        assert!(
            failed.lines().count() <= 15 && failed.starts_with("genuine       Not accepted"),
            "{failed}"
        );
    }

    let subject = sample.entries[3].subject.to_string();
    let stated = ["--subject", &subject, "--tenant", "acme"];
    for (flags, is_chosen) in [
        (&stated[..], false),
        (&stated[..2], true),
        (&stated[2..], true),
    ] {
        let report = files.report(INPUTS[0], &policy, flags);
        assert_eq!(report["question"]["chosen_by_file"], is_chosen);
        let text = files.run(INPUTS[0], &policy, flags);
        assert_eq!(text.contains("warning       you did not state"), is_chosen);
    }
}

#[test]
fn the_operator_alone_cannot_make_a_witnessed_file_younger() {
    let verdicts = |sample: &Sample, heads: &[&str], expected| {
        let files = Files::new(sample, Seq(3), &[], heads);
        let mut policy = sample.pinned_policy();
        if !heads.is_empty() {
            policy = with_witnesses(&policy);
        }
        for input in &INPUTS[..2] {
            let report = files.report(*input, &policy, &["--max-age", "1h"]);
            assert_eq!(verdict(&report), expected, "{input:?}: {report:#}");
        }
    };
    let decided = |seconds| {
        let mut sample = aged(seconds);
        decide(&mut sample, b"declined");
        sample
    };
    let fresh = decided(60);
    let mut old = decided(DAY);
    let too_old = (4, "too-old");
    verdicts(&fresh, &[], PROVED);
    verdicts(&fresh, &[&head(&fresh, &[("a", 0), ("b", 0)])], PROVED);
    verdicts(&decided(-DAY), &[], (4, "time-ahead"));
    verdicts(&old, &[], too_old);

    // The old state is cosigned again.
    verdicts(&old, &[&head(&old, &[("a", DAY), ("b", DAY)])], too_old);
    // A new checkpoint is put on top of it, and one of the two witnesses helps.
    let witnessed = head(&old, &[("a", 0), ("b", DAY)]);
    old.move_clock(DAY);
    old.seal();
    verdicts(&old, &[&witnessed], too_old);
}

#[test]
fn a_clock_that_is_ahead_of_enough_witnesses_is_a_finding() {
    let mut sample = aged(0);
    let loan = decide(&mut sample, b"declined");
    let policy = with_witnesses(&sample.pinned_policy());

    // The head covers the entry, but not the checkpoint of the files.
    let heads = [(-DAY, -DAY), (-200, -200), (-DAY, 0)];
    let heads = heads.map(|(a, b)| head(&sample, &[("a", a), ("b", b)]));
    sample.seal();
    let [ahead, tolerated, disputed] = heads.map(|head| Files::new(&sample, loan, &[], &[&head]));
    ahead.expect(&policy, &[], [(4, "clock-ahead"); 3]);
    tolerated.expect(&policy, &[], [PROVED; 3]);
    for input in INPUTS {
        let report = disputed.report(input, &policy, &[]);
        assert_eq!(verdict(&report), PROVED);
        assert!(report["warnings"].to_string().contains("too few witnesses"));
    }
}

#[test]
fn backdating_is_a_finding_only_if_a_slow_anchor_cannot_explain_it() {
    for (waits, expected) in [(true, PROVED), (false, (4, "clock-behind"))] {
        let mut sample = aged(30 * DAY);
        let late = [("a", 30 * DAY), ("b", 30 * DAY)];
        let loan = decide(&mut sample, b"declined");
        let head = head(&sample, &late);

        // An honest ledger stores a late cosignature at a late time.
        sample.move_clock(if waits { 30 * DAY } else { 0 });
        let record = Object::from([("note", base64(head.as_bytes()).into())]);
        sample.record_of(reserved::TENANT, "decision:head", reserved::HEAD, record);
        let stored = sample.entries.last().unwrap().seq;
        sample.seal();
        let policy = with_witnesses(&sample.pinned_policy());
        let files = Files::new(&sample, loan, &[], &[&head]);
        files.expect(&policy, &[], [PROVED, PROVED, expected]);
        for input in INPUTS {
            let gap = &files.report(input, &policy, &[])["outside"]["clock_gap"];
            assert_eq!(gap["source"], "a, b", "{input:?}");
        }

        let text = files.run(INPUTS[0], &policy, &[]);
        assert!(
            text.contains("earliest outside time supplied is 30 days later"),
            "{text}"
        );

        for (name, bytes) in pack(&sample, loan.0, stored.0, None) {
            fs::write(files.0.path().join("export").join(name), bytes).unwrap();
        }
        let report = files.report(INPUTS[1], &policy.without_witnessed(), &[]);
        assert_eq!(verdict(&report), expected);
    }
}

#[test]
fn a_second_ledger_with_the_same_keys_is_refused_under_a_pinned_genesis() {
    let mut genuine = Sample::new("bank");
    let loan = decide(&mut genuine, b"declined");
    // The same keys, a clock set back, one loan approved and the other left out.
    let mut forged = Sample::empty("bank");
    forged.move_clock(-400 * 86_400);
    let mut genesis = forged.genesis();
    genesis.cluster_id = ClusterId([7; 16]);
    forged.push("", Subject::Ledger, Body::Genesis(Box::new(genesis)));
    forged.seal();
    forged.write("loan-17", b"approved");
    forged.seal();
    assert_eq!(forged.policy().to_text(), genuine.policy().to_text());

    let forgery = Files::new(&forged, loan, &[], &[]);
    forgery.expect(&genuine.policy(), &[], [PROVED; 3]);
    for input in INPUTS {
        let printed = forgery.run(input, &genuine.policy(), &[]);
        let warning = "the operator alone could have made this ledger";
        assert!(printed.contains(warning), "{printed}");
    }

    let pinned = genuine.pinned_policy();
    forgery.expect(&pinned, &[], [(1, "history-rewritten"); 3]);
    Files::new(&genuine, loan, &[], &[]).expect(&pinned, &[], [PROVED; 3]);
}

#[test]
fn a_fork_after_the_genesis_is_refused_by_witnesses_alone() {
    let mut genuine = Sample::new("bank");
    let mut fork = Sample::new("bank");
    let before = genuine.head(genuine.sealed(), &["a", "b"]);
    let loan = decide(&mut genuine, b"declined");
    decide(&mut fork, b"approved");
    let policy = with_witnesses(&genuine.policy());
    let size = genuine.sealed();
    let head = genuine.head(size, &["a", "c"]);

    let honest = Files::new(&genuine, loan, &[], &[&head]);
    honest.expect(&policy, &[], [PROVED; 3]);
    for input in INPUTS {
        let outside = &honest.report(input, &policy, &[])["outside"];
        let summary = serde_json::json!([
            "these entries are witnessed by a, c",
            "these entries were recorded no later than 2025-05-14T11:00:01.000000Z, according to a, c",
            "these entries were replayed by the checker c",
        ]);
        assert_eq!(outside["summary"], summary, "{input:?}");
        assert_eq!(outside["checkers"][0]["size"], size.0);
    }

    let offer = |heads: &[&str]| Files::new(&fork, loan, &[], heads);
    offer(&[]).expect(&genuine.pinned_policy(), &[], [PROVED; 3]);
    let unwitnessed = [(4, "not-witnessed"); 3];
    offer(&[]).expect(&policy, &[], unwitnessed);
    // A whole ledger may have a short end without witnesses, which its verdict states.
    let forked = offer(&[&before]);
    forked.expect(&policy, &[], [unwitnessed[0], unwitnessed[0], PROVED]);
    let verdict = forked.run(INPUTS[2], &policy, &[]);
    assert!(
        verdict.starts_with("genuine       Yes, but no witness has signed its end"),
        "{verdict}"
    );
    offer(&[&fork.head(size, &["a", "stranger"])]).expect(&policy, &[], unwitnessed);
    let contradicted = [
        (1, "not-consistent"),
        (1, "not-consistent"),
        (1, "history-rewritten"),
    ];
    offer(&[&head]).expect(&policy, &[], contradicted);
}

#[test]
fn a_ledger_is_witnessed_by_the_heads_that_it_stores_except_for_its_newest_entries() {
    let mut sample = Sample::new("bank");
    let rules = Body::Rules(RulesChange { rules: RULES_V2 });
    sample.push_by("operator", Subject::Ledger, rules);
    let loan = decide(&mut sample, b"declined");
    let policy = with_witnesses(&sample.pinned_policy());
    let head = base64(head(&sample, &[("a", 0), ("b", 0)]).as_bytes());
    for note in [head.as_str(), "not a head"] {
        let record = Object::from([("note", note.into())]);
        sample.record_of(reserved::TENANT, "decision:head", reserved::HEAD, record);
    }

    sample.seal();
    let audit = |sample: &Sample, more: &[&str]| {
        Files::new(sample, loan, &[], &[]).report(INPUTS[2], &policy, more)
    };
    assert_eq!(verdict(&audit(&sample, &[])), PROVED);

    sample.move_clock(120);
    sample.write("loan-19", b"approved");
    sample.seal();
    assert_eq!(verdict(&audit(&sample, &[])), PROVED);

    // The end counts from its first record, and not from the idle time before.
    sample.move_clock(330);
    sample.seal();
    let refused = audit(&sample, &[]);
    assert_eq!(verdict(&refused), (4, "not-witnessed"));
    assert!(
        refused["causes"]
            .to_string()
            .contains("`--max-unwitnessed 6m` accepts")
    );

    let report = audit(&sample, &["--max-unwitnessed", "6m"]);
    assert_eq!(verdict(&report), PROVED);
    assert_eq!(
        report["outside"]["summary"][0],
        "the entries below 6 are witnessed by a, b; the operator alone could have made the later ones"
    );

    // The log was silent twice, and must seal every minute.
    let silences = report["outside"]["silences"].as_array().unwrap();
    assert_eq!(
        silences
            .iter()
            .map(|silence| &silence["after"])
            .collect::<Vec<_>>(),
        [8, 10]
    );
    assert!(report["caveats"].to_string().contains("for 330 s"));
}

#[test]
fn a_saved_checkpoint_exposes_a_fork_in_evidence_and_exports() {
    let mut genuine = Sample::new("bank");
    let mut fork = Sample::new("bank");
    decide(&mut genuine, b"declined");
    decide(&mut fork, b"approved");
    let policy = genuine.policy();
    let saved = genuine.notes[&genuine.sealed().0].clone();
    let files = |sample: &mut Sample| {
        sample.seal();
        let loan = sample.write("loan-19", b"approved");
        sample.seal();
        let files = Files::new(sample, loan, &[], &[]);
        files.write("saved", &saved);
        (files, loan)
    };
    let since = ["--since", "saved"];
    files(&mut genuine).0.expect(&policy, &since, [PROVED; 3]);

    let (forgery, loan) = files(&mut fork);
    let rewritten = (1, "history-rewritten");
    forgery.expect(&policy, &since, [rewritten; 3]);
    fork.write_files(forgery.0.path(), loan, &[], &OutsideProofs::default());
    let unlinked = (4, "since-not-linked");
    forgery.expect(&policy, &since, [unlinked, unlinked, rewritten]);
}

#[test]
fn the_first_policy_follows_two_rotations_and_retired_keys_are_refused() {
    let mut sample = Sample::new("bank");
    let first = sample.pinned_policy();
    let changes = [sample.rotate("second"), sample.rotate("third")].concat();
    let loan = decide(&mut sample, b"declined");
    let head = sample.head(sample.sealed(), &["a", "b"]);
    let files = Files::new(&sample, loan, &changes, &[&head]);
    files.write("saved", &sample.notes[&8]);
    files.expect(&first, &["--since", "saved"], [PROVED; 3]);
    files.expect(&with_witnesses(&first), &[], [PROVED; 3]);

    let unknown = (4, "keyset-not-named");
    // A policy that names only the current keys skips the receipts, but cannot replay the past.
    files.expect(&sample.policy(), &[], [PROVED, PROVED, unknown]);

    // Thieves can rotate too, so a rotation must be witnessed even if the entry is older.
    let mut stolen = Sample::new("bank");
    let loan = decide(&mut stolen, b"declined");
    let head = stolen.head(stolen.sealed(), &["a", "b"]);
    let changes = stolen.rotate("thief");
    stolen.seal();
    let files = Files::new(&stolen, loan, &changes, &[&head]);
    files.expect(
        &with_witnesses(&first),
        &[],
        [unknown, unknown, (4, "not-witnessed")],
    );

    let lenient = files.report(
        INPUTS[2],
        &with_witnesses(&first),
        &["--max-unwitnessed", "1h"],
    );
    assert_eq!(verdict(&lenient), (4, "not-witnessed"));

    // The first keys go on signing after the size at which they were retired.
    let mut late = Sample::new("bank");
    decide(&mut late, b"declined");
    let loan = late.write("loan-19", b"approved");
    late.seal();
    let old = late.keys.key_set().id();
    let new = Sample::empty("second");
    let retired = first
        .with_rotation(&old, TreeSize(5), new.keys.key_set())
        .unwrap();
    Files::new(&late, loan, &[], &[]).expect(&retired, &[], [(4, "keyset-retired"); 3]);
}
