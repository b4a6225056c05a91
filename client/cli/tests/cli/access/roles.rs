//! `candor role`, and the acts that nodes refuse without a role.

use candor_client::internal::ClientExt as _;
use candor_client::{ChangeOptions, Client};
use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry::{ExpiryRecord, Positions, Removal, Totals};
use candor_records::judge::settings::{Organisation, Section, SignIn};
use candor_records::value::json::to_canonical;
use serde_json::{Value, json};

use super::{Shell, setup, start};

fn client(shell: &Shell, config: &str) -> Client {
    Client::from_config(&shell.0.join(config)).unwrap()
}

/// Returns the error, if the nodes refuse the record.
async fn set(client: &Client, section: Section, revision: u64, value: &Value) -> Option<String> {
    let value = to_canonical(value.as_object().unwrap());
    let recorded = client.record_setting(section, revision, value).await;
    recorded.err().map(|error| error.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_administrator_grants_roles_and_a_reserved_act_needs_its_role() {
    let (cluster, shell) = start(setup(3)).await;
    shell.token("operator", "--rights read,write,admin");
    shell.token("lead", "--rights read,write");
    shell.token("legal", "--rights read,write");
    let by = |actor: &str, command: &str| format!("{command} --config {actor}/client.toml");
    let hold = |action: &str| {
        format!("record add loan-1 --kind hold --field approver=legal --field action={action}")
    };

    // Until a role is granted, the right `write` suffices for its act, but not for granting.
    shell.run(&by("lead", &hold("set")));
    shell.run(&by("lead", &hold("lift")));
    shell.refused(&by("lead", "role grant administer lead"), "`admin`");
    shell.run(&by("operator", "role grant administer lead"));
    shell.run(&by("lead", "role grant lift-hold legal"));
    shell.run(&by("lead", "role grant resolve legal"));

    shell.run(&by("lead", &hold("set")));
    for node in 1..=3 {
        let config = shell.at_node(&cluster, "lead/client.toml", node);
        let lift = format!("{} --config {config}", hold("lift"));
        shell.until(&lift, "the role `lift-hold`");
    }
    let resolve = "record add loan-1 --kind finding_step --field step=resolve";
    shell.refused(&by("lead", resolve), "the role `resolve`");
    shell.run(&by("legal", &hold("lift")));

    // Revoking the last holder does not open the act to everybody again.
    shell.refused(&by("lead", "role revoke lift-hold legl"), "does not hold");
    shell.run(&by("lead", "role revoke lift-hold legal"));
    shell.run(&by("legal", &hold("set")));
    shell.refused(&by("legal", &hold("lift")), "the role `lift-hold`");

    shell.refused(
        &by("lead", "record add candor.roles --field model=m"),
        "reserved for the tenant's roles",
    );

    // An examiner sees the roles that were granted before their period.
    shell.token("examiner", "--rights audit --records-from 2099-01-01");
    let current = shell.run(&by("examiner", "role list"));
    assert!(
        current.starts_with("administer  lead   granted "),
        "{current}"
    );
    assert!(!current.contains("lift-hold"), "{current}");
    let all = shell.json(&by("lead", "role list --all"));
    assert_eq!(all["roles"][0]["granted"]["by"], "operator");
    assert_eq!(all["roles"][2]["revoked"]["by"], "lead");
}

#[tokio::test(flavor = "multi_thread")]
async fn expiry_needs_its_role_even_before_anybody_holds_it() {
    let (_cluster, shell) = start(setup(1)).await;
    shell.token("operator", "--rights read,write,admin");
    shell.token("app", "--rights read,write,audit");
    let app = client(&shell, "app/client.toml");

    let mut positions = Positions::default();
    positions.push(Seq(1));
    let list = ExpiryRecord::List(positions);
    let removal = ExpiryRecord::Removal(Removal {
        declaration: Seq(1),
        floor_ms: 0,
        totals: Totals::default(),
    });
    for record in [&list, &removal] {
        let refused = app.record_expiry(record, ChangeOptions::default()).await;
        let refusal = refused.unwrap_err().to_string();
        assert!(refusal.contains("the role `expire`"), "{refusal}");
    }

    shell.run("role grant expire app --config operator/client.toml");
    let recorded = app.record_expiry(&list, ChangeOptions::default()).await;
    recorded.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_right_to_sign_in_reaches_only_the_users_of_its_tenant() {
    let (_cluster, shell) = start(setup(1)).await;
    shell.token("console", "--rights audit,append,sign-in");
    let by_console = |command: &str| format!("{command} --config console/client.toml");
    let create = |flags: &str| by_console(&format!("token create {flags}"));

    shell.run(&create(
        "--actor sso:anna --rights audit,write --expires 12h",
    ));
    for (flags, limit) in [
        ("--actor app --rights audit --expires 1h", "`sso:`"),
        (
            "--actor sso:a --rights audit --expires 1h --tenant ops",
            "own tenant",
        ),
        ("--actor sso:a --rights admin --expires 1h", "the rights"),
        ("--actor sso:a --rights sign-in --expires 1h", "the rights"),
        ("--actor sso:a --rights audit --expires 15h", "14 hours"),
        ("--actor sso:a --rights audit", "14 hours"),
    ] {
        shell.refused(&create(flags), limit);
    }

    shell.run(&by_console("role grant approve sso:anna"));
    shell.refused(&by_console("role grant administer console"), "`write`");
    let console = client(&shell, "console/client.toml");
    let refusal = set(&console, Section::SignIn, 1, &json!({})).await;
    assert!(refusal.unwrap().contains("changing the settings"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_repeats_revocations_and_settings_but_grants_nothing() {
    let (mut cluster, shell) = start(setup(1)).await;
    shell.token("operator", "--rights read,write,admin");
    shell.token("app", "--rights read,write");
    let role = |change: &str| shell.run(&format!("role {change} --config operator/client.toml"));
    role("grant lift-hold app");
    role("grant approve board");
    cluster.settle().await.unwrap();
    let backup = shell
        .read("client.toml")
        .replace("service-a.token", "root.token");
    std::fs::write(shell.0.join("backup.toml"), backup).unwrap();
    shell.run("backup create copy --config backup.toml");
    role("revoke lift-hold app");
    role("grant approve late");

    // Of two editors who start from one revision, the first wins, also after the restore.
    let operator = client(&shell, "operator/client.toml");
    for name in ["First", "Second"] {
        let refusal = set(
            &operator,
            Section::Organisation,
            1,
            &json!({ "name": name }),
        )
        .await;
        assert_eq!(refusal, None);
    }
    let groups = json!({"group": [{"name": "everybody", "roles": ["administer"]}]});
    assert_eq!(set(&operator, Section::SignIn, 1, &groups).await, None);
    let app = client(&shell, "app/client.toml");
    let refusal = set(&app, Section::SignIn, 2, &groups).await;
    assert!(refusal.unwrap().contains("`administer`"));

    cluster.settle().await.unwrap();
    cluster.stop_all().await.unwrap();
    let node = cluster.create_node().unwrap();
    let restore = "backup restore --from copy --generation 1 --trust policy --reapply-from node-1";
    shell.run(&format!("{restore} --folder node-{node}"));
    shell.run(&format!(
        "ops node recover --config node-{node}.toml --force-new-cluster"
    ));
    cluster.start(node).await.unwrap();
    shell.until(&format!("ops health --config node-{node}.toml"), "ready\n");

    let at = cluster.client_address(node);
    shell.run(&format!(
        "cluster --node {at} --token-file operator.token recover --trust policy"
    ));
    std::fs::write(shell.0.join("app/policy"), shell.read("policy")).unwrap();
    let config = shell.at_node(&cluster, "app/client.toml", node);
    let roles = shell.json(&format!("role list --all --config {config}"));
    assert_eq!(roles["roles"].as_array().unwrap().len(), 2, "{roles}");
    assert_eq!(roles["roles"][0]["actor"], "board");
    assert_eq!(roles["roles"][1]["revoked"]["by"], "recovery");
    let lift = "record add loan-1 --kind hold --field approver=legal --field action=lift";
    shell.refused(&format!("{lift} --config {config}"), "the role `lift-hold`");

    let settings = client(&shell, &config).settings().await.unwrap();
    let Organisation { name, .. } = settings.organisation();
    assert_eq!(name.as_deref(), Some("First"));
    let suspension = settings.confirmed::<SignIn>().unwrap_err();
    assert!(suspension.contains("suspended"), "{suspension}");
}
