//! Evidence and exports from before and after most nodes were replaced.

use std::fs;

use candor_local::Setup;

use super::run;
use crate::common::candor;

#[tokio::test(flavor = "multi_thread")]
async fn one_policy_verifies_evidence_from_before_and_after_two_quick_replacements() {
    let mut cluster = Setup::new(env!("CARGO_BIN_EXE_candor"))
        .bootstrap()
        .await
        .unwrap();
    let root = cluster.root().to_owned();
    let save_proofs = |name: &str| {
        run(
            &root,
            &format!(
                "record add {name} --field model=m --field prediction=no --config client.toml"
            ),
        );
        run(
            &root,
            &format!("evidence decision:{name} --out {name}.json --config client.toml"),
        );
        run(
            &root,
            &format!("prove range --out {name} --config client.toml"),
        );
    };
    save_proofs("before");
    run(&root, "cluster --config client.toml transfer 3");
    for old in [1, 2] {
        let new = cluster.create_node().unwrap();
        cluster.start(new).await.unwrap();
        cluster.add(new).await.unwrap();
        cluster.remove(old, 3).await.unwrap();
        cluster.kill(old).unwrap();
    }

    save_proofs("after");
    let policy = "cluster --config client.toml policy --trust policy";
    run(&root, &format!("{policy} --out followed"));
    run(&root, &format!("{policy} --current-only --out present"));

    let verdicts = |name: &str, policy: &str| {
        [format!("verify {name}.json"), format!("verify {name}")].map(|command| {
            let arguments = format!("{command} --trust {policy}");
            candor(&root)
                .args(arguments.split(' '))
                .output()
                .unwrap()
                .status
                .code()
                .unwrap()
        })
    };
    for (name, policy, code) in [
        ("before", "policy", 0),
        ("after", "policy", 0),
        ("before", "followed", 0),
        ("after", "followed", 0),
        ("before", "present", 4),
        ("after", "present", 0),
    ] {
        assert_eq!(verdicts(name, policy), [code; 2], "{name} under {policy}");
    }

    // Former members are trusted only up to their tree size, and later members only with their
    // receipts.
    let followed = fs::read_to_string(root.join("followed")).unwrap();
    let (present, former) = followed.split_once("former ").unwrap();
    let (_, keys) = former.lines().next().unwrap().split_once(' ').unwrap();
    fs::write(root.join("early"), format!("{present}former 1 {keys}\n")).unwrap();
    assert_eq!(verdicts("before", "early"), [4; 2]);
    fs::remove_file(root.join("after/members.json")).unwrap();
    assert_eq!(verdicts("after", "policy"), [0, 4]);
}
