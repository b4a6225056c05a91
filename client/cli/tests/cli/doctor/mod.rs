//! `candor doctor` against `candor dev`: healthy at first, and then with one fault at a time.

use std::fs;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::common::{KillOnDrop, candor, free_ports, log, output_text, shell};

/// Turns a hang into a failure.
const TIMEOUT: Duration = Duration::from_mins(5);
/// `candor dev` has no TLS, and a loaded machine may respond too slowly to compare clocks.
const USUAL: &str = "--skip certificates,clocks --trust .candor-dev/witnessed.policy";

/// Runs a script in the cluster's directory.
fn run(folder: &Path, script: &str) {
    let program = env!("CARGO_BIN_EXE_candor");
    let script = format!("set -e; candor() {{ {program} \"$@\"; }}; cd .candor-dev\n{script}");
    let output = shell(folder, &script);
    assert!(
        output.status.success(),
        "{script}: {}",
        output_text(&output)
    );
}

/// Returns the exit status, and one line for each finding that is a problem.
fn doctor(folder: &Path, flags: &str) -> (i32, String) {
    let mut command = candor(folder);
    let command = command.args(["doctor", "--output", "json"]);
    let output = command.args(flags.split(' ')).output().unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).expect(flags);
    let findings = report["findings"].as_array().unwrap().iter();
    let problems =
        findings.filter(|finding| finding["status"] != "ok" && finding["status"] != "skipped");
    let lines = problems.map(|finding| {
        let parts =
            ["status", "check", "message", "action"].map(|key| finding[key].as_str().unwrap());
        parts.join(" ") + "\n"
    });
    (output.status.code().unwrap(), lines.collect())
}

/// Repeats the command until it has this exit status and reports each of the words.
#[track_caller]
fn expect(folder: &Path, flags: &str, status: i32, words: &[&str]) {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let (code, problems) = doctor(folder, flags);
        if code == status && words.iter().all(|word| problems.contains(word)) {
            return;
        }
        assert!(Instant::now() < deadline, "{flags}: {code}\n{problems}");
        sleep(Duration::from_millis(500));
    }
}

fn start(folder: &Path, base: u16) -> KillOnDrop {
    let mut command = candor(folder);
    command.args(["dev", "--no-demo", "--base-port", &base.to_string()]);
    let command = command
        .stdout(log(folder, "out"))
        .stderr(log(folder, "err"));
    let mut dev = KillOnDrop(command.spawn().unwrap());
    let deadline = Instant::now() + TIMEOUT;
    let errors = || fs::read_to_string(folder.join("err")).unwrap();
    while !errors().contains("serving;") {
        let is_running = dev.0.try_wait().unwrap().is_none();
        assert!(is_running && Instant::now() < deadline, "{}", errors());
        sleep(Duration::from_millis(100));
    }
    dev
}

/// Presents the directory `backup` as a bucket whose credentials are denied writing.
#[cfg(feature = "s3")]
fn assert_a_read_only_bucket_is_checked_but_not_called_healthy(folder: &Path) {
    let attempt = |words: &str| {
        let mut command = candor(folder);
        command.args(words.split(' '));
        crate::backup::fatal_bucket::run_read_only(command, folder)
    };

    let words = format!("doctor {USUAL} --anchors anchors --backup s3://bucket/backup");
    let deadline = Instant::now() + TIMEOUT;
    let text = loop {
        let (code, text) = attempt(&words);
        if code == Some(0) {
            break text;
        }
        assert!(Instant::now() < deadline, "{text}");
        sleep(Duration::from_millis(500));
    };
    for expected in [
        "No fault found, but the bucket was not probed",
        "`s3://bucket/backup` was updated",
        "run `candor backup probe s3://bucket/backup`",
    ] {
        assert!(text.contains(expected), "{text}");
    }

    let (code, text) = attempt("backup probe s3://bucket/backup");
    assert!(code == Some(1) && text.contains("cannot write"), "{text}");
}

