//! The rotations of the CA and the tokens. Hosts are installed one by one, so the files of each step
//! must work with those of the step before.

use std::collections::BTreeMap;

use candor_admin::ca::is_accepted;
use candor_node::api::tokens::token_line;

use super::{Deployment, shell};

type Files = BTreeMap<String, String>;

/// Returns how many of the certificates and tokens of `users` the hosts of `checkers` accept.
fn accepted(users: &Files, checkers: &Files) -> [usize; 2] {
    let in_use = users
        .iter()
        .filter(|(name, _)| !name.starts_with("retired/") && !name.starts_with("next-"));
    let mut counts = [0, 0];
    for (name, text) in in_use {
        match name.rsplit('/').next().unwrap() {
            "tls.crt" | "node.crt" => {
                let trusted = ["applications/ca.crt", "hosts/n2/node/tls/ca.crt"];
                counts[0] +=
                    usize::from(trusted.iter().all(|ca| is_accepted(text, &checkers[*ca])));
            }
            file if file.ends_with("token") => {
                let line = token_line(text.trim(), "", "", &[]);
                counts[1] += usize::from(checkers["hosts/n2/node/tokens"].contains(line.trim()));
            }
            _ => {}
        }
    }
    counts
}

#[test]
fn each_step_of_a_rotation_works_with_the_one_before_and_the_last_ends_the_old_credentials() {
    let deployment = Deployment::new();
    let first = deployment.files();
    let all = [6, 10];
    assert_eq!(accepted(&first, &first), all);
    deployment.refuses("ops init --rotate-ca finish", "`--rotate-ca start`");

    // Nobody knows what is revoked unless the cluster can be asked.
    shell(
        deployment.0.path(),
        "mv deployment/operator/operator.token safe",
    );
    deployment.refuses("ops init --rotate-tokens start", "`--replace-revoked`");
    shell(
        deployment.0.path(),
        "mv safe deployment/operator/operator.token",
    );

    let mut before = first.clone();
    for step in ["start", "start", "switch", "switch", "finish"] {
        let consent = if step == "start" {
            " --replace-revoked"
        } else {
            ""
        };
        deployment.run(&format!(
            "ops init --rotate-ca {step} --rotate-tokens {step}{consent}"
        ));
        let after = deployment.files();
        for (users, checkers) in [(&before, &after), (&after, &before), (&after, &after)] {
            assert_eq!(accepted(users, checkers), all, "{step}");
        }
        before = after;

        if step == "start" {
            deployment.refuses(
                "ops init --rotate-tokens finish",
                "`--rotate-tokens switch`",
            );
            shell(deployment.0.path(), "mv deployment/next-tokens safe");
            deployment.refuses("ops init --rotate-tokens switch", "bring it back");
            shell(deployment.0.path(), "mv safe deployment/next-tokens");
        }
    }

    assert_eq!(accepted(&first, &before), [0, 0]);
    let lines = |files: &Files| files["operator/tokens"].lines().count();
    assert_eq!(lines(&before), lines(&first));

    // A repeated `finish` leaves a CA alone that awaits the next rotation.
    deployment.write("offline/next-ca.crt", "the company's\n");
    let finished = deployment.files();
    deployment.run("ops init --rotate-ca finish --rotate-tokens finish");
    assert_eq!(deployment.files(), finished);
    deployment.refuses("ops init --rotate-ca switch", "`--rotate-ca start`");
}
