//! `candor ops init`: what it writes, and what later runs change. `hosts` runs the result.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Stdio;

use crate::common::{candor, output_text, shell};

#[cfg(feature = "outside-programs")]
mod company_ca;
mod description;
mod rotation;

const FIRST: &str =
    "ops init --origin log.example/a --tenant acme --services ai --feed logs n1 n2 n3";

struct Deployment(tempfile::TempDir);

impl Deployment {
    fn new() -> Self {
        let deployment = Self(tempfile::tempdir().unwrap());
        deployment.run(FIRST);
        deployment.write("operator/policy", "keyset log.example/a 1 keys\n");
        deployment.run("ops init");
        deployment
    }

    fn attempt(&self, words: &str) -> (Option<i32>, String) {
        let output = candor(self.0.path()).args(words.split(' ')).output();
        let output = output.unwrap();
        (output.status.code(), output_text(&output))
    }

    fn run(&self, words: &str) -> String {
        let (code, text) = self.attempt(words);
        assert_eq!(code, Some(0), "{words}: {text}");
        text
    }

    /// Kills a run once it has written a file. On a busy machine it may get further, or to its end.
    fn interrupt(&self, words: &str, file: &str) -> String {
        let mut command = candor(self.0.path());
        let command = command.args(words.split(' ')).stdout(Stdio::piped());
        let mut run = command.spawn().unwrap();
        let file = self.0.path().join("deployment").join(file);
        while !file.exists() && run.try_wait().unwrap().is_none() {
            std::thread::yield_now();
        }
        run.kill().unwrap();
        output_text(&run.wait_with_output().unwrap())
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.path().join("deployment").join(name), text).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join("deployment").join(name)).unwrap()
    }

    fn append(&self, name: &str, text: &str) {
        self.write(name, &(self.read(name) + text));
    }

    /// Asserts that a run fails with this message, and changes no file.
    fn refuses(&self, words: &str, expected: &str) {
        let before = self.files();
        let (code, text) = self.attempt(words);
        assert!(
            code != Some(0) && text.contains(expected),
            "{words}: {text}"
        );
        assert!(self.files() == before, "{words}");
    }

    /// Returns the text of every file, by path.
    fn files(&self) -> BTreeMap<String, String> {
        let root = self.0.path().join("deployment");
        let names = output_text(&shell(&root, "find . -type f | cut -c 3-"));
        let read = |name: &str| (name.into(), fs::read_to_string(root.join(name)).unwrap());
        names.lines().map(read).collect()
    }

    /// Returns the files with the same contents as `name`, without that one.
    fn copies_of(&self, name: &str) -> Vec<String> {
        let mut files = self.files();
        let text = files.remove(name).unwrap();
        files.retain(|_, other| other.contains(text.trim()));
        files.into_keys().collect()
    }
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn each_process_gets_only_its_own_secrets_and_rights() {
    let deployment = Deployment::new();
    let files = deployment.files();
    assert_eq!(
        deployment.copies_of("offline/log.key"),
        ["n1", "n2", "n3"].map(|host| format!("hosts/{host}/node/log.key"))
    );
    assert_eq!(
        deployment.copies_of("tenant/tenant.key"),
        ["console", "gateway"].map(|role| format!("hosts/ai/{role}/tenant.key"))
    );

    let is_own = |name: &&String| {
        let ends = [
            "/token",
            "backup.token",
            "operator.token",
            "ca.key",
            "tls.key",
            "node.key",
        ];
        ends.iter().any(|end| name.ends_with(end))
    };
    assert_eq!(files.keys().filter(is_own).count(), 15);
    for name in files.keys().filter(is_own) {
        assert_eq!(deployment.copies_of(name), [""; 0], "{name}");
    }

    let grants = files["hosts/n2/node/tokens"].lines();
    let grants: Vec<_> = grants.map(|line| line.split_once(' ').unwrap().1).collect();
    let expected = [
        "ops operator operate,admin,audit-all",
        "acme officer read,write,audit",
        "ops prometheus metrics",
        "acme app gateway",
        "acme gateway read,write",
        "acme console audit,write",
        "_anchor anchor anchor,audit-all",
        "ops backup backup",
        "ops feed audit-all",
    ];
    assert_eq!(grants, expected);

    let root = deployment.0.path().join("deployment");
    for name in files.keys().filter(|name| !name.ends_with("policy")) {
        assert_eq!(mode(&root.join(name)) & 0o077, 0, "{name}");
    }
    deployment.run("ops config check deployment/hosts/n1/node/node.toml");

    // A service on a node's host cannot pass for that node.
    deployment.run("ops init --anchor n1");
    let stolen = "cp anchor/tls.crt node/tls/node.crt && cp anchor/tls.key node/tls/node.key";
    assert!(shell(&root.join("hosts/n1"), stolen).status.success());
    let (_, text) = deployment.attempt("ops config check deployment/hosts/n1/node/node.toml");
    assert!(text.contains("rejected by other members"), "{text}");
}

