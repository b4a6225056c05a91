//! `candor role`, and the acts that nodes refuse without a role.

use super::{setup, start};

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
