//! `candor serve`, and the clients that open its directory.

use std::fs;
use std::io::BufReader;
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use candor_client::internal::{DirectoryLock, LedgerDirectory};
use candor_client::schema::{RecordFields, RecordKind, field};
use candor_client::{ChangeOptions, Client, Connection, LocalLedger, NewRecord};
use candor_ledger::entry::Subject;
use candor_ledger::ids::Seq;
use candor_local::WAIT_TIMEOUT;
use futures::future::join_all;
use rustix::process::Signal;

use crate::common::{KillOnDrop, candor, output_text};

const PROGRAM: &str = env!("CARGO_BIN_EXE_candor");

async fn open(directory: &Path) -> (LocalLedger, Client) {
    let ledger = LocalLedger::open_with(directory, PROGRAM.as_ref())
        .await
        .unwrap();
    let client = Client::from_local_ledger(&ledger).unwrap();
    (ledger, client)
}

async fn open_error(directory: &Path) -> String {
    let opened = LocalLedger::open_with(directory, PROGRAM.as_ref()).await;
    opened.unwrap_err().to_string()
}

/// Records a decision whose prompt is its ID.
async fn record(client: &Client, id: &str) -> Result<Seq, candor_client::Error> {
    let fields = RecordFields::new(RecordKind::Decision).with(field::MODEL, "credit-risk");
    let record = NewRecord::typed(Subject::Decision(id.to_owned()), fields)?.with(
        "prompt",
        "text/plain",
        id.to_owned(),
    );
    let recorded = client.add_record(record, ChangeOptions::default()).await?;
    Ok(recorded.entry.seq)
}

async fn assert_stored(client: &Client, seq: Seq, id: &str) {
    assert_eq!(client.read_content(seq, "prompt").await.unwrap().value, id);
}

fn spawn(folder: &Path, flags: &[&str]) -> KillOnDrop {
    let mut command = candor(folder);
    command.args(["serve", "ledger", "--listen=127.0.0.1:0", "--output=json"]);
    KillOnDrop(command.args(flags).stdout(Stdio::piped()).spawn().unwrap())
}

/// Returns the running server, and the URL of its gateway.
async fn serve(folder: &Path, flags: &[&str]) -> (KillOnDrop, String) {
    let mut server = spawn(folder, flags);
    let stdout = BufReader::new(server.0.stdout.take().unwrap());
    let mut values = serde_json::Deserializer::from_reader(stdout).into_iter();
    let first = tokio::task::spawn_blocking(move || values.next().unwrap().unwrap());
    let started: serde_json::Value = first.await.unwrap();
    (server, started["gateway"].as_str().unwrap().to_owned())
}

fn is_served(directory: &Path) -> bool {
    let directory = LedgerDirectory::open(directory).unwrap();
    directory.is_held(DirectoryLock::Server).unwrap()
}

async fn wait_until(condition: impl Fn() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < WAIT_TIMEOUT, "timed out");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

fn succeed(folder: &Path, line: &str) -> String {
    let output = candor(folder).args(line.split(' ')).output().unwrap();
    assert!(output.status.success(), "{line}: {}", output_text(&output));
    output_text(&output)
}

fn fail(folder: &Path, line: &str) -> String {
    let output = candor(folder).args(line.split(' ')).output().unwrap();
    assert!(!output.status.success(), "{line}: {}", output_text(&output));
    output_text(&output)
}

#[tokio::test]
async fn clients_share_a_ledger_and_lose_nothing_when_its_server_is_replaced_or_killed() {
    let folder = tempfile::tempdir().unwrap();
    let directory = folder.path().join("ledger");
    fs::create_dir_all(directory.join("lost+found")).unwrap();
    let opened = join_all((0..4).map(|_| open(&directory))).await;

    let count = AtomicUsize::new(0);
    let is_done = AtomicBool::new(false);
    let write = async |client| {
        let mut acknowledged = Vec::new();
        while !is_done.load(Ordering::SeqCst) {
            let id = candor_local::random_name();
            // On a slow machine, a call can time out during a restart.
            if let Ok(seq) = record(client, &id).await {
                acknowledged.push((seq, id));
                count.fetch_add(1, Ordering::SeqCst);
            }
        }
        acknowledged
    };
    let wait_for_writes = async || {
        let target = count.load(Ordering::SeqCst) + 12;
        wait_until(|| count.load(Ordering::SeqCst) >= target).await;
    };
    let faults = async {
        wait_for_writes().await;
        let (server, _) = serve(folder.path(), &[]).await;
        wait_for_writes().await;
        server.signal(Signal::KILL);
        wait_for_writes().await;
        is_done.store(true, Ordering::SeqCst);
    };
    let writers = join_all(opened.iter().map(|(_, client)| write(client)));
    let (acknowledged, ()) = tokio::join!(writers, faults);

    for (seq, id) in acknowledged.concat() {
        assert_stored(&opened[0].1, seq, &id).await;
    }
    for (ledger, _) in &opened {
        assert!(is_served(&directory));
        ledger.close().await;
    }
    wait_until(|| !is_served(&directory)).await;
}

