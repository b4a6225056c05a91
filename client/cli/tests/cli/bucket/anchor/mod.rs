//! `candor ops anchor` with third-party witnesses, OpenSSL as the time-stamp authority, and a locked
//! bucket. The operator then forks the ledger after its genesis.

use std::fmt::Write as _;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use candor_ledger::canonical::Object;
use candor_ledger::entry::{Op, Subject, reserved};
use candor_ledger::evidence::EvidenceFile;
use candor_ledger::signing::WitnessKey;
use candor_local::{Cluster, Setup};
use candor_node::api::principal::Right;

use self::authority::Authority;
use self::servers::{Minio, wait_for_port, witness};
use crate::common::{KillOnDrop, candor, free_ports, is_waived, log, output_text, shell};

mod authority;
mod clocks;
mod directory;
pub(crate) mod servers;

const PATHS: &str = "client = \"as-anchor.toml\"\nstate = \"state\"\n";

/// The directory of a one-node cluster, and the servers around it.
struct World {
    root: PathBuf,
    minio: Option<Minio>,
    metrics_port: u16,
    _witnesses: Vec<KillOnDrop>,
}

impl World {
    /// Starts two witnesses and an authority. A third witness is configured, but stays down.
    fn start(cluster: &Cluster) -> Self {
        let root = cluster.root().to_owned();
        let base = free_ports(5);
        write_clients(cluster);
        let minio = (!is_waived("minio")).then(|| Minio::start(&root, base + 4));
        let head_key = expect(&root, None, 0, "ops anchor keygen --out head.key");
        let [(first, one), (second, two)] = [("w1", base + 1), ("w2", base + 2)]
            .map(|(name, port)| witness(&root, name, port, head_key.trim()));
        let down = WitnessKey::generate("w3.example", &mut |bytes| bytes.fill(3)).unwrap();
        let algorithm = &rcgen::PKCS_ECDSA_P256_SHA256;
        let url = Authority::new(&root.join("tsa"), algorithm, "signer_digest = sha256\n").serve();
        fs::write(root.join("metrics.token"), "secret\n").unwrap();

        let mut config = format!(
            "{PATHS}listen = \"127.0.0.1:{}\"\nmetrics_token_file = \"metrics.token\"\n\
             [daily]\nto = \"anchors\"\n\
             [[timestamps.authority]]\nname = \"notary\"\nurl = \"{url}\"\n\
             certificate = \"tsa/root.pem\"\n[heads]\nkey = \"head.key\"\ninterval = \"200ms\"\n",
            base + 5
        );
        for (n, key) in (1..).zip([first, second, down.verifier_key().to_string()]) {
            let url = format!("http://127.0.0.1:{}", base + n);
            let table = format!("[[heads.witness]]\nname = \"w{n}\"\nurl = \"{url}\"");
            writeln!(config, "{table}\nkey = \"{key}\"").unwrap();
        }

        fs::write(root.join("anchor.toml"), config).unwrap();
        let policy = expect(&root, None, 0, "ops anchor policy --trust policy");
        fs::write(root.join("strict"), policy).unwrap();
        [base + 1, base + 2].into_iter().for_each(wait_for_port);
        Self {
            root,
            minio,
            metrics_port: base + 5,
            _witnesses: vec![one, two],
        }
    }

    /// Runs a command, and checks its exit status and parts of its output.
    #[track_caller]
    fn run(&self, status: i32, arguments: &str, parts: &[&str]) -> String {
        let text = expect(&self.root, self.minio.as_ref(), status, arguments);
        let flat = text.split_whitespace().collect::<Vec<_>>().join(" ");
        for part in parts {
            assert!(flat.contains(part), "{arguments}: no `{part}` in\n{text}");
        }
        text
    }

    fn decide(&self, id: &str, prediction: &str) {
        let fields = format!("--field model=m --field prediction={prediction}");
        self.run(0, &format!("record add {id} {fields}"), &[]);
    }

    /// Runs one round, which fails because of the third witness.
    fn anchor(&self, parts: &[&str]) {
        let text = self.run(1, "ops anchor --once", parts);
        assert!(
            text.contains("`w3` did not cosign: it is unreachable"),
            "{text}"
        );
    }