/// Backs up by hand, first without a rehearsal, and writes a daily anchor.
fn back_up_and_anchor(folder: &Path) {
    run(
        folder,
        "candor record add a --config client.toml --field model=m --field prediction=p
        candor ops keys token --file tokens --tenant ops --actor backup --rights backup --out backup.token
        sed s/service-a.token/backup.token/ client.toml > backup.toml
        # The nodes reload the token file within seconds.
        for _ in $(seq 100); do candor backup create ../backup --config backup.toml && exit; sleep 1; done
        false",
    );
    expect(
        folder,
        &format!("{USUAL} --backup backup"),
        4,
        &["warning backup `backup` was never restored on trial"],
    );
    run(
        folder,
        "candor backup create ../backup --config backup.toml --verify-every 7d --rehearse-every 30d
        printf '%s\n' 'client = \"anchor-client.toml\"' 'state = \"daily\"' '[daily]' \
            'to = \"../anchors\"' > daily.toml
        candor ops anchor --config daily.toml --once",
    );
}

#[test]
fn a_sound_installation_is_healthy_and_each_fault_is_named() {
    let temp_dir = tempfile::tempdir().unwrap();
    let folder = temp_dir.path();
    let base = free_ports(80);
    let dev = start(folder, base);
    let expect = |flags: &str, status, words: &[&str]| {
        expect(folder, format!("{USUAL} {flags}").trim_end(), status, words);
    };
    expect("", 3, &["unknown backup no backup has reported"]);

    back_up_and_anchor(folder);

    // An installation of an earlier release has no list of its services.
    expect("--anchors anchors", 0, &[]);

    let watcher = format!("http://127.0.0.1:{}/livez", base + 70);
    let list = format!("[[service]]\nrole = 'watcher'\nhost = 'here'\nurl = '{watcher}'\n");
    fs::write(folder.join(".candor-dev/services.toml"), list).unwrap();
    expect("--anchors anchors", 0, &[]);
    #[cfg(feature = "s3")]
    assert_a_read_only_bucket_is_checked_but_not_called_healthy(folder);
    expect(
        "--backup-within 1s",
        1,
        &["failed backup the reported backup was updated"],
    );

    run(
        folder,
        "mkdir ../empty
        candor ops keys token --file tokens --tenant acme --actor brief --rights append --expires 3d --out brief.token
        candor ops keys token --file tokens --tenant acme --actor console --rights audit,append --out old.token
        echo '{\"bounds\": [{\"field\": \"amount\", \"max\": 5}, {\"field\": \"confidence\", \"min\": 0.5}]}' > mandate.json
        candor model approve m/1 mandate.json --config client.toml
        sed 's/^group nodes 2/group nodes 1/' policy > weak.policy
        sed 's/\"policy\"/\"weak.policy\"/; /tenant_key_file/d' client.toml > weak.toml",
    );
    let closed = format!("http://127.0.0.1:{}/livez", base + 80);
    let faults = [
        "failed backup `empty` has no backup",
        "failed anchor `empty` has no anchor",
        "one machine could forge a receipt",
        "failed key-ring `.candor-dev/weak.toml` (tenant `acme`) lacks the registered keys",
        "failed services",
        "warning tokens `console` (tenant `acme`) lacks the right `write`",
        "warning tokens the last token of `brief` (tenant `acme`) expires in",
    ];
    let flags = "--backup empty --anchors empty --client .candor-dev/weak.toml";
    expect(&format!("{flags} --url {closed}"), 1, &faults);

    let unread = "stores `amount` as erasable, so the mandate of `m` cannot read it";
    expect("", 4, &[unread]);
    run(
        folder,
        "sed -i \"1i permanent_fields = ['amount']\" client.toml",
    );
    let (_, problems) = doctor(folder, USUAL);
    assert!(!problems.contains("warning fields"), "{problems}");

    run(
        folder,
        "other=$(candor audit watch --state other --init other.example/w | sed -n 's/^checker //p')
        sed -i.old \"s|^checker watcher .*|checker watcher $other|\" witnessed.policy",
    );
    let silent = ["failed witnesses", "`watcher` has cosigned no recent head"];
    expect("--witness-within 1s", 1, &silent);

    drop(dev);
    let unknown = [
        "failed nodes",
        "unknown disk",
        "unknown rules",
        "unknown witnesses",
        "unknown quotas",
        "failed services the watcher on here does not respond",
    ];
    expect("--timeout 1s", 1, &unknown);
}
