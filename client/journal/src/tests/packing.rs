//! Conversations on their way through a sender that packs, and back out of the ledger.

use candor_client::internal::{ClientExt as _, Writer};
use candor_client::{ChangeOptions, Client};
use candor_ledger::entry::{Body, Content, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::rules::RULES_V4;
use candor_records::packing::{Dependencies, Form};
use candor_runtime::now;
use serde_json::{Value, json};

use super::content;
use super::ledger::Ledger;
use crate::PendingRecord;
use crate::journaled::{Origin, PendingBatch};
use crate::oversized::CONTENTS_BYTES_MAX;
use crate::sender::Sender;

fn packing_sender(client: &Client) -> Sender {
    Sender::new(client.clone(), Writer::for_gateway(client))
}

const CASE: &str = "chat";

fn request(turn: u64) -> String {
    let words: Vec<_> = (0..turn * 100).map(|word| format!("word{word}")).collect();
    words.join(" ")
}

/// Sends one round with these turns of these persons.
async fn send(sender: &mut Sender, turns: &[(&str, u64)]) {
    let call = |&(person, turn): &(&str, u64)| (json!({ "person": person }), request(turn));
    send_calls(sender, turns.iter().map(call).collect()).await;
}

/// Sends one round of proxied calls, each with its further fields and its request.
async fn send_calls(sender: &mut Sender, calls: Vec<(Value, String)>) {
    let mut batches = Vec::new();
    for (number, (mut fields, request)) in (1..).zip(calls) {
        fields["capture"] = "gateway".into();
        fields["model"] = "m".into();
        batches.push(PendingBatch {
            number,
            origin: Origin::Call,
            since: now(),
            schema: None,
            records: vec![
                PendingRecord {
                    subject: CASE.to_owned(),
                    kind: "inference".to_owned(),
                    record: fields.to_string(),
                    contents: vec![content("request", &request), content("answer", "Yes.")],
                }
                .into(),
            ],
        });
    }

    let round = sender.send(&batches, true).await;
    assert_eq!((round.error, round.dead_letters.len()), (None, 0));
}

/// Returns the entry and the stored request of each turn.
async fn stored(client: &Client) -> (Vec<Seq>, Vec<Content>) {
    let trail = client.auditlog(CASE).await.unwrap();
    let requests = trail
        .entries
        .iter()
        .filter_map(|event| match &event.entry.body {
            Body::RecordAdd(record) => Some((event.entry.seq, record.content["request"].clone())),
            _ => None,
        });
    requests.unzip()
}

fn forms(contents: &[Content]) -> Vec<Form> {
    contents
        .iter()
        .map(|content| Form::parse(&content.media_type).1)
        .collect()
}

/// No chain spans two days, so a test must not run across midnight.
async fn avoid_midnight() {
    let seconds_left = 86_400 - now().0 / 1_000_000 % 86_400;
    if seconds_left < 60 {
        tokio::time::sleep(std::time::Duration::from_secs(seconds_left)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_turn_builds_on_those_of_its_own_person_and_never_on_an_erased_one() {
    let ledger = Ledger::new().await;
    let client = ledger.client();
    let mut sender = packing_sender(&client);
    avoid_midnight().await;
    send(&mut sender, &[("ann", 1), ("ann", 2), ("bob", 3)]).await;
    send(&mut sender, &[("ann", 4)]).await;

    let (seqs, contents) = stored(&client).await;
    let bases = [None, Some(seqs[0]), None, Some(seqs[1])];
    assert_eq!(forms(&contents), bases.map(Form::Packed));
    let last = client.read_content(seqs[3], "request").await.unwrap();
    assert_eq!(
        (&*last.media_type, &*last.value),
        ("text/plain", request(4).as_bytes())
    );

    // The last turn needs two requests and their keys, but no answer and nothing of Bob's.
    let trail = client.auditlog(CASE).await.unwrap();
    let dependencies = Dependencies::new(trail.entries.iter().map(|event| &event.entry));
    let needed = dependencies.needed(|seq| seq == seqs[3]);
    assert_eq!(needed.len(), 4);
    assert!(needed.contains(&contents[0].digest) && needed.contains(&contents[1].digest));

    let case = Subject::Decision(CASE.to_owned());
    let erasure = client.erase(
        &case,
        contents[0].digest,
        "mistake",
        "dpo",
        ChangeOptions::default(),
    );
    erasure.await.unwrap();
    assert!(
        client
            .read_content(seqs[3], "request")
            .await
            .unwrap_err()
            .is_erased()
    );
    send(&mut sender, &[("ann", 5)]).await;

    let story = client.story(&case, true).await.unwrap();
    let readable = story
        .contents
        .iter()
        .filter(|((_, role), _)| role == "request");
    let readable: Vec<_> = readable.map(|(_, content)| content.value.clone()).collect();
    assert_eq!(readable, [request(3), request(5)]);

    let timeline = client.story(&case, false).await.unwrap().to_string();
    assert_eq!(
        timeline
            .matches(&format!("erased with entry {}", seqs[0]))
            .count(),
        2
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_that_name_nobody_share_bytes_only_within_a_conversation() {
    let ledger = Ledger::new().await;
    let client = ledger.client();
    let later_turn = json!({ "candor_turn": { "follows": "0123456789abcdef" } });
    let mut with_other_key = later_turn.clone();
    with_other_key["credential_pseudonym"] = client.credential_pseudonym(&[vec![1]]).into();

    let prompt = |rest: &str| format!("{} {rest}", request(2));
    let calls = vec![
        (json!({}), prompt("I am Ann.")),
        (json!({}), prompt("I am Bob.")),
        (later_turn, prompt("I am Bob! It is urgent.")),
        (with_other_key, prompt("I am Bob! It is urgent. Really.")),
    ];
    avoid_midnight().await;
    send_calls(&mut packing_sender(&client), calls).await;

    let (seqs, contents) = stored(&client).await;
    let bases = [None, None, Some(seqs[1]), None];
    assert_eq!(forms(&contents), bases.map(Form::Packed));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_larger_than_a_record_is_shortened_unless_earlier_turns_have_most_of_it() {
    let ledger = Ledger::new().await;
    let client = ledger.client();
    let turn = |person: &str, files: usize| {
        let file = format!("{} ", "A".repeat(CONTENTS_BYTES_MAX - 100));
        let request = format!("{}the newest turn", file.repeat(files));
        (json!({ "person": person }), request)
    };
    let calls = vec![turn("ann", 1), turn("ann", 2), turn("bob", 2)];
    avoid_midnight().await;
    send_calls(&mut packing_sender(&client), calls).await;

    let (seqs, _) = stored(&client).await;
    let complete = client.read_content(seqs[1], "request").await.unwrap();
    assert!(complete.value == turn("ann", 2).1);

    let shortened = client.read_content(seqs[2], "request").await.unwrap();
    assert!(shortened.value.starts_with(b"[omitted: "));
    assert!(shortened.value.ends_with(b"] the newest turn"));
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_packed_until_the_ledger_is_upgraded() {
    let ledger = Ledger::with_rules(RULES_V4).await;
    let client = ledger.client();
    send(&mut packing_sender(&client), &[("ann", 1), ("ann", 2)]).await;

    let (_, contents) = stored(&client).await;
    assert_eq!(forms(&contents), [Form::Plain; 2]);
}