#[tokio::test]
async fn a_ledger_survives_interrupted_first_starts_a_move_and_the_loss_of_its_port() {
    let folder = tempfile::tempdir().unwrap();
    let directory = folder.path().join("ledger");
    for file in [
        "log.key",
        "tokens",
        "node.toml",
        "data/node",
        "data/node/genesis.json",
    ] {
        let _killed = spawn(folder.path(), &[]);
        wait_until(|| directory.join(file).exists()).await;
    }

    let (ledger, client) = open(&directory).await;
    let seq = record(&client, "loan-17").await.unwrap();
    assert_eq!(fs::metadata(&directory).unwrap().mode() & 0o777, 0o700);

    let config = ledger.config_file();
    let endpoint = Connection::read(&config).unwrap().endpoints.remove(0);
    let edit = "# Mine.\ntimeout_ms = 60000\n";
    fs::write(&config, fs::read_to_string(&config).unwrap() + edit).unwrap();

    let moved = folder.path().join("moved");
    fs::rename(&directory, &moved).unwrap();
    let address = endpoint.strip_prefix("https://").unwrap();
    wait_until(|| !is_served(&moved) && TcpListener::bind(address).is_ok()).await;
    let _taken = TcpListener::bind(address);
    ledger.close().await;

    let (ledger, client) = open(&moved).await;
    assert_stored(&client, seq, "loan-17").await;
    assert!(
        fs::read_to_string(ledger.config_file())
            .unwrap()
            .ends_with(edit)
    );
    assert!(!succeed(folder.path(), "cluster status --config moved").contains(address));
    ledger.close().await;

    fs::remove_dir_all(moved.join("data")).unwrap();
    assert!(open_error(&moved).await.contains("restore a backup"));
    assert!(open_error(folder.path()).await.contains("other files"));
}

#[tokio::test]
async fn a_missing_disk_or_file_neither_moves_the_backup_nor_restores_an_old_branch() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let rename = |from: &str, to: &str| fs::rename(folder.join(from), folder.join(to)).unwrap();
    let (mut server, _) = serve(folder, &["--backup", "backup"]).await;
    wait_until(|| folder.join("backup/manifest").exists()).await;
    server.signal(Signal::TERM);
    assert!(server.0.wait().unwrap().success());

    let storage =
        candor_storage::Storage::open(folder.join("backup").to_str().unwrap(), false).unwrap();
    rename("backup", "away");
    assert!(storage.probe().await.is_err());

    // A server that starts without the disk goes on by itself once that is back.
    let (mut server, _) = serve(folder, &[]).await;
    succeed(folder, "record add meanwhile --field model=m");
    let problem = folder.join("ledger").join(LedgerDirectory::BACKUP_PROBLEM);
    wait_until(|| problem.exists()).await;
    assert!(!folder.join("backup").exists());
    rename("away", "backup");
    wait_until(|| !problem.exists()).await;
    server.signal(Signal::TERM);
    assert!(server.0.wait().unwrap().success());

    rename("ledger", "lost");
    succeed(folder, "restore backup ledger --key lost/recovery.key");
    succeed(folder, "record add later --field model=m");
    let listed = fs::read_dir(folder.join("backup/branches"))
        .unwrap()
        .next()
        .unwrap();
    let name = listed.unwrap().file_name().into_string().unwrap();
    let drill = "restore backup practice --key lost/recovery.key --drill";

    rename(&format!("backup/branch-{name}"), "away");
    assert!(fail(folder, drill).contains("whose folder is missing"));
    let as_node = "backup restore --from backup --trust lost/policy --folder node";
    assert!(fail(folder, as_node).contains("whose folder is missing"));
    rename("away", &format!("backup/branch-{name}"));

    rename("backup/branches", "away");
    assert!(fail(folder, drill).contains(&name));
    succeed(folder, &format!("{drill} --branch {name}"));
    succeed(folder, "record show later --config practice");
    succeed(folder, "record show meanwhile --config practice");
}

