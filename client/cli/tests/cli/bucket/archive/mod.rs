//! A ledger whose first file moves to a bucket with Object Lock.

use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use candor_client::operator::messages::ArchiveStatus;
use candor_client::{Fields, FieldsWithParameters, GetOptions, HARDWARE_UNDISCLOSED, Lookup};
use candor_local::{Cluster, Hosts, Setup, WAIT_TIMEOUT};
use candor_node::data::store::ENTRIES_PER_FILE;
use candor_node::env::offline::read_entry_file;

use super::anchor::servers::Minio;
use crate::common::{candor, free_ports, is_waived, output_text};

mod backups;
mod values;

const FIRST_FILE: &str = "ledger/entries/000000000000.jsonl";
const ARCHIVE: &str = "s3://archive/test";
const CREATE_BUCKET: &str = "
s3.create_bucket(Bucket='archive', ObjectLockEnabledForBucket=True)
rule = {'DefaultRetention': {'Mode': 'COMPLIANCE', 'Days': 1}}
s3.put_object_lock_configuration(
    Bucket='archive', ObjectLockConfiguration={'ObjectLockEnabled': 'Enabled', 'Rule': rule})";
const FIND_OBJECT: &str = "
[key] = [it['Key'] for it in s3.list_objects_v2(Bucket='archive')['Contents']]
stored = s3.get_object(Bucket='archive', Key=key)";

/// Runs nodes with the environment variables that lead to the S3 server.
#[derive(Clone, Debug)]
struct WithBucket(Vec<(OsString, Option<OsString>)>);

impl WithBucket {
    fn of(minio: &Minio) -> Self {
        let mut command = Command::new("");
        minio.configure(&mut command);
        let variables = command.get_envs();
        let owned = variables.map(|(name, value)| (name.into(), value.map(Into::into)));
        Self(owned.collect())
    }

    fn configure(&self, mut command: Command) -> Command {
        for (name, value) in &self.0 {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command
    }

    /// Runs `candor`, checks its exit status, and returns its output.
    fn expect(&self, root: &Path, status: i32, arguments: &str) -> String {
        let mut command = self.configure(candor(root));
        let command = command.env("CANDOR_CONFIG", "client.toml");
        let output = command.args(arguments.split(' ')).output().unwrap();
        let text = output_text(&output);
        assert_eq!(output.status.code(), Some(status), "{arguments}: {text}");
        text
    }
}

impl Hosts for WithBucket {
    fn address(&self, _: u64) -> anyhow::Result<String> {
        Ok("127.0.0.1".to_owned())
    }