    fn shell(&self, line: &str) {
        let output = shell(&self.root, line);
        assert!(output.status.success(), "{line}: {}", output_text(&output));
    }

    /// Returns the sizes of the time-stamped checkpoints in an evidence file.
    fn stamped_sizes(&self, file: &str) -> Vec<String> {
        let file = EvidenceFile::parse(&fs::read(self.root.join(file)).unwrap()).unwrap();
        let stamps = file.outside.timestamps.iter();
        stamps
            .map(|head| head.note.lines().nth(1).unwrap().to_owned())
            .collect()
    }
}

/// Writes the configuration `as-ACTOR.toml` for each actor.
fn write_clients(cluster: &Cluster) {
    for (actor, tenant) in [
        ("anchor", "_anchor"),
        ("reader", "acme"),
        ("service-a", "acme"),
    ] {
        // Without a stored checkpoint, these clients accept the fork.
        let config = format!(
            "endpoints = [\"http://{}\"]\ntenant = \"{tenant}\"\n\
                 token_file = \"{actor}.token\"\npolicy_file = \"policy\"\n",
            cluster.client_address(1)
        );
        fs::write(cluster.root().join(format!("as-{actor}.toml")), config).unwrap();
    }
}

#[track_caller]
fn expect(root: &Path, minio: Option<&Minio>, status: i32, arguments: &str) -> String {
    let mut command = candor(root);
    command.env("CANDOR_CONFIG", "as-service-a.toml");
    if let Some(minio) = minio {
        minio.configure(&mut command);
    }
    let output = command.args(arguments.split(' ')).output().unwrap();
    let text = output_text(&output);
    assert_eq!(output.status.code(), Some(status), "{arguments}: {text}");
    text
}

#[tokio::test(flavor = "multi_thread")]
async fn anchors_prove_the_time_of_evidence_and_refuse_a_fork_after_the_genesis() {
    if is_waived("witness") {
        return eprintln!("WAIVED: witness");
    }

    let setup = Setup::new(env!("CARGO_BIN_EXE_candor"))
        .nodes(1)
        .principal("_anchor", "anchor", &[Right::Anchor, Right::AuditAll])
        .principal("acme", "reader", &[Right::Read]);
    let mut cluster = setup.bootstrap().await.unwrap();
    let world = World::start(&cluster);
    let data = cluster.folder(1).display().to_string();
    world.decide("loan-1", "approve");
    cluster.stop(1).await.unwrap();
    world.shell(&format!("cp -a {data} before-the-loan"));
    cluster.start(1).await.unwrap();
    world.decide("loan-2", "decline");

    check_evidence_and_exports(&world, &cluster);
    check_the_running_process(&world);
    check_rights(&cluster).await;
    cluster.stop(1).await.unwrap();
    check_the_directory(&world, &data);
    world.shell(&format!("mv {data} honest && mv before-the-loan {data}"));

    cluster.start(1).await.unwrap();
    world.decide("loan-2", "approve");
    world.anchor(&["`w1` did not cosign: it has cosigned", "rolled back"]);
    let rows = (0..60)
        .map(|n| format!("{{\"id\":\"filler-{n}\",\"model\":\"m\",\"prediction\":\"x\"}}\n"));
    fs::write(world.root.join("filler.jsonl"), rows.collect::<String>()).unwrap();
    world.run(0, "record import filler.jsonl", &[]);
    let refused = "did not cosign: it has cosigned another history of this origin (HTTP 422";
    world.anchor(&[&format!("`w1` {refused}"), &format!("`w2` {refused}")]);
    world.run(0, "evidence decision:loan-2 --out forged.json", &[]);
    world.run(4, "verify forged.json --trust strict", &["is not met"]);
    cluster.stop(1).await.unwrap();

    // The fork has the same keys and genesis, so nothing but the anchors can refuse it.
    let audit = format!("audit ledger --verbose {data} --trust policy");
    world.run(0, &audit, &[]);
    world.run(
        1,
        &format!("{audit} --anchors anchors"),
        &["not consistent with anchors/"],
    );
    check_the_bucket(&world, &audit);
}