#[tokio::test]
async fn the_doctor_waits_for_the_backup_and_a_drill_fails_on_its_damage() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let (mut server, _) = serve(folder, &["--backup", "backup"]).await;
    wait_until(|| folder.join("backup/manifest").exists()).await;
    succeed(folder, "record add last --field model=m");
    assert!(
        succeed(folder, "doctor --skip anchor,witnesses,services,disk")
            .contains("has every record")
    );
    server.signal(Signal::KILL);
    server.0.wait().unwrap();

    let drill = "restore backup --key ledger/recovery.key --drill";
    succeed(folder, &format!("{drill} intact"));
    succeed(folder, "record show last --config intact");

    for segment in fs::read_dir(folder.join("backup/tail")).unwrap() {
        fs::write(segment.unwrap().path(), "damaged").unwrap();
    }
    assert!(fail(folder, &format!("{drill} damaged")).contains("The drill has failed"));
}

#[tokio::test]
async fn a_restore_brings_back_the_owners_files_and_loses_only_the_content_with_a_flipped_bit() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let directory = folder.join("ledger");
    let (ledger, client) = open(&directory).await;
    let intact = record(&client, "intact").await.unwrap();
    let long = "x".repeat(20_000);
    succeed(
        folder,
        &format!("record add damaged --field model=m --field prompt={long}"),
    );
    drop(client);
    ledger.close().await;

    let own = ["app.token", "app.toml", "data/console/secrets/on-call.url"];
    fs::create_dir_all(directory.join("data/console/secrets")).unwrap();
    for name in own {
        fs::write(directory.join(name), name).unwrap();
    }
    let anchor = fs::read_to_string(directory.join("anchor.toml")).unwrap();
    fs::write(
        directory.join("anchor.toml"),
        anchor + "\n[backup]\naccept_retained = true\n",
    )
    .unwrap();
    let (mut server, _) = serve(folder, &["--backup", "backup"]).await;
    wait_until(|| folder.join("backup/manifest").exists()).await;
    server.signal(Signal::TERM);
    server.0.wait().unwrap();
    fs::rename(&directory, folder.join("lost")).unwrap();

    let files = fs::read_dir(folder.join("backup/values")).unwrap();
    let largest = files
        .flatten()
        .max_by_key(|file| file.metadata().unwrap().len())
        .unwrap()
        .path();
    let mut bytes = fs::read(&largest).unwrap();
    bytes[long.len() / 2] ^= 1;
    fs::write(largest, bytes).unwrap();

    let entries = fs::read_dir(folder.join("backup/entries"))
        .unwrap()
        .next()
        .unwrap();
    flip_a_bit(&entries.unwrap().path(), |_| 100);

    let restore = "restore backup --key lost/recovery.key";
    assert!(
        fail(folder, &format!("{restore} --drill practice"))
            .contains("as lost: 1, of decision:damaged")
    );
    succeed(folder, &format!("{restore} ledger"));
    for name in own.into_iter().chain([".gitignore"]) {
        assert!(directory.join(name).exists(), "{name}");
    }
    assert!(succeed(folder, "record show damaged").contains("lost-in-restore"));
    let (_ledger, client) = open(&directory).await;
    assert_stored(&client, intact, "intact").await;
}

/// Returns a closed ledger with a backup and one record, and moves its recovery key out.
async fn start_backed_up(folder: &Path) {
    let (mut server, _) = serve(folder, &["--backup", "backup"]).await;
    succeed(
        folder,
        "record add first --field model=m --field prompt=owes-4711",
    );
    server.signal(Signal::TERM);
    assert!(server.0.wait().unwrap().success());
    fs::rename(
        folder.join("ledger/recovery.key"),
        folder.join("recovery.key"),
    )
    .unwrap();
}

