//! Backups in buckets that keep versions, and backups that refer to the archive.

use candor_client::internal::ClientExt as _;
use candor_ledger::entry::Entry;
use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry::Stub;
use candor_node::api::principal::Right;
use candor_records::judge::settings::Section;
use candor_records::value::json::to_canonical;

use super::*;
use crate::backup::{spawn, wait_for};

const SECRET: &str = "an output that must be erased";

async fn cluster_with(s3: &WithBucket, sections: &str) -> Cluster {
    let setup = Setup::new(env!("CARGO_BIN_EXE_candor")).hosts(s3.clone());
    let setup = setup.nodes(1).principal("ops", "backup", &[Right::Backup]);
    let setup = setup.principal("acme", "lead", &[Right::Read, Right::Write, Right::Admin]);
    let cluster = setup.sections(sections).bootstrap().await.unwrap();
    write_backup_config(cluster.root());
    cluster
}

/// Copies an archive's only object, with a stub for its first entry and without the others.
fn copy_as_rewritten_and_cut(archive: &Path, copy: &Path) {
    let mut files = fs::read_dir(archive)
        .unwrap()
        .map(|file| file.unwrap().path());
    let object = files
        .find(|path| path.extension() == Some("gz".as_ref()))
        .unwrap();
    let unpacked = Command::new("gzip")
        .arg("-dc")
        .arg(&object)
        .output()
        .unwrap();
    let first = unpacked.stdout.split(|byte| *byte == b'\n').next().unwrap();
    let stub = Stub::of(&Entry::parse(first).unwrap(), first, Seq(1));

    fs::create_dir(copy).unwrap();
    let file = copy.join(object.file_stem().unwrap());
    fs::write(&file, stub.encode()).unwrap();
    assert!(Command::new("gzip").arg(file).status().unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(
    not(feature = "slow-tests"),
    ignore = "slow: enable the feature slow-tests"
)]
async fn an_erasure_removes_every_version_or_fails_the_run_while_a_lock_forbids_it() {
    if is_waived("minio") {
        return;
    }

    let folder = tempfile::tempdir().unwrap();
    let minio = Minio::start(folder.path(), free_ports(1) + 1);
    minio.python(&format!(
        "{CREATE_BUCKET}\ns3.create_bucket(Bucket='versioned')\n\
         s3.put_bucket_versioning(Bucket='versioned', VersioningConfiguration={{'Status': 'Enabled'}})"
    ));
    let s3 = WithBucket::of(&minio);
    let cluster = cluster_with(&s3, "").await;
    let root = cluster.root();
    let client = cluster.client("service-a").unwrap();
    let cached = fields(1);
    let hour = Duration::from_hours(1);
    client.set_attested(&cached, SECRET, hour).await.unwrap();

    let versioned = "backup create s3://versioned/backup --config backup.toml";
    let locked = "backup create s3://archive/backup --config backup.toml";
    let expect_copies = |count: usize| {
        minio.python(&format!(
            "versions = s3.list_object_versions(Bucket='versioned')['Versions']\n\
             bodies = [s3.get_object(Bucket='versioned', Key=it['Key'], VersionId=it['VersionId'])\
             ['Body'].read() for it in versions]\n\
             assert sum(b'{SECRET}' in body for body in bodies) == {count}"
        ));
    };
    for create in [versioned, locked, locked] {
        s3.expect(root, 0, create);
    }

    expect_copies(1);

    // A segment that a lock had kept, from an anchor that has stopped since.
    minio.python(&format!(
        "segment = dict(Bucket='versioned', Key='backup/tail/000000000000')\n\
         s3.put_object(Body=b'{SECRET}', **segment)\ns3.delete_object(**segment)"
    ));
    expect_copies(2);

    let subject = client.fingerprint(&cached).unwrap();
    let erase = format!("erase {subject} --reason gdpr-17 --approver dpo");
    s3.expect(root, 0, &erase);
    minio.python(
        "s3.put_bucket_versioning(Bucket='versioned', VersioningConfiguration={'Status': 'Suspended'})",
    );
    s3.expect(root, 0, versioned);
    expect_copies(0);
    for _ in 0..2 {
        let refused = s3.expect(root, 1, locked);
        let is_explained = refused.contains("backup/values/") && refused.contains("Object Lock");
        assert!(is_explained, "{refused}");
    }

    let accepted = s3.expect(root, 0, &format!("{locked} --accept-retained"));
    assert!(accepted.contains("warning: erased contents"), "{accepted}");
    s3.expect(root, 0, "backup verify s3://archive/backup --trust policy");
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(
    not(feature = "slow-tests"),
    ignore = "slow: enable the feature slow-tests"
)]
async fn a_backup_refers_to_archived_entries_and_copies_them_again_without_the_archive() {
    let s3 = WithBucket(Vec::new());
    let folder = tempfile::tempdir().unwrap();
    let archive = folder.path().display();
    let sections = format!("[archive]\nlocation = \"{archive}\"\nafter_s = 0\n");
    let mut cluster = cluster_with(&s3, &sections).await;
    let root = &cluster.root().to_owned();
    let create = |name: &str, flags: &str| {
        let create = format!("backup create {name} --config backup.toml{flags}");
        s3.expect(root, 0, &create);
        let files = fs::read_dir(root.join(name).join("entries"))
            .into_iter()
            .flatten();
        let lengths = files.map(|file| file.unwrap().metadata().unwrap().len());
        lengths.sum::<u64>()
    };
    let with_archive = format!(" --archive {archive}");
    create("early", "");
    fill_first_file(&cluster).await;
    restart(&mut cluster, |_| {}).await;
    cluster.settle().await.unwrap();
    wait_for_archive(&cluster, |archive| archive.entries > 0).await;

    let referring = create("late", &with_archive);
    let whole = create("early", "");
    assert!(referring < whole / 10, "{referring} {whole}");
    assert!(create("early", &with_archive) < whole / 10);
    s3.expect(root, 0, &format!("backup verify early{with_archive}"));

    let restore = "backup restore --from late --folder restored";
    assert!(s3.expect(root, 1, restore).contains("--archive"));
    s3.expect(root, 0, &format!("{restore}{with_archive}"));
    s3.expect(root, 0, "audit ledger restored --trust policy");

    assert!(create("late", "") >= whole);
    s3.expect(root, 0, "backup verify late");

    assert!(create("late", &with_archive) < whole / 10);
    copy_as_rewritten_and_cut(folder.path(), &root.join("cut"));
    assert!(create("late", " --archive cut") >= whole);

    // An expiry would change the archive, so a backup no longer depends on it.
    let value = to_canonical(serde_json::json!({"expire": true}).as_object().unwrap());
    let lead = cluster.client("lead").unwrap();
    let saving = lead.record_setting(Section::Retention, 1, value);
    Box::pin(saving).await.unwrap();
    for name in ["early", "early", "new"] {
        assert!(create(name, &with_archive) >= whole, "{name}");
        s3.expect(root, 0, &format!("backup verify {name}"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_locked_backup_keeps_its_locks_and_is_restored_after_all_its_objects_were_deleted() {
    if is_waived("minio") {
        return;
    }

    let folder = tempfile::tempdir().unwrap();
    let (minio, s3) = start_with_locked_bucket(folder.path());
    let cluster = cluster_with(&s3, "").await;
    let root = cluster.root();
    let probed = s3.expect(root, 0, "backup probe s3://archive/backup");
    assert!(probed.contains("locked for 24 hours"), "{probed}");

    // To a lock of one day, a longer default looks as if most of its time had passed.
    let create = "backup create s3://archive/backup --config backup.toml";
    s3.expect(root, 0, create);
    let longer = CREATE_BUCKET.replace("'Days': 1", "'Days': 3");
    minio.python(&longer.replace("s3.create_bucket", "dict"));
    s3.expect(root, 0, create);
    minio.python(
        "import time\n\
         keys = [it['Key'] for it in s3.list_objects_v2(Bucket='archive')['Contents']]\n\
         ends = [s3.head_object(Bucket='archive', Key=key)['ObjectLockRetainUntilDate'] for key in keys]\n\
         assert len(keys) > 3 and min(ends).timestamp() > time.time() + 2 * 86400, (keys, ends)",
    );

    // The last output is only in the tail.
    let config = "client = \"backup.toml\"\nstate = \"anchor\"\n\
                  [backup]\nto = \"s3://archive/backup\"\ninterval = \"200ms\"\n";
    fs::write(root.join("anchor.toml"), config).unwrap();
    let anchor = spawn(
        s3.configure(candor(root)),
        "ops anchor --config anchor.toml",
    );
    let list = "backup list s3://archive/backup";
    wait_for("a generation", || {
        !s3.expect(root, 0, list).contains("never")
    });
    let client = cluster.client("service-a").unwrap();
    let cached = fields(1);
    let set = client.set_attested(&cached, SECRET, Duration::from_hours(1));
    set.await.unwrap();
    let restore = |folder: &str| {
        fs::remove_dir_all(root.join(folder)).ok();
        let restore = format!("backup restore --from s3://archive/backup --folder {folder}");
        s3.expect(root, 0, &restore)
    };
    wait_for("the tail", || restore("before").contains("outputs: 1"));
    drop(anchor);

    minio.python(
        "for it in s3.list_objects_v2(Bucket='archive')['Contents']:\n    \
             s3.delete_object(Bucket='archive', Key=it['Key'])\n\
         assert s3.list_objects_v2(Bucket='archive')['KeyCount'] == 0",
    );
    let restored = restore("after");
    assert!(
        restored.contains("outputs: 1") && restored.contains("old versions"),
        "{restored}"
    );
    s3.expect(root, 0, "audit ledger after --trust policy");

    let verify = "backup verify s3://archive/backup";
    s3.expect(root, 1, verify);
    let repaired = s3.expect(root, 0, create);
    assert!(
        repaired.contains("generation: 4") && repaired.contains("repaired"),
        "{repaired}"
    );
    s3.expect(root, 0, verify);
}