    fn command(&self, _: u64, program: &Path) -> anyhow::Result<Command> {
        Ok(self.configure(Command::new(program)))
    }
}

fn start_with_locked_bucket(folder: &Path) -> (Minio, WithBucket) {
    let minio = Minio::start(folder, free_ports(1) + 1);
    minio.python(CREATE_BUCKET);
    let s3 = WithBucket::of(&minio);
    (minio, s3)
}

fn write_backup_config(root: &Path) {
    let config = fs::read_to_string(root.join("client.toml")).unwrap();
    let config = config.replace("service-a.token", "backup.token");
    fs::write(root.join("backup.toml"), config).unwrap();
}

fn fields(seed: u64) -> FieldsWithParameters {
    let request = format!(r#"{{"model": "m", "seed": {seed}, "messages": []}}"#);
    FieldsWithParameters::of_request(&request, "1", HARDWARE_UNDISCLOSED).unwrap()
}

/// Completes the first entry file with the cheapest entries there are: cache misses.
async fn fill_first_file(cluster: &Cluster) {
    let client = cluster.client("service-a").unwrap();
    let absent = fields(0);
    let batch: Vec<&(dyn Fields + Sync)> = vec![&absent; 1_024];
    while cluster.status(1).await.unwrap().ledger_size <= ENTRIES_PER_FILE {
        let lookups = client.get_batch(&batch, GetOptions::default());
        lookups.await.unwrap();
    }
    cluster.settle().await.unwrap();
}

async fn wait_for_archive(cluster: &Cluster, is_done: impl Fn(&ArchiveStatus) -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT * 2;
    loop {
        let storage = cluster.status(1).await.unwrap().storage.unwrap();
        if storage.archive.as_ref().is_some_and(&is_done) {
            return;
        }
        assert!(Instant::now() < deadline, "{storage:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Waits for a retention pass, which must not remove the outputs of archived writes.
async fn wait_for_retention(cluster: &Cluster) {
    let client = cluster.client("service-a").unwrap();
    let brief = fields(2);
    let set = client.set_attested(&brief, "expires", Duration::from_secs(1));
    set.await.unwrap();
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !cluster.log_text(1).contains("deleted expired outputs") {
        assert!(Instant::now() < deadline, "{}", cluster.log_text(1));
        client.get(&brief, GetOptions::default()).await.unwrap();
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Adds a node with further configuration, and waits until it has installed a snapshot.
async fn add_node(cluster: &mut Cluster, sections: &str) -> u64 {
    let node = cluster.create_node().unwrap();
    let config = cluster.root().join(format!("node-{node}.toml"));
    fs::write(&config, fs::read_to_string(&config).unwrap() + sections).unwrap();
    let keys = cluster.folder(node).join("keys/log.key");
    fs::copy(cluster.root().join("next.key"), keys).unwrap();
    cluster.start(node).await.unwrap();
    cluster.add_learner(node).await.unwrap();
    let deadline = Instant::now() + WAIT_TIMEOUT * 2;
    while cluster
        .status(node)
        .await
        .map_or(0, |status| status.sealed_size)
        <= ENTRIES_PER_FILE
    {
        assert!(Instant::now() < deadline, "{}", cluster.log_text(node));
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(cluster.log_text(node).contains("snapshot is installed"));
    node
}

/// A new node builds the first file from its peers, unless it has the archive too.
async fn check_new_nodes(cluster: &mut Cluster, original: &[u8]) {
    let node = add_node(cluster, "").await;
    assert!(read_entry_file(&cluster.folder(node).join(FIRST_FILE)).unwrap() == original);

    // Only one node can join at a time.
    let operator = cluster.operator(1).unwrap();
    operator.remove_node(node).await.unwrap();
    cluster.kill(node).unwrap();

    // By its own `after_s`, this node would archive nothing.
    let node = add_node(cluster, &format!("\n[archive]\nlocation = \"{ARCHIVE}\"\n")).await;
    let indexes = |node| {
        let files = fs::read_dir(cluster.folder(node).join("ledger/archived")).unwrap();
        let contents = files.map(|file| fs::read(file.unwrap().path()).unwrap());
        contents.collect::<Vec<_>>()
    };
    assert!(indexes(node) == indexes(1), "{}", cluster.log_text(node));
}

/// Restarts the first node, which empties its cache of archived entries.
async fn restart(cluster: &mut Cluster, meanwhile: impl FnOnce(&Path)) {
    cluster.stop(1).await.unwrap();
    meanwhile(cluster.root());
    cluster.start_within(1, WAIT_TIMEOUT * 2).await.unwrap();
    cluster.leader().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(
    not(feature = "slow-tests"),
    ignore = "slow: enable the feature slow-tests"
)]
async fn archived_entries_are_served_audited_and_copied_and_an_outage_stops_no_write() {
    if is_waived("minio") {
        return;
    }

    let folder = tempfile::tempdir().unwrap();
    let minio = Minio::start(folder.path(), free_ports(1) + 1);
    let s3 = WithBucket::of(&minio);
    let setup = Setup::new(env!("CARGO_BIN_EXE_candor")).hosts(s3.clone());
    let setup = setup.nodes(1).raft("purge_bytes = 65536");
    let mut cluster = setup.bootstrap().await.unwrap();
    let root = &cluster.root().to_owned();
    let client = cluster.client("service-a").unwrap();
    let cached = fields(1);
    let hour = Duration::from_hours(1);
    let set = client.set_attested(&cached, "an erasable output", hour);
    set.await.unwrap();

    let decision = "--field model=credit-risk --field prediction=declined";
    s3.expect(root, 0, &format!("record add loan-17 {decision}"));
    // The node must find its keys' history without the archive.
    let rotate = "ops keys rotate --current node-1/keys/log.key --next next.key";
    s3.expect(root, 0, rotate);
    fill_first_file(&cluster).await;
    let original = read_entry_file(&cluster.folder(1).join(FIRST_FILE)).unwrap();
    fs::write(folder.path().join("original"), &original).unwrap();

    minio.python(CREATE_BUCKET);
    restart(&mut cluster, |root| {
        let config = fs::read_to_string(root.join("node-1.toml")).unwrap();
        let section = format!("\n[archive]\nlocation = \"{ARCHIVE}\"\nafter_s = 0\n");
        let retention = "[values]\nremove_expired_after_s = 1\n";
        fs::write(root.join("node-1.toml"), config + &section + retention).unwrap();
    })
    .await;

    // The markers must have moved past the file.
    cluster.settle().await.unwrap();
    wait_for_archive(&cluster, |archive| {
        archive.entries > 0 && archive.locked == Some(true)
    })
    .await;

    // The bucket holds that file and nothing else, so no value.
    let original_path = folder.path().join("original");
    minio.python(&format!(
        "{FIND_OBJECT}\nimport gzip\n\
         assert gzip.decompress(stored['Body'].read()) == open('{}', 'rb').read()\n\
         assert stored['ObjectLockMode'] == 'COMPLIANCE'",
        original_path.display()
    ));

    let show = "record show loan-17 --evidence loan.json";
    assert!(s3.expect(root, 0, show).contains("declined"));
    s3.expect(root, 0, "verify loan.json --trust policy");
    wait_for_retention(&cluster).await;
    let lookup = client.get(&cached, GetOptions::default()).await.unwrap();
    assert!(matches!(lookup, Lookup::Hit(_)), "{lookup:?}");

    let audit = "audit ledger node-1 --trust policy --verbose";
    assert!(s3.expect(root, 3, audit).contains("--archive"));
    s3.expect(root, 0, &format!("{audit} --archive {ARCHIVE}"));

    // Object Lock does not prevent a new version on top of the locked one.
    minio.python(&format!(
        "{FIND_OBJECT}\nchanged = bytearray(stored['Body'].read())\nchanged[2000] ^= 1\n\
         s3.put_object(Bucket='archive', Key=key, Body=changed, ChecksumAlgorithm='SHA256')"
    ));
    restart(&mut cluster, |_| {}).await;
    let refused = s3.expect(root, 3, "record show loan-17 --timeout 3s");
    let object = format!("{ARCHIVE}/000000000000-");
    assert!(refused.contains(&object), "{refused}");

    let status = cluster.status(1).await.unwrap();
    let is_named = status.trouble.iter().any(|alarm| alarm.contains(&object));
    assert!(is_named && status.damages.is_empty(), "{status:?}");
    minio.python(&format!(
        "{FIND_OBJECT}\nfirst = s3.list_object_versions(Bucket='archive')['Versions'][-1]\n\
         source = {{'Bucket': 'archive', 'Key': key, 'VersionId': first['VersionId']}}\n\
         s3.copy_object(Bucket='archive', Key=key, CopySource=source)"
    ));

    check_new_nodes(&mut cluster, &original).await;

    drop(minio);
    restart(&mut cluster, |_| {}).await;
    s3.expect(root, 0, &format!("record add loan-18 {decision}"));
    s3.expect(
        root,
        0,
        "record add loan-17 --kind outcome --field action=paid",
    );
    s3.expect(root, 0, "cluster policy --trust policy --out policy.new");
    let refused = s3.expect(root, 3, "record show loan-17 --timeout 3s");
    assert!(refused.contains("ARCHIVE_UNAVAILABLE"), "{refused}");
    assert!(cluster.status(1).await.unwrap().damages.is_empty());
}