#[tokio::test]
#[cfg_attr(
    not(feature = "slow-tests"),
    ignore = "slow: enable the feature slow-tests"
)]
async fn a_replaced_directory_stops_at_the_first_change_in_its_successor_until_it_is_chosen() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let rename = |from: &str, to: &str| fs::rename(folder.join(from), folder.join(to)).unwrap();
    let doctor = "doctor --skip anchor,witnesses,services,disk --config";
    let is_in_backup = || {
        let drill = "restore backup drill --key recovery.key --drill --branch main";
        let is_there = !succeed(folder, drill).contains("a later erasure removed them")
            && succeed(folder, "record show first --contents --config drill").contains("owes-4711");
        fs::remove_dir_all(folder.join("drill")).unwrap();
        is_there
    };
    start_backed_up(folder).await;

    rename("ledger", "down");
    succeed(folder, "restore backup new --key recovery.key");
    rename("down", "ledger");
    succeed(folder, "record show first --contents --config new");
    succeed(
        folder,
        "erase first --reason gdpr-17 --approver dpo --yes --config new",
    );

    // The old machine boots before its network is up.
    rename("backup", "away");
    let (mut server, _) = serve(folder, &[]).await;
    rename("away", "backup");
    wait_until(|| !is_served(&folder.join("ledger"))).await;
    assert!(!server.0.wait().unwrap().success());
    assert!(fail(folder, "record add fork --field model=m").contains("candor backup choose"));
    for directory in ["ledger", "new"] {
        assert!(fail(folder, &format!("{doctor} {directory}")).contains("candor backup choose"));
    }
    assert!(!is_in_backup());

    assert!(succeed(folder, "backup choose ledger").contains("This ends the branch"));
    succeed(folder, &format!("{doctor} ledger"));
    assert!(is_in_backup());
    assert!(
        fail(folder, "record add fork --field model=m --config new").contains("chosen another")
    );

    // A copy beside which the ledger goes on may be practice, so it erases nothing of the real backup.
    rename("ledger", "down");
    succeed(folder, "restore backup practice --key recovery.key");
    rename("down", "ledger");
    succeed(folder, "record show first --contents --config practice");
    succeed(folder, "record add while-only-read --field model=m");
    succeed(
        folder,
        "erase first --reason gdpr-17 --approver dpo --yes --config practice",
    );
    assert!(is_in_backup());
}

fn flip_a_bit(path: &Path, offset: impl FnOnce(&[u8]) -> usize) {
    let mut bytes = fs::read(path).unwrap();
    let offset = offset(&bytes);
    bytes[offset] ^= 1;
    fs::write(path, bytes).unwrap();
}

#[tokio::test]
async fn a_directory_heals_from_its_backup_and_is_rebuilt_with_or_without_one() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let node = folder.join("ledger/data/node");
    let entries = node.join("ledger/entries/000000000000.jsonl");
    let at =
        |word: &'static str| move |bytes: &[u8]| String::from_utf8_lossy(bytes).find(word).unwrap();
    let shows_prompt = || succeed(folder, "record show first --contents").contains("owes-4711");
    start_backed_up(folder).await;

    flip_a_bit(&entries, at("first"));
    assert!(shows_prompt());
    succeed(folder, "verify ledger/data/node --trust ledger/policy");

    // Each copy has an entry that the other has lost, to more than one bit.
    let files = fs::read_dir(folder.join("backup/entries")).unwrap();
    let oldest = files.map(|file| file.unwrap().path()).min().unwrap();
    for (file, word) in [
        (&oldest, "cluster_id"),
        (&oldest, "keys"),
        (&entries, "first"),
        (&entries, "texts"),
    ] {
        flip_a_bit(file, at(word));
    }
    assert!(succeed(folder, "restore ledger").contains("is corrupt"));
    assert!(shows_prompt());

    fs::rename(folder.join("backup"), folder.join("away")).unwrap();
    let held = succeed(folder, "hold set first --approver legal");
    assert!(held.contains("the backup does not have"), "{held}");

    fs::remove_file(folder.join("ledger/data/backup.toml")).unwrap();
    let segments = fs::read_dir(node.join("raft"))
        .unwrap()
        .map(|file| file.unwrap().path());
    for file in segments {
        fs::write(file, [1; 8_192]).unwrap();
    }
    assert!(fail(folder, "record find").contains("run `candor restore"));
    succeed(folder, "restore ledger");
    assert!(shows_prompt());
}