fn check_evidence_and_exports(world: &World, cluster: &Cluster) {
    let evidence = "evidence decision:loan-2 --config as-reader.toml --out loan.json";
    let verify = "verify --verbose loan.json --trust strict";
    world.run(
        1,
        &format!("{evidence} --wait-for-witness=1ms"),
        &[
            "candor: entry ",
            "is not witnessed after 1ms",
            "`candor ops anchor`",
        ],
    );
    world.run(0, "prove checkpoint --out saved.note", &[]);
    world.anchor(&["`w1` cosigned", "`w2` cosigned", "`notary` time-stamped"]);
    world.run(0, &format!("{evidence} --no-anchors"), &[]);
    world.run(4, verify, &["is not met"]);
    world.run(0, &format!("{evidence} --since saved.note"), &[]);

    let proved = ["witnessed by w1, w2", "recorded no later than"];
    world.run(0, &format!("{verify} --since saved.note"), &proved);
    world.run(0, "prove range --out export --wait-for-witness", &[]);
    world.run(0, "verify --verbose export --trust strict", &proved);

    // Neither an idle round nor reading the time stamp adds anything.
    world.anchor(&[]);
    let entries = cluster.entries(1).unwrap();
    let kinds: Vec<_> = entries.iter().filter_map(reserved::kind_of).collect();
    assert_eq!(kinds, [reserved::TIMESTAMP, reserved::HEAD]);
    assert!(entries.iter().all(|entry| entry.op() != Op::RecordRead));

    // Later stamps do not replace the earliest one that covers a decision.
    let first_stamp = |file| {
        let sizes = world.stamped_sizes(file).into_iter();
        sizes.map(|size| size.parse::<u64>().unwrap()).min()
    };
    let earliest = first_stamp("loan.json");
    let mut sizes = vec![earliest];
    for id in ["loan-3", "loan-4"] {
        world.decide(id, "approve");
        world.anchor(&["time-stamped"]);
    }

    for id in ["loan-3", "loan-4"] {
        world.run(0, &format!("record show {id} --evidence later.json"), &[]);
        sizes.push(first_stamp("later.json"));
    }
    sizes.dedup();
    assert_eq!(sizes.len(), 3, "{sizes:?}");
    world.run(0, evidence, &[]);
    assert_eq!(first_stamp("loan.json"), earliest);
    world.run(0, verify, &["time-stamp authority notary"]);
}

fn check_the_running_process(world: &World) {
    let mut command = candor(&world.root);
    let running = command
        .args(["ops", "anchor"])
        .stderr(log(&world.root, "anchor.log"));
    let mut running = KillOnDrop(running.spawn().unwrap());
    wait_for_port(world.metrics_port);
    world.run(
        1,
        "ops anchor --once",
        &["another `candor ops anchor` uses"],
    );
    world.decide("loan-5", "approve");
    world.run(
        0,
        "evidence decision:loan-5 --out new.json --wait-for-witness",
        &[],
    );
    world.run(0, "verify new.json --trust strict", &[]);

    let health = format!("ops health --url http://127.0.0.1:{}", world.metrics_port);
    world.run(0, &format!("{health}/livez"), &["ready"]);
    world.run(1, &format!("{health}/metrics"), &["401 Unauthorized"]);
    let mut stream = TcpStream::connect(("127.0.0.1", world.metrics_port)).unwrap();
    let request = b"GET /metrics HTTP/1.0\r\nAuthorization: Bearer secret\r\n\r\n";
    stream.write_all(request).unwrap();
    let mut metrics = String::new();
    stream.read_to_string(&mut metrics).unwrap();
    for series in ["w1\",outcome=\"cosigned", "w3\",outcome=\"unreachable"] {
        let series = format!("candor_anchor_submissions_total{{witness=\"{series}\"}}");
        assert!(metrics.contains(&series), "{metrics}");
    }

    world.shell(&format!("kill {}", running.0.id()));
    assert!(running.0.wait().unwrap().success());
    world.run(1, &format!("{health}/livez"), &["refused"]);

    if let Some(minio) = &world.minio {
        minio.python(
            "s3.create_bucket(Bucket='locked', ObjectLockEnabledForBucket=True)\n\
             rule = {'DefaultRetention': {'Mode': 'COMPLIANCE', 'Days': 1}}\n\
             lock = {'ObjectLockEnabled': 'Enabled', 'Rule': rule}\n\
             s3.put_object_lock_configuration(Bucket='locked', ObjectLockConfiguration=lock)",
        );
        let config = format!("{PATHS}[daily]\nto = \"s3://locked/ledger\"\n");
        fs::write(world.root.join("bucket.toml"), config).unwrap();
        world.run(
            0,
            "ops anchor --config bucket.toml --once",
            &["wrote `s3://locked/ledger/"],
        );
        world.run(0, "ops anchor --config bucket.toml --once", &[]);
    }
}