#[test]
fn later_runs_lose_no_secret_and_no_edit_and_reuse_no_node_id() {
    let deployment = Deployment::new();
    let first = deployment.files();
    assert!(deployment.run(FIRST).contains("is up to date"));
    assert_eq!(deployment.files(), first);

    deployment.run("ops init --renew");
    let mut renewed = deployment.files();
    renewed.retain(|name, text| first[name] != *text && name != "plan.json");
    let is_certificate = |name: &String| name.ends_with("tls.crt") || name.ends_with("node.crt");
    assert!(renewed.len() == 6 && renewed.keys().all(is_certificate));

    let edited = "hosts/logs/feed/client.toml";
    deployment.write(edited, "# mine\n");
    let text = deployment.run("ops init --replace n3 --replace ai=ai2 n4");
    for expected in [
        "cluster remove 3 ",
        "cluster add n3:7401",
        "cluster add n4:7401",
        "feed/client.toml` has your edits",
    ] {
        assert!(text.contains(expected), "{expected}: {text}");
    }

    let now = deployment.files();
    assert!(now["hosts/n3/node/node.toml"].contains("id = 4\n"));
    assert!(now["hosts/n4/node/node.toml"].contains("id = 5\n"));
    assert!(now["hosts/ai2/gateway/client.toml"].contains("https://n4:7401"));
    assert_eq!(now[edited], "# mine\n");
    assert!(now[&format!("proposed/{edited}")].contains("https://n4:7401"));

    let key = "hosts/n3/node/tls/node.key";
    assert_ne!(now[key], first[key]);
    assert_eq!(now[&format!("retired/1/{key}")], first[key]);
    let tokens = &now["hosts/n1/node/tokens"];
    let old = first["hosts/n1/node/tokens"].lines();
    let revoked = old.filter(|line| !tokens.contains(line));
    let revoked: Vec<_> = revoked
        .map(|line| line.split(' ').nth(2).unwrap())
        .collect();
    assert_eq!(revoked, ["gateway", "console", "anchor", "backup"]);

    // A changed key reaches its copies, and the earlier one is not lost.
    deployment.write("tenant/tenant.key", "wrapped by a KMS\n");
    deployment.run("ops init");
    let now = deployment.files();
    let copy = "hosts/ai2/gateway/tenant.key";
    assert_eq!(now[copy], "wrapped by a KMS\n");
    assert_eq!(
        now[&format!("retired/2/{copy}")],
        first["tenant/tenant.key"]
    );

    let text = deployment.run("ops init --replace n1 --replace n2");
    assert!(text.contains("has no majority"), "{text}");
    let text = deployment.run("ops init --replace n1 --replace n2 --replace n3 --remove n4");
    assert!(
        text.contains("restore a backup") && !text.contains("cluster add"),
        "{text}"
    );
}

#[test]
fn invalid_input_or_a_missing_key_changes_nothing() {
    let deployment = Deployment::new();
    let refuses = |words: &str, status: i32, expected: &str| {
        let before = deployment.files();
        let (code, text) = deployment.attempt(&format!("ops init {words}"));
        assert!(
            code == Some(status) && text.contains(expected),
            "{words}: {text}"
        );
        assert!(deployment.files() == before, "{words}");
    };
    for (words, expected) in [
        ("../n4", "expected a host name"),
        ("n4:7401", "without a port"),
        ("0.0.0.0", "at which other hosts reach"),
        ("10.0.0", "expected a host name"),
        ("*.example.net", "expected a host name"),
        ("--gateway n4;reboot", "expected a host name"),
        ("--application console", "another name"),
        ("n4 N4", "named twice"),
        ("--origin other.example/b", "`--origin` cannot change"),
        ("--remove n9", "no host `n9`"),
        ("--remove n1 --remove n2 --remove n3", "needs nodes"),
        ("--replace n1=n2", "already has a host `n2`"),
        ("--alias node=n1", "both a node and an alias"),
        ("--application a\"b", "letters, digits"),
        ("--backup-to s3://a/b\nLD_PRELOAD=c", "without credentials"),
        ("--port client=9401", "cannot change after the first run"),
        ("--port gateway=7490", "are both 7490"),
        ("--port web=8443", "The names are client"),
        ("--replicas 5", "need `--platform kubernetes`"),
        ("--folder elsewhere n1", "needs `--origin` and `--tenant`"),
    ] {
        refuses(words, 2, expected);
    }

    assert!(!deployment.0.path().join("elsewhere").exists());
    shell(deployment.0.path(), "mv deployment/offline safe");
    refuses("--replace n1", 1, "bring it back");
    shell(deployment.0.path(), "mv safe deployment/offline");
    shell(deployment.0.path(), "mv deployment/hosts safe");
    refuses("n4", 1, "bring it back");
    shell(deployment.0.path(), "mv safe deployment/hosts");
    shell(deployment.0.path(), "rm deployment/operator/policy");
    refuses("n4", 1, "policy` is missing");
    deployment.write("operator/policy", "");
    refuses("n4", 1, "is not a trust policy");
}