#[tokio::test]
async fn the_server_checks_the_host_and_makes_a_backup_that_restores() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let directory = folder.join("ledger");
    let (ledger, client) = open(&directory).await;
    let seq = record(&client, "loan-17").await.unwrap();
    ledger.close().await;

    let with_key = "serve ledger --listen 127.0.0.1:0 --upstream http://ann:secret@127.0.0.1:1";
    assert!(fail(folder, with_key).contains("has a stored key"));

    let (mut server, url) = serve(folder, &["--backup", "backup"]).await;
    for (id, is_unknown) in [("loan-17", false), ("loan-71", true)] {
        let add = format!("record add {id} --kind outcome --field action=repaid --config ledger");
        let warns = succeed(folder, &add).contains("no recorded decision");
        assert_eq!(warns, is_unknown);
    }
    assert!(fail(folder, "serve ledger").contains("another `candor serve`"));
    let http = candor_runtime::client::builder().build().unwrap();
    for (host, status) in [("localhost:1", 200), ("localhost.example.com", 403)] {
        let request = http.get(format!("{url}/livez")).header("host", host);
        assert_eq!(request.send().await.unwrap().status(), status);
    }

    wait_until(|| folder.join("backup/manifest").exists()).await;
    server.signal(Signal::TERM);
    assert!(server.0.wait().unwrap().success());

    // A command backs up too, or says that it could not. A copy records nothing.
    let add = |id: &str, ledger: &str| {
        succeed(
            folder,
            &format!("record add {id} --kind decision --field model=m --config {ledger}"),
        )
    };
    let copy = Command::new("cp")
        .args(["-a", "ledger", "copy"])
        .current_dir(folder)
        .status();
    assert!(copy.unwrap().success());
    let in_the_copy = "record add in-the-copy --field model=m --config copy";
    assert!(fail(folder, in_the_copy).contains("candor backup choose"));

    fs::rename(folder.join("backup"), folder.join("away")).unwrap();
    assert!(add("unmounted", "ledger").contains("nothing is backed up"));
    assert!(
        fail(folder, "doctor --config ledger/operator.toml")
            .contains("the backup on this machine: nothing")
    );
    // Nor does it begin anew in an empty mount point.
    fs::create_dir(folder.join("backup")).unwrap();
    assert!(add("still-unmounted", "ledger").contains("is gone"));
    fs::remove_dir(folder.join("backup")).unwrap();

    fs::rename(folder.join("away"), folder.join("backup")).unwrap();
    fs::rename(&directory, folder.join("renamed")).unwrap();
    let output = add("mounted", "renamed");
    assert!(!output.contains("backup"), "{output}");
    fs::rename(folder.join("renamed"), &directory).unwrap();

    let verify = "backup verify backup --trust ledger/policy";
    succeed(folder, verify);
    for set in fs::read_dir(folder.join("backup/keys")).unwrap() {
        fs::write(set.unwrap().path(), "damaged").unwrap();
    }
    assert!(fail(folder, verify).contains("is damaged"));
    fs::remove_dir_all(folder.join("backup/keys")).unwrap();
    assert!(fail(folder, verify).contains("has lost"));

    // The steps of docs/guides/serve.md.
    fs::remove_dir_all(directory.join("data")).unwrap();
    let config = directory.join("node.toml");
    let text = fs::read_to_string(&config).unwrap();
    fs::write(&config, text.replace("id = 1", "id = 2")).unwrap();
    succeed(
        folder,
        "backup restore --from backup --trust ledger/policy --node-config ledger/node.toml",
    );
    succeed(
        folder,
        "cluster recover --config ledger --trust ledger/policy",
    );

    let (ledger, client) = open(&directory).await;
    assert_stored(&client, seq, "loan-17").await;
    for id in ["unmounted", "mounted"] {
        succeed(folder, &format!("record show {id} --config ledger"));
    }
    fail(folder, "record show in-the-copy --config ledger");
    record(&client, "loan-18").await.unwrap();
    ledger.close().await;
}

#[tokio::test]
async fn a_copy_signs_only_once_it_is_chosen_and_its_original_then_does_not() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let (ledger, client) = open(&folder.join("ledger")).await;
    record(&client, "loan-17").await.unwrap();
    ledger.close().await;
    crate::common::shell(folder, "cp -a ledger copy");

    let add = |ledger: &str| format!("record add loan-18 --field model=m --config {ledger}");
    succeed(folder, "record find --decision loan-17 --config copy");
    assert!(fail(folder, &add("copy")).contains("is a copy"));

    succeed(folder, "backup choose copy");
    succeed(folder, &add("copy"));
    assert!(fail(folder, &add("ledger")).contains("is a copy"));
}