async fn check_rights(cluster: &Cluster) {
    let subject = Subject::Decision("about-globex".to_owned());
    let client = |actor| cluster.client(actor).unwrap();
    let add = async |actor, kind| {
        let record = Object::from([("tenant", "globex".into())]);
        client(actor)
            .add_reserved(subject.clone(), kind, record, Vec::new())
            .await
    };
    for (actor, kind) in [("service-a", reserved::HEAD), ("anchor", "decision")] {
        assert_eq!(
            add(actor, kind).await.unwrap_err().code(),
            "PERMISSION_DENIED"
        );
    }

    let seq = add("anchor", reserved::HEAD).await.unwrap().seq();
    for (actor, is_visible) in [("service-g", true), ("service-a", false)] {
        let listed = client(actor).reserved_records(&subject, 1).await.unwrap();
        assert_eq!(!listed.is_empty(), is_visible);
        assert_eq!(client(actor).entry(seq).await.is_ok(), is_visible);
    }

    // `audit-all` reads time stamps, but no tenant's contents.
    let denied = client("operator")
        .read_content(candor_ledger::ids::Seq(0), "key")
        .await;
    assert_eq!(denied.unwrap_err().code(), "PERMISSION_DENIED");
}

fn check_the_directory(world: &World, data: &str) {
    world.shell(
        "for note in anchors/*.checkpoint; do openssl ts -verify -token_in -CAfile tsa/root.pem \
         -data $note -in ${note%.checkpoint}.notary.tst || exit; done",
    );
    let audit = format!("audit ledger --verbose {data} --trust policy --anchors");
    world.run(
        0,
        &format!("{audit} anchors"),
        &["are consistent with anchors/"],
    );

    let gap = ["no anchor for the", "days from 2020-01-01"];
    world.run(
        4,
        &format!("{audit} anchors --anchors-from 2020-01-01"),
        &gap,
    );
    world.shell(
        "mkdir empty && cp -r anchors filled && cp saved.note filled/2020-01-01.checkpoint && \
         cp -r anchors swapped && for note in swapped/*.checkpoint; do echo '— x AAAAAAAA' >>$note; done",
    );
    world.run(4, &format!("{audit} empty"), &["there is no anchor"]);
    world.run(4, &format!("{audit} filled"), &["sealed on another day"]);
    world.run(
        1,
        &format!("{audit} swapped"),
        &["the token is over other bytes"],
    );
}

/// The lock protects versions, so the operator can still overwrite and hide the honest anchor.
fn check_the_bucket(world: &World, audit_of_the_fork: &str) {
    let Some(minio) = &world.minio else {
        return eprintln!("WAIVED: minio");
    };

    let anchors = "--anchors s3://locked/ledger";
    let honest = format!("audit ledger --verbose honest --trust policy {anchors}");
    world.run(0, &honest, &["locks new objects in compliance mode"]);
    minio.python(
        "key = s3.list_objects_v2(Bucket='locked')['Contents'][0]['Key']\n\
         s3.put_object(Bucket='locked', Key=key, Body=open(r'SAVED', 'rb').read())\n\
         s3.delete_object(Bucket='locked', Key=key)"
            .replace(
                "SAVED",
                &world.root.join("saved.note").display().to_string(),
            )
            .as_str(),
    );

    let findings = [
        "was overwritten",
        "was hidden",
        "not consistent with s3://locked/ledger/",
    ];
    world.run(1, &format!("{audit_of_the_fork} {anchors}"), &findings);
}
