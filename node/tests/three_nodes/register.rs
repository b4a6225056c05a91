//! The tenant's register and the checks on admission, as a plain gRPC client meets them.

use candor_ledger::entry::{Body, Entry, Params, tenant};
use candor_ledger::rules::{RULES_NEWEST, RULES_V3, RULES_V4};
use candor_proto::cache_v1::Told;
use candor_proto::cluster_v1::UpgradeRulesRequest;
use candor_proto::record_v1::record_service_client::RecordServiceClient;
use candor_proto::record_v1::tenant_service_client::TenantServiceClient;
use candor_proto::record_v1::{
    BatchAddRequest, Content, FindRequest, GetRegisterRequest, GetRegisterResponse, RecordItem,
};
use tonic::{Request, Status};

use crate::faults::ClockOffset;
use crate::nodes::{
    TestNode, append_only, authorized, files, leader_of, ledger_entries, new_request_id, put,
    retried, set_request, start_cluster_with_rules,
};

const NAME: &str = "anna@example.com";
const KEY_A: &str = r#"{"key":"0000000a","check":"KEYED"}"#;
const KEY_B: &str = r#"{"key":"0000000b","check":"KEYED"}"#;
/// The outcome of a record that was added. That of any other is its code and field.
const ADDED: &str = "added";

