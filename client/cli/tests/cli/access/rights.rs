//! The rights `gateway` and `entries`, and tokens with a period.

use candor_client::{Client, Follower};
use candor_ledger::ids::{Seq, TreeSize};

use super::{Shell, setup, start};

#[tokio::test(flavor = "multi_thread")]
async fn a_narrow_token_reads_nothing_beyond_its_rights_or_its_period() {
    let (cluster, shell) = start(setup(3)).await;
    let early = shell.decide("early", "client.toml");
    let within = shell.decide("within", "client.toml");
    let reopened = shell.decide("reopened", "client.toml");
    let late = shell.decide("reopened", "client.toml");
    let writer = cluster.client("service-a").unwrap();
    let time = async |seq| writer.entry(Seq(seq)).await.unwrap().entry.time;
    let from = time(within).await;
    let to = time(reopened).await;
    shell.token("bot", "--rights gateway");
    shell.token("clerk", "--rights entries");
    shell.token(
        "examiner",
        &format!("--rights audit --records-from {from} --records-to {to}"),
    );

    for command in [
        "record find --kind decision",
        "record read 1 prompt",
        "prove checkpoint",
    ] {
        shell.refused(
            &format!("{command} --config bot/client.toml"),
            "PERMISSION_DENIED",
        );
    }

    shell.run("record show early --config clerk/client.toml");
    shell.refused(
        "record show early --contents --config clerk/client.toml",
        "`read` or `audit`",
    );
    shell.run("prove range --out entries --config clerk/client.toml");
    shell.refused(
        &format!("record read {early} prompt --config clerk/client.toml"),
        "`read` or `audit`",
    );

    // Through a follower, the leader must learn of the period.
    for node in 1..=3 {
        let config = shell.at_node(&cluster, "examiner/client.toml", node);
        shell.until(
            &format!("record read {within} prompt --config {config}"),
            "prompt of within",
        );
        let found = shell.run(&format!("record find --kind decision --config {config}"));
        for (seq, is_found) in [
            (early, false),
            (within, true),
            (reopened, true),
            (late, false),
        ] {
            assert_eq!(
                found.contains(&format!("entry {seq}\n")),
                is_found,
                "{found}"
            );
        }

        for id in ["early", "reopened"] {
            shell.refused(
                &format!("record show {id} --config {config}"),
                "outside this token's period",
            );
        }
    }

    check_reads_by_position(&shell, [early, within, late]).await;

    let export = "prove range --out period --config examiner/client.toml";
    shell.refused(&format!("{export} --from 0"), "within that period");
    shell.run(export);
    shell.run(&format!(
        "audit export period --trust policy --tenant acme --from {from} --to {to}"
    ));
    let entries = shell.read("period/entries.jsonl");
    assert_eq!(
        entries.matches(r#""op":"record.add""#).count(),
        2,
        "{entries}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_examiner_with_a_period_gets_the_officers_verdict_and_no_other_case() {
    let (cluster, shell) = start(setup(1)).await;
    shell.token("officer", "--rights audit,write");
    let by = |actor: &str, command: &str| format!("{command} --config {actor}/client.toml");
    let model = "record add model:m/1 --kind model --field event";
    shell.run(&by("officer", &format!("{model}=evaluation_completed")));
    shell.run(&by("officer", &format!("{model}=deployment_approved")));

    let add = |arguments: &str| shell.run(&format!("record add {arguments} --config client.toml"));
    let decide = |id: &str| add(&format!("{id} --field model=m --field model_version=1"));
    decide("early");
    let first = shell.decide("first", "client.toml");
    decide("within");
    let last = shell.decide("last", "client.toml");
    decide("late");
    add("within --kind outcome --field action=repaid");
    add("within --kind hold --field action=set --field approver=legal");

    let writer = cluster.client("service-a").unwrap();
    let time = async |seq| writer.entry(Seq(seq)).await.unwrap().entry.time;
    let from = time(first).await;
    let to = time(last).await;
    let period = format!("--rights entries --records-from {from} --records-to {to}");
    shell.token("examiner", &period);

    let show = "record show within --approver officer";
    let judgement = |actor| shell.json(&by(actor, show))["judgement"].take();
    assert_eq!(judgement("examiner"), judgement("officer"));
    let shown = shell.run(&by("examiner", show));
    assert!(shown.contains("repaid"), "{shown}");

    let found = shell.run(&by("examiner", "record find --model m"));
    for id in ["early", "late"] {
        assert!(!found.contains(&format!("decision:{id}")), "{found}");
        let show = by("examiner", &format!("record show {id}"));
        shell.refused(&show, "outside this token's period");
    }

    // An auditor sees who issued the tenant's tokens, and none of another tenant.
    shell.refused(&by("examiner", "token list"), "PERMISSION_DENIED");
    let listed = shell.json(&by("officer", "token list"));
    let tokens = listed["tokens"].as_array().unwrap();
    assert!(tokens.iter().any(|token| token["actor"] == "examiner"));
    assert!(tokens.iter().all(|token| token["tenant"] == "acme"));
}

async fn check_reads_by_position(shell: &Shell, [early, within, late]: [u64; 3]) {
    let examiner = Client::from_config(&shell.0.join("examiner/client.toml")).unwrap();
    for seq in [early, late].map(Seq) {
        assert_eq!(
            examiner.entry(seq).await.unwrap_err().code(),
            "ENTRY_NOT_FOUND"
        );
        let content = examiner.read_content(seq, "prompt").await;
        assert_eq!(content.unwrap_err().code(), "ENTRY_NOT_FOUND");
    }

    assert_eq!(
        examiner.resolve("01234567").await.unwrap_err().code(),
        "PERMISSION_DENIED"
    );
    let checkpoint = examiner.checkpoint(None).await.unwrap();
    let mut range = examiner.range(Seq(0), Seq(late), checkpoint).unwrap();
    let page = range.page().await.unwrap().unwrap();
    for (seq, is_hidden) in [(early, true), (within, false), (late, true)] {
        let item = &page[usize::try_from(seq).unwrap()];
        assert_eq!(
            matches!(item, candor_client::RangeItem::Hidden(_)),
            is_hidden,
            "{seq}"
        );
    }

    let followed = Follower::new(examiner).latest(TreeSize(0), drop).await;
    assert!(
        followed
            .unwrap_err()
            .to_string()
            .contains("limited to a period")
    );
}
