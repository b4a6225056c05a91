//! Contents and outputs that move to a bucket with Object Lock.

use candor_ledger::digest::sha3_256;
use candor_ledger::time::Micros;
use candor_local::directories::list_files;
use candor_node::api::principal::Right;
use candor_proto::audit_v1::audit_service_client::AuditServiceClient;
use candor_proto::audit_v1::{GetValuesRequest, StoredValue};
use candor_proto::header;
use tonic::transport::Endpoint;
use tonic::{Request, Status};

use super::*;

const SECTIONS: &str = "[sealing]\nmax_silence_ms = 1000\n\
                        [archive]\nlocation = \"s3://archive/test\"\nvalues_after_s = 1\n";
const ERASED: &str = "the reason for the erased decision";
const KEPT: &str = "the reason for the other decision";
const OUTPUT: &str = "a cached output";
/// The bytes of a row in a key table, and the place of the key in it.
const ROW_BYTES: usize = 64;
const KEY: std::ops::Range<usize> = 28..60;

/// Returns the contents of the files below a directory, except those that vanish meanwhile.
fn contents(folder: &Path) -> Vec<Vec<u8>> {
    let files = list_files(folder).unwrap_or_default().into_iter();
    files.flat_map(|file| fs::read(folder.join(file))).collect()
}

fn keys(cluster: &Cluster, node: u64) -> Vec<Vec<u8>> {
    let tables = contents(&cluster.folder(node).join("values-keys"));
    let rows = tables.iter().flat_map(|table| table.chunks(ROW_BYTES));
    let keys = rows.map(|row| row[KEY].to_vec());
    keys.filter(|key| key.iter().any(|byte| *byte > 0))
        .collect()
}

/// Waits until a node has the keys of so many values, and no value in a pack.
async fn wait_for_keys(cluster: &Cluster, node: u64, count: usize) {
    let deadline = Instant::now() + WAIT_TIMEOUT * 2;
    let packs = || contents(&cluster.folder(node).join("values")).concat();
    while keys(cluster, node).len() != count || !packs().is_empty() {
        assert!(Instant::now() < deadline, "{}", cluster.log_text(node));
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Asks a node for a value. The node's deadline is far before the transport's, so that the two
/// do not race.
async fn read_with_an_early_deadline(cluster: &Cluster, value: &str) -> Status {
    let value = StoredValue {
        tenant: "acme".to_owned(),
        output_hash: sha3_256(value.as_bytes()).to_vec().into(),
    };
    let token = fs::read_to_string(cluster.root().join("backup.token")).unwrap();
    let bearer = format!("Bearer {}", token.trim()).parse().unwrap();
    let address = format!("http://{}", cluster.client_address(1));
    let channel = Endpoint::new(address).unwrap().connect().await.unwrap();

    let mut request = Request::new(GetValuesRequest {
        values: vec![value],
    });
    let deadline = Micros(candor_runtime::now().0 + 3_000_000);
    let deadline = deadline.to_string().parse().unwrap();
    request.metadata_mut().insert("authorization", bearer);
    request.metadata_mut().insert(header::NOT_AFTER, deadline);
    request.set_timeout(Duration::from_secs(30));

    let response = AuditServiceClient::new(channel).get_values(request).await;
    response.unwrap_err()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_content_in_a_locked_bucket_is_served_until_an_erasure_destroys_its_keys() {
    if is_waived("minio") {
        return;
    }

    let folder = tempfile::tempdir().unwrap();
    let (minio, s3) = start_with_locked_bucket(folder.path());
    let setup = Setup::new(env!("CARGO_BIN_EXE_candor")).hosts(s3.clone());
    let setup = setup.principal("ops", "backup", &[Right::Backup]);
    let cluster = setup.sections(SECTIONS).bootstrap().await.unwrap();
    let root = cluster.root();
    let client = cluster.client("service-a").unwrap();
    let cached = fields(1);
    let hour = Duration::from_hours(1);
    let written = client.set_attested(&cached, OUTPUT, hour).await.unwrap();
    for (case, text) in [("loan-17", ERASED), ("loan-18", KEPT)] {
        fs::write(root.join("reason.txt"), text).unwrap();
        let decision = "--field model=credit-risk --content explanation=reason.txt";
        s3.expect(root, 0, &format!("record add {case} {decision}"));
    }

    // The output, and for each record its content and the key that the client encrypted it with.
    for node in cluster.nodes() {
        wait_for_keys(&cluster, node, 5).await;
    }
    let show = |case: &str| s3.expect(root, 0, &format!("record show {case} --contents"));
    assert!(show("loan-17").contains(ERASED));

    let lookup = client.get(&cached, GetOptions::default()).await.unwrap();
    assert!(matches!(lookup, Lookup::Hit(hit) if hit.value() == OUTPUT));
    minio.python(&format!(
        "objects = s3.list_objects_v2(Bucket='archive')['Contents']\nassert len(objects) >= 3\n\
         for it in (s3.get_object(Bucket='archive', Key=it['Key']) for it in objects):\n \
         assert it['ObjectLockMode'] == 'COMPLIANCE' and b'{OUTPUT}' not in it['Body'].read()"
    ));

    let before: Vec<_> = cluster
        .nodes()
        .flat_map(|node| keys(&cluster, node))
        .collect();
    s3.expect(root, 0, "erase loan-17 --reason gdpr-17 --approver dpo");
    for node in cluster.nodes() {
        wait_for_keys(&cluster, node, 3).await;
    }

    assert!(!show("loan-17").contains(ERASED) && show("loan-18").contains(KEPT));
    let files = [contents(root), contents(folder.path())].concat();
    let is_in = |file: &Vec<u8>, key| memchr::memmem::find(file, key).is_some();
    let left = before
        .iter()
        .filter(|key| files.iter().any(|file| is_in(file, key)));
    assert_eq!((before.len(), left.count()), (15, 9));

    write_backup_config(root);
    s3.expect(root, 0, "backup create copy --config backup.toml");
    let copied = contents(&root.join("copy/values"));
    assert!(copied.iter().any(|file| is_in(file, OUTPUT.as_bytes())));

    let silent = minio.fall_silent();
    let refused = read_with_an_early_deadline(&cluster, OUTPUT).await;
    let is_named = refused.message().contains("no response in time");
    assert!(is_named, "{refused}");

    drop(silent);
    let refused = s3.expect(root, 3, "record show loan-18 --contents --timeout 3s");
    assert!(refused.contains("ARCHIVE_UNAVAILABLE"), "{refused}");

    // An outage must not look like an erasure.
    let moment = format!(
        "{} --as-of {}",
        written.fingerprint, written.recorded.entry.seq
    );
    let refused = s3.expect(root, 1, &format!("cache get {moment} --timeout 3s"));
    assert!(refused.contains("ARCHIVE_UNAVAILABLE"), "{refused}");

    s3.expect(root, 0, "erase loan-18 --reason gdpr-17 --approver dpo");
    for node in cluster.nodes() {
        wait_for_keys(&cluster, node, 1).await;
    }
}