#[tokio::test(flavor = "multi_thread")]
async fn an_upgraded_ledger_takes_what_released_clients_write_until_its_tenant_is_strict() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = start(RULES_V3, dir.path()).await;
    assert_refused(&nodes[0], always_refused()).await;
    let needs_an_upgrade = [
        (change(KEY_A), "subject"),
        (decision(r#""candor_key":"0000000a""#), "record.candor_key"),
        (
            decision(r#""person":"KEYED","candor_persons":[]"#),
            "record.candor_persons",
        ),
    ];
    assert_refused(&nodes[1], needs_an_upgrade.into()).await;

    let leader = leader_of(&nodes).await;
    let upgrade = async || {
        let mut cluster = nodes[leader_of(&nodes).await].cluster();
        cluster
            .upgrade_rules(authorized(UpgradeRulesRequest {}))
            .await
    };
    retried(upgrade).await;

    let first = change(r#"{"key":"0000000a","check":"KEYED","strict":false,"fold_case":false}"#);
    assert_eq!(add(&nodes[0], append_only, vec![first]).await, [ADDED]);
    let earlier: Vec<_> = released().into_iter().map(|(item, _)| item).collect();
    let all_added = vec![ADDED; earlier.len()];
    assert_eq!(add(&nodes[1], authorized, earlier.clone()).await, all_added);
    put(&nodes[2], 1).await;

    let strict = change(r#"{"strict":true}"#);
    assert_eq!(add(&nodes[2], authorized, vec![strict]).await, [ADDED]);
    // Every node then reads the register from its stored state.
    for at in [leader + 1, leader + 2, leader] {
        nodes[at % 3].stop().await;
        nodes[at % 3].start();
        register(&nodes[at % 3]).await;
    }

    let found = register(&nodes[0]).await;
    assert_eq!([found.genesis_rules, found.rules], [RULES_V3, RULES_NEWEST]);
    assert_eq!(changed_params(&nodes[0]), [Params::RECOMMENDED]);
    assert_refused(&nodes[0], released()).await;
    assert_refused(&nodes[1], always_refused()).await;
    assert_eq!(
        add(&nodes[2], authorized, earlier).await,
        all_added,
        "retries"
    );

    let in_clear = nodes[0].cache().set(authorized(set_request(2))).await;
    assert!(
        in_clear
            .unwrap_err()
            .message()
            .starts_with("`item.media_type`")
    );
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_right_append_registers_only_the_first_key_of_a_new_ledger() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = start(RULES_V4, dir.path()).await;
    assert!(register(&nodes[0]).await.entries.is_empty());

    // It is strict before it has a register.
    let alias = (decision(r#""Customer ID":17"#), "record.Customer ID");
    assert_refused(&nodes[1], vec![alias]).await;
    let mut request = set_request(1);
    request.item.as_mut().unwrap().told = Some(Told {
        person: NAME.to_owned(),
        ..Told::default()
    });

    let refused = nodes[0].cache().set(authorized(request)).await.unwrap_err();
    assert!(refused.message().contains("pseudonym") && !refused.message().contains(NAME));

    let denied = "PERMISSION_DENIED ";
    let lax = r#"{"strict":false,"fold_case":true}"#;
    let strict = r#"{"strict":true,"fold_case":true}"#;

    // These reach the leader together.
    let changes = [KEY_A, lax, strict, KEY_A, KEY_B, r#"{"retire":"0000000a"}"#].map(change);
    let expected = [denied, denied, ADDED, ADDED, denied, denied];
    for _attempt in 0..2 {
        assert_eq!(
            add(&nodes[2], append_only, changes[..].into()).await,
            expected
        );
    }

    let named =
        || decision(r#""person":"KEYED","candor_persons":["OTHER"],"candor_key":"0000000b""#);
    let items = vec![
        named(),
        change(KEY_B),
        named(),
        change(r#"{"retire":"0000000b"}"#),
        named(),
    ];
    let refused = "INVALID_FIELD record.candor_key";
    assert_eq!(
        add(&nodes[0], authorized, items).await,
        [refused, ADDED, ADDED, ADDED, refused]
    );

    let leader = leader_of(&nodes).await;
    nodes.remove(leader).stop().await;
    for node in &nodes {
        let proofs = register(node).await.entries;
        assert!(proofs.iter().all(|proof| proof.size > proof.index));
        let entries: Vec<_> = proofs
            .iter()
            .map(|proof| Entry::parse(&proof.entry).unwrap())
            .collect();
        let register = tenant::Register::of(&entries);
        assert_eq!(register.changes(), 4);
        assert!(register.is_usable("0000000a") && !register.is_usable("0000000b"));
        assert_eq!(add(node, authorized, vec![named()]).await, [refused]);
    }

    let search = FindRequest {
        person: filled("OTHER"),
        trace_id: candor_ledger::rules::key_name("0000000b"),
        ..FindRequest::default()
    };
    let records = RecordServiceClient::new(nodes[0].channel());
    let found = retried(async || records.clone().find(authorized(search.clone())).await).await;
    assert_eq!(found.entries.len(), 1);
    stop(nodes).await;
}

/// Records that no released SDK sent, each with the field at fault.
fn always_refused() -> Vec<(RecordItem, &'static str)> {
    let custom = |fields: &str| item("note", "acme.note/1", fields);
    vec![
        (decision(r#""person":"NAME""#), "record.person"),
        (custom(r#"{"person":"NAME"}"#), "record.person"),
        (custom(r#"{"person":58213}"#), "record.person"),
        (custom(r#"{"person":["NAME"]}"#), "record.person"),
        (custom(r#"{"person":{"mail":"NAME"}}"#), "record.person"),
        (
            custom(r#"{"person":"KEYED","candor_persons":["NAME"]}"#),
            "record.candor_persons",
        ),
        (decision(r#""risk":"NAME""#), "record"),
        (
            item("review", "candor.review/1", r#"{"action":"confirm"}"#),
            "record",
        ),
        (
            item("review", "candor.decision/1", r#"{"model":"m"}"#),
            "record",
        ),
        (
            item("model", "candor.model/1", r#"{"event":"deployed"}"#),
            "subject",
        ),
    ]
}

/// Records that released SDKs sent, each with the field for which a strict tenant refuses it.
fn released() -> Vec<(RecordItem, &'static str)> {
    let mut with_content = decision(r#""risk":"low""#);
    with_content.contents.push(Content {
        role: "key".to_owned(),
        media_type: "text/plain".to_owned(),
        value: "the record's own key".into(),
    });
    vec![
        (decision(r#""person":"PLAIN""#), "record.person"),
        (decision(r#""person":"KEYED""#), "record.candor_key"),
        (decision(r#""customerId":"c-58213""#), "record.customerId"),
        (decision(r#""input_hash":"PLAIN""#), "record.input_hash"),
        (item("api_call", "candor.api_call/1", "{}"), "record"),
        (with_content, "contents"),
    ]
}

async fn start(rules: u32, dir: &std::path::Path) -> Vec<TestNode> {
    let offset = ClockOffset::default();
    let nodes = start_cluster_with_rules(rules, dir, &offset, Params::DEFAULT).await;
    for node in &nodes {
        put(node, 0).await;
    }
    nodes
}

async fn stop(nodes: Vec<TestNode>) {
    for mut node in nodes {
        node.stop().await;
    }
}

/// Replaces the placeholders for a name and for pseudonyms.
fn filled(text: &str) -> String {
    let digest = |tag, byte: &str| format!("{tag}sha3-256:{}", byte.repeat(32));
    text.replace("KEYED", &digest("hmac-", "ab"))
        .replace("OTHER", &digest("hmac-", "cd"))
        .replace("PLAIN", &digest("", "ef"))
        .replace("NAME", NAME)
}

fn item(kind: &str, schema: &str, record: &str) -> RecordItem {
    RecordItem {
        request_id: new_request_id(),
        subject: "decision:loan-1".to_owned(),
        kind: kind.to_owned(),
        schema: schema.to_owned(),
        record: filled(record),
        contents: Vec::new(),
    }
}

fn decision(fields: &str) -> RecordItem {
    item(
        "decision",
        "candor.decision/1",
        &format!(r#"{{"model":"m",{fields}}}"#),
    )
}

fn change(record: &str) -> RecordItem {
    RecordItem {
        subject: tenant::subject().to_string(),
        ..item(tenant::KIND, tenant::SCHEMA, record)
    }
}

fn changed_params(node: &TestNode) -> Vec<Params> {
    let entries = ledger_entries(&files(&node.folder.join("ledger")));
    let params = |line: &Vec<u8>| match Entry::parse(line).ok()?.body {
        Body::Params(change) => Some(change.params),
        _ => None,
    };
    entries.iter().filter_map(params).collect()
}

async fn register(node: &TestNode) -> GetRegisterResponse {
    let client = TenantServiceClient::new(node.channel());
    let request = || append_only(GetRegisterRequest::default());
    retried(async || client.clone().get_register(request()).await).await
}

/// Sends one batch, and returns the outcome of each record.
async fn add(
    node: &TestNode,
    authorize: fn(BatchAddRequest) -> Request<BatchAddRequest>,
    items: Vec<RecordItem>,
) -> Vec<String> {
    let request = BatchAddRequest {
        items,
        ..BatchAddRequest::default()
    };
    let client = RecordServiceClient::new(node.channel());
    let response = retried(async || {
        let response = client.clone().batch_add(authorize(request.clone())).await?;
        let mut errors = response
            .get_ref()
            .results
            .iter()
            .flat_map(|result| &result.error);
        match errors
            .find(|error| !["INVALID_FIELD", "PERMISSION_DENIED"].contains(&error.code.as_str()))
        {
            Some(transient) => Err(Status::unavailable(&transient.message)),
            None => Ok(response),
        }
    });
    let results = response.await.results.into_iter();
    let outcomes = results.map(|result| {
        result.error.map_or(ADDED.to_owned(), |error| {
            assert!(!error.message.contains(NAME), "{error:?}");
            let field = error.field.split_once("].").map_or("", |(_, field)| field);
            format!("{} {field}", error.code)
        })
    });
    outcomes.collect()
}

async fn assert_refused(node: &TestNode, cases: Vec<(RecordItem, &str)>) {
    let refused = |(item, field)| (item, format!("INVALID_FIELD {field}"));
    let (items, expected): (Vec<_>, Vec<_>) = cases.into_iter().map(refused).unzip();
    assert_eq!(add(node, authorized, items).await, expected);
}