#[test]
fn under_compose_the_backup_is_prepared_to_run_in_the_anchor() {
    let deployment = Deployment(tempfile::tempdir().unwrap());
    let hosts = "--anchor anchor --backup backup n1";
    deployment.run(&format!(
        "ops init --platform compose --origin log.example/a --tenant acme {hosts}"
    ));

    let services = deployment.read("operator/services.toml");
    assert!(
        services.contains("https://anchor:7390/health/backup"),
        "{services}"
    );
    let client = deployment.read("hosts/backup/backup/client.toml");
    assert!(client.contains("/data/backup-checkpoint.note"), "{client}");
}

#[test]
fn chosen_ports_reach_every_file_and_outlast_the_next_run() {
    let deployment = Deployment(tempfile::tempdir().unwrap());
    let ports = "--port client=9401 --port peer=9402 --port gateway=8443";
    let init = "ops init --origin log.example/a --tenant acme --services ai n1";
    deployment.run(&format!("{init} {ports}"));
    deployment.run("ops init");

    let node = deployment.read("hosts/n1/node/node.toml");
    assert!(
        node.contains("n1:9401") && node.contains("n1:9402") && node.contains(":7403"),
        "{node}"
    );
    assert!(deployment.read("operator/client.toml").contains("n1:9401"));
    assert!(
        deployment
            .read("operator/services.toml")
            .contains("ai:8443")
    );
}

#[test]
fn a_truncated_key_is_refused_and_reaches_no_host() {
    let deployment = Deployment::new();
    for name in ["offline/log.key", "tenant/tenant.key"] {
        let whole = deployment.read(name);
        for length in [0, 4, whole.len() - 10] {
            deployment.write(name, whole.get(..length).unwrap());
            deployment.refuses("ops init", &format!("{name}` is truncated"));
        }
        deployment.write(name, &whole);
    }
}

#[test]
fn the_next_run_finishes_an_interrupted_one_and_reports_its_changes() {
    let deployment = Deployment(tempfile::tempdir().unwrap());
    let mut secrets = BTreeMap::new();
    for file in [
        "offline/log.key",
        "offline/ca.key",
        "tenant/token",
        "hosts/n2/node/tls/node.crt",
        "hosts/ai/gateway/tenant.key",
    ] {
        deployment.interrupt(FIRST, file);
        let is_secret =
            |name: &str| matches!(name.rsplit(['.', '/']).next(), Some("key" | "token"));
        for (name, text) in deployment
            .files()
            .into_iter()
            .filter(|(name, _)| is_secret(name))
        {
            assert!(*secrets.entry(name).or_insert(text.clone()) == text);
        }
    }

    deployment.write("operator/policy", "keyset log.example/a 1 keys\n");
    deployment.run("ops init");
    let files = deployment.files();
    assert!(secrets.iter().all(|(name, text)| files[name] == *text));
    deployment.run("ops config check deployment/hosts/n2/node/node.toml");

    let replace = "ops init --replace n3=n4 --replace ai=ai2";
    let mut text = deployment.interrupt(replace, "hosts/n4/node/node.toml");
    text += &deployment.run("ops init");
    for expected in ["n1 n2 logs n4 ai2", "cluster remove 3", "cluster add n4"] {
        assert!(text.contains(expected), "{expected}: {text}");
    }

    // No file of an interrupted run counts as an edit, but the operator's own certificate does.
    deployment.write("hosts/ai2/gateway/tls.crt", "from a public CA\n");
    let text = deployment.run("ops init --renew");
    assert!(text.starts_with("wrote 5 files"), "{text}");
    assert!(text.contains("gateway/tls.crt` is your own"), "{text}");
    assert!(
        !text.contains("cluster add") && !text.contains("edits"),
        "{text}"
    );
}
