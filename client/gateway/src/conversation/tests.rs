//! Tests of the choice of a case. `tests/test_conversations.py` has those with several gateways.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]

use std::time::Duration;

use axum::http::{HeaderMap, Method};
use candor_client::Client;
use candor_ledger::time::Micros;
use serde_json::{Value, json};

use super::choice::Chooser;
use super::clues::ClueMaker;
use super::index::{Index, Summary};
use crate::config::CacheMode;
use crate::providers::{Api, ParsedRequest, ParsedResponse};

const CHAT: &str = "/v1/chat/completions";

/// The calls so far, in an index that never asks a ledger.
struct Calls {
    client: Client,
    index: Index,
    count: u64,
}

impl Calls {
    fn new() -> Self {
        let policy = include_str!("../../../../ledger/report/reports/policy");
        let builder = Client::builder()
            .endpoint("http://127.0.0.1:0")
            .policy(policy);
        let client = builder.tenant("acme").token("secret").build().unwrap();
        let mut index = Index::new(client.clone());
        index.refused_until += Duration::from_hours(24);
        Self {
            client,
            index,
            count: 0,
        }
    }

    /// Records a call, and returns its case: the number of that case's first call. The words of
    /// `turns` are the user's and the model's by turns, and the last is the call's answer.
    async fn add(&mut self, caller: u8, person: Option<&str>, turns: &str) -> u64 {
        let roles = ["user", "assistant"].into_iter().cycle();
        let to_message = |(role, text)| json!({"role": role, "content": text});
        let mut messages: Vec<Value> = roles.zip(turns.split(' ')).map(to_message).collect();
        let answer = json!({"choices": [{"message": messages.pop()}]}).to_string();
        let body = json!({"messages": messages}).to_string();

        let headers = HeaderMap::new();
        let api = Api::detect(&Method::POST, CHAT, &headers);
        let request =
            ParsedRequest::parse(api, CHAT, None, body.as_bytes(), &headers, CacheMode::Off);
        let response = ParsedResponse::parse(api, "application/json", answer.as_bytes());
        let maker = ClueMaker::new(&self.client, &[caller; 32]);
        let mut clues = maker.clues(&request.history);
        let (key, marks) = maker.describe(&request.history.end, &response).unwrap();

        self.count += 1;
        clues.own_case = self.count.to_string();
        let mut call = Summary {
            kind: "inference".to_owned(),
            persons: Vec::from_iter(person.map(str::to_owned)),
            span_id: self.count.to_string(),
            trace_id: self.count.to_string(),
            call_id: Some(key),
            occurred: Some(Micros(self.count)),
            marks,
            ..Summary::default()
        };
        let chooser = Chooser {
            call: &call,
            clues: &clues,
            maker: &maker,
            index: &mut self.index,
        };
        let choice = chooser.choose().await.unwrap();

        choice.apply(&mut call, &clues, &maker);
        assert_eq!(
            call.persons,
            Vec::from_iter(person),
            "equal text gives no person"
        );
        self.index.insert(call.clone());
        call.case.parse().unwrap()
    }
}

async fn assert_cases(script: &[(Option<&str>, &str, u64)]) {
    let mut calls = Calls::new();
    for (person, turns, case) in script {
        assert_eq!(
            calls.add(0, *person, turns).await,
            *case,
            "{person:?}: {turns}"
        );
    }
}

#[tokio::test]
async fn a_history_that_is_regenerated_trimmed_or_recorded_out_of_order_stays_in_its_case() {
    assert_cases(&[
        (None, "a A", 1),
        (None, "a A b B", 1),
        (None, "a A b again", 1),
        (None, "a A b B late L c C", 1),
        (None, "a A b B late L", 1),
        (None, "c C d D", 1),
        (None, "other A g G", 7),
    ])
    .await;
}

#[tokio::test]
async fn an_answer_is_continued_once_unless_the_same_person_is_named() {
    assert_cases(&[
        (None, "a A", 1),
        (None, "a A b B", 1),
        (None, "a A b again", 1),
        (None, "a A b B c C", 1),
        (None, "a A b B edited E", 5),
        (None, "a A b B edited E f F", 5),
        (None, "a A b again g G", 7),
        (Some("ann"), "h H", 8),
        (Some("ann"), "h H i I", 8),
        (Some("ann"), "h H edited J", 8),
    ])
    .await;
}

#[tokio::test]
async fn a_prompt_that_collects_earlier_answers_joins_none_of_them() {
    assert_cases(&[
        (Some("ann"), "a A", 1),
        (None, "b B", 2),
        (None, "a A b B first F", 3),
        (None, "a A b B second S", 4),
        (None, "a A b B second S t T", 4),
        (None, "a A b B t T window W", 4),
    ])
    .await;
}

#[tokio::test]
async fn equal_greetings_join_only_a_persons_own() {
    assert_cases(&[
        (None, "hi hello", 1),
        (None, "hi hello", 2),
        (Some("ann"), "hi hello", 3),
        (Some("bob"), "hi hello", 4),
        (None, "hi hello a A", 5),
        (None, "hi hello a A b B", 5),
        (Some("ann"), "hi hello c C", 3),
        (Some("bob"), "hi hello c C", 4),
    ])
    .await;
}

#[tokio::test]
async fn an_opening_that_all_users_get_does_not_join_them() {
    assert_cases(&[
        (None, "hi hello", 1),
        (None, "hi hello a A", 1),
        (None, "hi hello b B", 3),
        (None, "example answer c C", 4),
        (None, "example answer d D", 5),
    ])
    .await;
}

#[tokio::test]
async fn a_person_who_is_named_once_keeps_others_out_of_the_conversation() {
    assert_cases(&[
        (None, "a A", 1),
        (None, "a A b B", 1),
        (Some("ann"), "a A b B c C", 1),
        (None, "a A b B c C d D", 1),
        (Some("bob"), "a A b B c C d D e E", 5),
        (Some("eve"), "a A b B f F", 6),
    ])
    .await;
}

#[tokio::test]
async fn another_caller_does_not_continue_a_conversation() {
    let mut calls = Calls::new();
    calls.add(0, Some("ann"), "a A").await;
    assert_eq!(calls.add(1, Some("ann"), "a A b B").await, 2);
}
