//! Witnessed heads and key rotations, checked by the independent verifiers.

use std::process::Command;

use candor_ledger::policy::Policy;

use super::python;
use candor_test_support::sample::Sample;
use candor_test_support::witnessed::with_witnesses;

#[test]
fn the_independent_verifiers_follow_a_witnessed_rotation_and_refuse_a_fork() {
    let ledger = |output: &[u8]| {
        let mut sample = Sample::new("python");
        let policy = with_witnesses(&sample.pinned_policy());
        let write = sample.write("loan-17", output);
        let changes = sample.rotate("next");
        sample.seal();
        (sample, policy, write, changes)
    };
    let (genuine, policy, write, changes) = ledger(b"declined");
    let (fork, _, _, forged_changes) = ledger(b"approved");
    let dir = tempfile::tempdir().unwrap();
    let expect = |policy: &Policy, refusal: Option<&str>| {
        std::fs::write(dir.path().join("policy"), policy.to_text()).unwrap();
        for (script, args) in [
            ("verify_evidence.py", ["evidence.json", "policy"]),
            ("verify_export.py", ["policy", "export"]),
        ] {
            let script = format!("{}/vectors/{script}", env!("CARGO_MANIFEST_DIR"));
            let mut command = Command::new(python());
            let output = command
                .arg(script)
                .args(args)
                .current_dir(&dir)
                .output()
                .unwrap();
            let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            assert_eq!(output.status.success(), refusal.is_none(), "{printed}");
            assert!(printed.contains(refusal.unwrap_or("keyset")), "{printed}");
        }
    };
    let head = genuine.head(genuine.sealed(), &["a", "c"]);
    genuine.write_files(dir.path(), write, &changes, &genuine.proofs(&[&head]));
    expect(&policy, None);
    fork.write_files(dir.path(), write, &forged_changes, &fork.proofs(&[&head]));
    expect(&policy, Some("not-consistent"));
    fork.write_files(dir.path(), write, &forged_changes, &fork.proofs(&[]));
    expect(&policy, Some("keyset-not-named"));
}