#[tokio::test]
async fn only_the_administrator_of_a_new_directory_can_appoint_another() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let (ledger, _client) = open(&folder.join("ledger")).await;

    let by_owner = "role grant approve board --config ledger/client.toml";
    assert!(fail(folder, by_owner).contains("administer"));
    // Without a file, the command finds the directory, and its administrator.
    succeed(folder, "role grant administer owner");
    succeed(folder, by_owner);
    ledger.close().await;
}

// Each node has a loopback address of its own, and other systems configure only 127.0.0.1.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_ledger_grows_to_three_nodes_loses_the_first_and_verifies_its_first_evidence() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let directory = folder.join("ledger");
    let [.., high, low] = std::process::id().to_be_bytes();
    let hosts = [71, 72, 73].map(|last| format!("127.{high}.{low}.{last}"));
    let init = format!("ops init --from ledger {}", hosts.join(" "));

    let (ledger, client) = open(&directory).await;
    let seq = record(&client, "loan-17").await.unwrap();
    succeed(
        folder,
        "evidence decision:loan-17 --config ledger --out first.json",
    );
    let verdict = succeed(folder, "verify first.json --trust ledger/policy");
    assert!(verdict.contains("one compromised machine"), "{verdict}");
    assert!(fail(folder, &init).contains("is in use"));
    ledger.close().await;

    let steps = succeed(folder, &init);
    assert!(open_error(&directory).await.contains("moved to a cluster"));
    fs::rename(directory.join("data/node"), folder.join(&hosts[0])).unwrap();
    let [first, _second, _third] = hosts.map(|host| {
        let config = format!("deployment/hosts/{host}/node/node.toml");
        let mut node = candor(folder);
        node.args(["ops", "node", "--config", &config])
            .env("CANDOR_NODE_FOLDER", folder.join(&host))
            .env("CANDOR_LISTEN_CLIENT", format!("{host}:7401"))
            .env("CANDOR_LISTEN_PEER", format!("{host}:7402"))
            .env("CANDOR_LISTEN_HTTP", format!("{host}:7403"))
            .stderr(crate::common::log(folder, &format!("{host}.log")));
        KillOnDrop(node.spawn().unwrap())
    });
    for (_, command) in steps
        .lines()
        .filter_map(|step| step.split_once(". candor "))
    {
        succeed(folder, command);
    }

    drop(first);
    let client = Client::from_config(&folder.join("deployment/tenant/client.toml")).unwrap();
    assert_eq!(client.policy().required_nodes(), 2);
    record(&client, "loan-18").await.unwrap();
    assert_stored(&client, seq, "loan-17").await;
    for policy in ["ledger/policy", "deployment/tenant/policy"] {
        succeed(folder, &format!("verify first.json --trust {policy}"));
    }

    assert_a_rotation_ends_inherited_tokens_and_revives_no_revoked_one(folder);
}

#[cfg(target_os = "linux")]
fn assert_a_rotation_ends_inherited_tokens_and_revives_no_revoked_one(folder: &Path) {
    let read = |name: &str| fs::read_to_string(folder.join("deployment").join(name)).unwrap();
    let count = |grant: &str| read("operator/tokens").matches(grant).count();
    let revoke = |file: &str| {
        let config = "--config deployment/operator/client.toml";
        succeed(
            folder,
            &format!("cluster revoke-token --token deployment/{file} {config}"),
        );
    };
    let admins = [" default administrator ", " ops operator "];
    assert_eq!(admins.map(count), [1, 2]);

    // One is revoked before the rotation, and one after it has got its successor.
    let revoked = ["applications/app.token", "tenant/token"];
    let before = revoked.map(read);
    revoke(revoked[0]);
    let started = succeed(folder, "ops init --rotate-tokens start");
    assert!(started.contains("no successors: owner, "), "{started}");
    assert!(
        started.contains("app.token` gets no successor"),
        "{started}"
    );
    let withdrawn = read("next-tokens/tenant/token");
    revoke(revoked[1]);
    succeed(folder, "ops init --rotate-tokens switch");
    succeed(folder, "ops init --rotate-tokens finish");

    assert_eq!(admins.map(count), [0, 1]);
    assert_eq!(revoked.map(read), before);
    let line = candor_node::api::tokens::token_line(withdrawn.trim(), "", "", &[]);
    assert_eq!(count(line.trim()), 0);
}
