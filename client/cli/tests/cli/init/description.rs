//! `deployment.toml`, and the edits that a run moves into it.

use sha2::{Digest as _, Sha256};

use super::{Deployment, shell};

const ARCHIVE: &str = "[archive]\nlocation = \"s3://archive/a\"\n";

impl Deployment {
    fn settings(&self, name: &str) -> toml::Table {
        self.read(name).parse().unwrap()
    }
}

#[test]
fn new_hosts_get_what_the_description_says_and_flags_keep_its_comments() {
    let deployment = Deployment::new();
    deployment.append(
        "operator/deployment.toml",
        r#"
# Approved in CHG-17.
[node.archive]
location = "s3://archive/a"

[[gateway.routes]]
name = "local"
upstream = "http://127.0.0.1:8000/v1"
key_file = "local.key"

[hosts.gx]
roles = ["gateway", "console"]
tenant = "globex"

[tenants.globex]
applications = ["billing"]
"#,
    );
    let script =
        "mkdir -p deployment/files/gateway && echo invented > deployment/files/gateway/local.key";
    assert!(shell(deployment.0.path(), script).status.success());
    deployment.run("ops init --replace n3=n4 --gateway ai2");

    let files = deployment.files();
    assert!(files["operator/deployment.toml"].contains("# Approved in CHG-17."));
    assert!(files["hosts/n4/node/node.toml"].contains(ARCHIVE));
    let routes = &deployment.settings("hosts/ai2/gateway/gateway.toml")["routes"];
    assert_eq!(routes[0]["name"].as_str(), Some("default"));
    assert_eq!(routes[1]["name"].as_str(), Some("local"));
    assert!(files["operator/services.toml"].contains("https://ai2:7480/readyz"));
    assert!(deployment.run("ops init").contains("is up to date"));

    // A second tenant gets nothing of the first one's.
    assert_eq!(
        deployment.copies_of("files/gateway/local.key"),
        ["ai", "ai2"].map(|host| format!("hosts/{host}/gateway/local.key"))
    );
    assert_eq!(
        deployment.copies_of("tenants/globex/tenant.key"),
        ["console", "gateway"].map(|role| format!("hosts/gx/{role}/tenant.key"))
    );
    assert!(!files["hosts/gx/gateway/gateway.toml"].contains("local"));
    assert!(files["operator/tokens"].contains(" globex billing gateway\n"));

    let text = &files["operator/deployment.toml"];
    for (from, to, expected) in [
        ("location", "locaton", "unknown field `locaton`"),
        ("key_file", "keyfile", "unknown field `keyfile`"),
        ("[node.archive]", "[nodes.archive]", "unknown field `nodes`"),
        ("[hosts.gx]", "[hosts.\"../gx\"]", "expected a host name"),
        ("tenant = \"globex\"", "", "cannot both run the console"),
        ("log.example/a", "log.example/b", "`origin` cannot change"),
    ] {
        assert!(text.contains(from), "{from}");
        deployment.write("operator/deployment.toml", &text.replace(from, to));
        deployment.refuses("ops init n5", expected);
    }
}

/// That release had an hourly backup and no description, and its gateways stored no contents.
fn of_the_last_release() -> Deployment {
    let deployment = Deployment::new();
    let text = deployment
        .read("operator/deployment.toml")
        .replace("continuous", "hourly");
    deployment.write("operator/deployment.toml", &text);
    deployment.run("ops init --backup-to s3://backups/a");
    let gateway = "hosts/ai/gateway/gateway.toml";
    let released = deployment
        .read(gateway)
        .replace("version = 2", "number_records = true");

    let mut plan: serde_json::Value = serde_json::from_str(&deployment.read("plan.json")).unwrap();
    for key in ["backup_mode", "has_rules_6", "version"] {
        plan.as_object_mut().unwrap().remove(key);
    }
    let written = &mut plan["written"];
    written["digests"][gateway] = hex::encode(Sha256::digest(&released)).into();
    let originals = written["originals"].as_array_mut().unwrap();
    originals.retain(|name| name != "operator/deployment.toml");
    deployment.write("plan.json", &plan.to_string());
    shell(
        deployment.0.path(),
        "rm deployment/operator/deployment.toml",
    );
    deployment.write(gateway, &released);
    deployment
}

