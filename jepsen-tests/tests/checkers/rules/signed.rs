//! Findings about checkpoints, receipts and signatures.

use candor_jepsen::history::Invocation;

use super::{LONG_MS, Rule, rule};
use crate::mutations::{base, changed, last_response, third_note};
use crate::scenario::Scenario;

pub(super) fn all() -> Vec<Rule> {
    let mut all = about_checkpoints();
    all.extend(about_receipts());
    all
}

fn about_checkpoints() -> Vec<Rule> {
    vec![
        rule(
            "A response has a checkpoint size at which there is no seal",
            &[("checkpoints", "where there is no seal")],
            || {
                changed(|run| {
                    let size = u64::try_from(run.chains[&1].len()).unwrap();
                    last_response(run, |response| response.size = Some(size));
                })
            },
        ),
        rule(
            "A checkpoint names another key set than its seal",
            &[("checkpoints", "names another key set")],
            || {
                third_note(|note| {
                    let keyset = note.lines().nth(5).unwrap().to_owned();
                    let other = "keyset sha3-256 AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=";
                    note.replace(&keyset, other)
                })
            },
        ),
        rule(
            "All checkpoints are another log's",
            &[("checkpoints", "belongs to another log")],
            || {
                changed(|run| {
                    let other =
                        |text: &String| text.replace("log.example/acme\n", "log.example/b\n");
                    run.checkpoints = run.checkpoints.iter().map(other).collect();
                    for (_, receipt) in &mut run.receipts {
                        *receipt = other(receipt);
                    }
                })
            },
        ),
        rule(
            "A checkpoint has an extra line",
            &[("checkpoints", "is not a checkpoint")],
            || third_note(|note| note.trim_end().to_owned() + "\nmore\n\n"),
        ),
        rule(
            "The verifier cannot parse a note",
            &[
                ("checkpoints", "is not a checkpoint"),
                ("receipts", "was not stored"),
                ("signatures", "the note of size :"),
            ],
            || {
                changed(|run| {
                    run.is_signed = true;
                    run.checkpoints = vec!["no checkpoint".to_owned()];
                    run.receipts.clear();
                })
            },
        ),
        rule(
            "There is no policy",
            &[("signatures", "there is no policy")],
            base,
        ),
        rule(
            "The policy is invalid",
            &[("signatures", "the policy cannot be read")],
            || {
                changed(|run| {
                    run.is_signed = true;
                    run.policy = Some("nothing\n".to_owned());
                })
            },
        ),
    ]
}

fn about_receipts() -> Vec<Rule> {
    vec![
        rule(
            "The checkpoint of a receipt cannot be read",
            &[
                ("checkpoints", "is not a checkpoint"),
                ("receipts", "its checkpoint cannot be read"),
            ],
            || {
                changed(|run| {
                    let receipt = &mut run.receipts[0].1;
                    *receipt = receipt.replace("\ncandor 1\n", "\ncandor 2\n");
                })
            },
        ),
        rule(
            "A receipt is for another entry than the requested one",
            &[("receipts", "which was not requested")],
            || {
                changed(|run| {
                    let receipt = run.receipts[0].1.clone();
                    run.receipts.push((2, receipt));
                })
            },
        ),
        rule(
            "A receipt belongs to an operation without a response",
            &[("receipts", "that operation has no response")],
            || {
                changed(|run| {
                    let receipt = run.receipts[0].1.clone();
                    run.receipts.push((1, receipt));
                })
            },
        ),
        rule(
            "A receipt was not stored",
            &[("receipts", "was not stored")],
            || changed(|run| drop(run.receipts.pop())),
        ),
        rule(
            "The entry of a receipt is gone, and its checkpoint with it",
            &[
                ("checkpoints", ""),
                ("ledger_order", "there is no such entry: lost"),
                ("receipts", "is not in the ledger any more"),
                ("set_full", "is lost on nodes"),
            ],
            || {
                let mut scenario = Scenario::base();
                let seq = scenario.invoke(0, &scenario.set("k2", "G", LONG_MS)).seq;
                scenario.seal();
                scenario.invoke(1, &Invocation::Receipt { seq });
                let mut run = scenario.stored();
                let len = usize::try_from(seq).unwrap();
                run.chains.get_mut(&1).unwrap().truncate(len);
                run
            },
        ),
    ]
}