#[test]
fn a_directory_of_the_last_release_is_taken_over_with_its_edits() {
    let deployment = of_the_last_release();
    let gateway = "hosts/ai/gateway/gateway.toml";
    let released = deployment.read(gateway);

    deployment.write(
        gateway,
        &released.replace("[auth]", "[auth]\napi_callers = [\"officer\"]"),
    );
    deployment.append(
        gateway,
        "[[routes]]\nname = 'own'\nupstream = 'https://a.example'\n",
    );
    for node in ["n1", "n2", "n3"] {
        deployment.append(&format!("hosts/{node}/node/node.toml"), ARCHIVE);
    }
    deployment.append("hosts/n3/node/node.toml", "[log]\nformat = \"json\"\n");
    deployment.append(
        "hosts/ai/anchor/anchor.toml",
        "[heads]\nkey = \"head.key\"\n",
    );
    deployment.append("hosts/ai/anchor/anchor.toml", &witness(&deployment));
    deployment.write("hosts/ai/anchor/head.key", "the only copy\n");
    deployment.append("hosts/ai/backup/environment", "AWS_REGION=eu-west-1\n");
    deployment.append("hosts/ai/console/candor-console.service", "# mine\n");
    let tokens = deployment
        .read("operator/tokens")
        .replace("gateway read,write", "gateway read,append");
    deployment.write("operator/tokens", &tokens);

    let mut before = deployment.settings(gateway);
    before.remove("number_records");
    let text = deployment.run("ops init --replace ai=ai2 --replace n3=n4 --gateway ai3 n5");
    assert!(
        text.contains("candor-console.service` was your own or had your edits"),
        "{text}"
    );
    assert!(
        text.contains("the hourly backup can lose an hour"),
        "{text}"
    );

    let files = deployment.files();
    for host in ["ai2", "ai3"] {
        let mut settings = deployment.settings(&format!("hosts/{host}/gateway/gateway.toml"));
        assert_eq!(settings.remove("version"), Some(2.into()));

        // The new file's defaults would store and share what the old one's did not.
        assert_eq!(
            settings.remove("store_ingested_content"),
            Some(false.into())
        );
        assert_eq!(settings.remove("cache_sessions"), Some("separate".into()));
        for route in settings["routes"].as_array_mut().unwrap() {
            let route = route.as_table_mut().unwrap();
            assert_eq!(route.remove("store_content"), Some(false.into()));
        }
        assert_eq!(settings, before);
    }
    assert_eq!(
        files["operator/tokens"]
            .matches(" gateway read,append\n")
            .count(),
        2
    );
    assert!(files["hosts/ai2/anchor/anchor.toml"].contains("witness.example.org"));
    assert_eq!(files["hosts/ai2/anchor/head.key"], "the only copy\n");
    let environment = "LOCATION=s3://backups/a\nAWS_REGION=eu-west-1\n";
    assert_eq!(files["hosts/ai2/backup/environment"], environment);
    for (node, is_special) in [("n1", false), ("n4", true), ("n5", false)] {
        let config = &files[&format!("hosts/{node}/node/node.toml")];
        assert!(config.contains(ARCHIVE), "{node}: {config}");
        assert_eq!(config.contains("json"), is_special, "{node}: {config}");
    }
    assert!(deployment.run("ops init").contains("is up to date"));

    // A flag that an edit undoes is not passed over in silence.
    let edited = files["hosts/ai2/gateway/gateway.toml"].replace("app-*", "team-*");
    deployment.write("hosts/ai2/gateway/gateway.toml", &edited);
    let text = deployment.run("ops init --application billing");
    assert!(
        text.contains("ai2/gateway/gateway.toml` does not follow this change"),
        "{text}"
    );
}

fn witness(deployment: &Deployment) -> String {
    let keys = deployment.run("audit watch --state watcher --init partner.example/w");
    let key = keys
        .lines()
        .find_map(|line| line.strip_prefix("witness "))
        .unwrap();
    format!(
        "[[heads.witness]]\nname = 'partner'\nurl = 'https://witness.example.org'\nkey = '{key}'\n"
    )
}
