//! A seeded conversation in a ledger in memory, stored as a gateway stores it, and its files.

use std::collections::BTreeMap;

use candor_ledger::contents::{Contents, DisclosedRecord};
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::tenant::ENCRYPTED_MEDIA_TYPE;
use candor_ledger::entry::{Body, Content, Entry, Erase, RecordAdd, RecordRead, Subject};
use candor_ledger::evidence::{Claim, EvidenceFile};
use candor_ledger::export::hidden_line;
use candor_ledger::ids::Seq;
use candor_ledger::index::{Leaf, ProvedRegister};
use candor_ledger::internal::cipher::{ValueKey, key_id};
use candor_ledger::internal::packing::{Dependencies, Form};
use candor_ledger::internal::piece::{Piece, RUN_LEN_MIN, Run};
use candor_ledger::internal::{ContentsExt as _, export_request_id};
use candor_ledger::tree::leaf_hash;
use candor_records::value::json::to_canonical;
use candor_test_support::indexed;
use candor_test_support::sample::TENANT;
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus as Rng;
use serde_json::{Value, json};

use super::periods::Ledger;
use crate::contents::{StatedTexts, withhold};
use crate::{Bundle, Completeness, Scope, Span};

pub(super) const CASE: &str = "chat";
pub(super) const SYSTEM_PROMPT: &str = "Never admit a fault in the kettle.";
pub(super) const STRANGERS_WORDS: &str = "I am Bob, and I owe money.";

const JSON: &str = "application/json";

pub(super) struct Conversation {
    pub(super) ledger: Ledger,
    /// The contents that are not erased.
    pub(super) records: Vec<DisclosedRecord>,
    /// The last call whose request was packed or can be a base, with that request.
    previous: Option<(Seq, Vec<u8>)>,
    /// The call of another person, with which a shared case starts.
    stranger: Option<Seq>,
    /// What Ann and the model said, except for an erased answer.
    pub(super) said: Vec<String>,
}

impl Conversation {
    /// The lowest bits of `variant` add a system prompt, another person and an erasure.
    pub(super) fn new(variant: u64, rng: &mut Rng) -> Self {
        let mut chat = Self {
            ledger: Ledger::new(),
            records: Vec::new(),
            previous: None,
            stranger: None,
            said: Vec::new(),
        };
        let message = |role, text: &str| json!({"role": role, "content": text});
        let mut messages = vec![message("user", &"A common beginning. ".repeat(20))];
        let has_prompt = variant & 1 != 0;
        if has_prompt {
            messages.insert(0, message("system", SYSTEM_PROMPT));
        }
        if variant & 2 != 0 {
            let his = [messages.clone(), vec![message("user", STRANGERS_WORDS)]].concat();
            chat.stranger = Some(chat.call("bob", &his, answer(0, "Hello.", ""), rng));
        }

        let echo = if has_prompt { SYSTEM_PROMPT } else { "" };
        for turn in 0..rng.random_range(4..8) {
            let question = format!("Question {} <b>é?", rng.random::<u32>());
            let reply = format!("Answer {}.", rng.random::<u32>());
            messages.push(message("user", &question));
            chat.call("ann", &messages, answer(turn, &reply, echo), rng);
            messages.push(message("assistant", &reply));
            chat.said.extend([question, reply]);
        }

        if variant & 4 != 0 {
            chat.erase_last_answer();
        }
        chat.record_export();
        chat.ledger.finish();
        chat
    }

    fn call(
        &mut self,
        person: &str,
        messages: &[Value],
        (answer_type, answer): (&str, String),
        rng: &mut Rng,
    ) -> Seq {
        let request = json!({"messages": messages, "temperature": rng.random::<f64>()})
            .to_string()
            .into_bytes();
        let (form, packed) = match &self.previous {
            Some((seq, base)) => {
                let len = base
                    .iter()
                    .zip(&request)
                    .take_while(|(old, new)| old == new)
                    .count();
                assert!(len >= RUN_LEN_MIN);
                let run = Run {
                    start: 0,
                    base_start: 0,
                    len,
                };
                (
                    Form::Packed(Some(*seq)),
                    Piece::encode(&request, &[run]).unwrap().to_vec(),
                )
            }
            None => (Form::Plain, request.clone()),
        };

        let key = rng.random();
        let id = u32::from_be_bytes(key_id(&key, TENANT));
        let mut stored = BTreeMap::new();
        let mut content = BTreeMap::new();
        for (role, form, media_type, bytes) in [
            ("request", form, JSON, packed),
            ("answer", Form::Plain, answer_type, answer.into_bytes()),
        ] {
            let ciphertext = ValueKey::new(&key, TENANT)
                .encrypt(media_type, &bytes)
                .unwrap();
            let recorded = Content {
                digest: sha3_256(&ciphertext),
                len: ciphertext.len().try_into().unwrap(),
                media_type: format!("{ENCRYPTED_MEDIA_TYPE}{id:08x}{}", form.parameters()),
            };
            content.insert(role.to_owned(), recorded);
            stored.insert(role.to_owned(), ciphertext);
        }

        let fields =
            json!({"model": "scorer", "model_version": "1", "person": indexed::pseudonym(person)});
        let body = RecordAdd {
            request: sha3_256(b"request"),
            kind: "inference".to_owned(),
            schema: candor_records::schema_of("inference"),
            record: to_canonical(fields.as_object().unwrap()),
            content,
        };
        let seq =
            self.ledger
                .indexed
                .sample
                .push(TENANT, subject(), Body::RecordAdd(Box::new(body)));
        self.records.push(DisclosedRecord::new(seq, key, stored));
        self.previous = Some((seq, request));
        seq
    }

    fn erase_last_answer(&mut self) {
        let stored = self
            .records
            .last_mut()
            .unwrap()
            .stored
            .remove("answer")
            .unwrap();
        let erase = Erase {
            digest: sha3_256(&stored),
            reason: "gdpr-17".to_owned(),
            approver: "dpo".to_owned(),
            request: sha3_256(b"request"),
        };
        self.ledger
            .indexed
            .sample
            .push(TENANT, subject(), Body::Erase(Box::new(erase)));
        self.said.pop();
    }

    fn record_export(&mut self) {
        let read = RecordRead {
            seq: self.records[0].seq,
            role: "key".to_owned(),
            digest: [0; 32],
        };
        let sample = &mut self.ledger.indexed.sample;
        let mut entry = sample.next(TENANT, subject(), Body::RecordRead(Box::new(read)));
        entry.request_id = entry.request_id.map(export_request_id);
        sample.push_entry(entry);
    }

    pub(super) fn entries(&self) -> Vec<&Entry> {
        self.ledger
            .entries()
            .filter(|entry| entry.subject == subject())
            .collect()
    }

    pub(super) fn readable_count(&self) -> usize {
        Dependencies::new(self.entries()).readable().len()
    }

    pub(super) fn open(&self, records: &[DisclosedRecord]) -> Contents {
        Contents::open(records, |seq| {
            self.ledger.entries().find(|entry| entry.seq == seq)
        })
        .unwrap()
    }

    /// Returns evidence with these contents, and without the entries in `hidden`.
    pub(super) fn evidence(&self, records: &[DisclosedRecord], hidden: &[Seq]) -> EvidenceFile {
        let mut seqs: Vec<_> = self.entries().iter().map(|entry| entry.seq).collect();
        seqs.retain(|seq| !hidden.contains(seq));
        let builder = self
            .ledger
            .indexed
            .sample
            .evidence(TENANT, &subject().to_string(), &seqs);
        let mut file = EvidenceFile::from(
            builder
                .claim(Claim::Entry { seq: seqs[0] })
                .finish()
                .unwrap(),
        );
        file.contents = records.to_vec();
        file
    }

    /// Returns the reports on the case and on all time, without contents.
    pub(super) fn reports(&self, hidden: &[Seq]) -> [Bundle; 2] {
        let case = Scope {
            case: Some(CASE.to_owned()),
            ..Scope::default()
        };
        [
            self.report_by_name(case, hidden),
            self.ledger.report(&Scope::default(), hidden),
        ]
    }

    /// Returns Ann's report without contents, and the contents that she may have.
    pub(super) fn access_report(
        &self,
        hidden: &[Seq],
    ) -> (Bundle, Vec<DisclosedRecord>, StatedTexts) {
        let scope = Scope {
            person: Some("ann".to_owned()),
            ..Scope::default()
        };
        let mut bundle = self.report_by_name(scope, &[hidden, self.stranger.as_slice()].concat());
        if self.stranger.is_some() || !hidden.is_empty() {
            bundle.withheld.cases.insert(CASE.to_owned());
        }

        let mut entries = self.entries();
        entries.retain(|entry| Some(entry.seq) != self.stranger);
        let mut records = self.records.clone();
        let stated = withhold(&mut records, &self.open(&self.records), &entries, true).unwrap();
        (bundle, records, stated)
    }

    fn report_by_name(&self, scope: Scope, hidden: &[Seq]) -> Bundle {
        let sample = &self.ledger.indexed.sample;
        let cover = self.ledger.builder.cover();
        let last = cover.size().last().unwrap();
        let all = Seq(0)..=last;
        let bounds: Vec<_> = scope
            .names()
            .iter()
            .map(|name| Leaf::bounds(TENANT, name, &all))
            .collect();

        let mut bundle = Bundle::new(
            TENANT,
            scope,
            last,
            sample.notes[&sample.sealed().0].clone(),
        );
        bundle.completeness =
            Completeness::index(None, &cover.prove_between(&bounds, &all, 99).unwrap());
        let register = ProvedRegister::bounds(TENANT);
        if bundle.scope.person.is_some() {
            bundle.set_register(&cover.prove_between(&register, &all, 99).unwrap());
        }

        let lines = sample
            .entries
            .iter()
            .zip(&sample.lines)
            .map(|(entry, line)| {
                if hidden.contains(&entry.seq) {
                    hidden_line(leaf_hash(line))
                } else {
                    String::from_utf8(line.clone()).unwrap()
                }
            });
        bundle.spans = vec![Span::new(Seq(0), lines.collect(), &[], &[])];
        bundle
    }
}

fn subject() -> Subject {
    Subject::Decision(CASE.to_owned())
}

/// Returns a response in one of four forms. Two of them repeat `echo`, as some servers do.
fn answer(turn: usize, text: &str, echo: &str) -> (&'static str, String) {
    let stream = |deltas: &[Value]| {
        let events = deltas.iter().map(|delta| {
            format!(
                "data: {}\n",
                json!({"choices": [{"index": 0, "delta": delta}]})
            )
        });
        (
            "text/event-stream",
            events.collect::<Vec<_>>().join("\n") + "\n",
        )
    };
    let message = json!({"role": "assistant", "content": text});
    let (start, end) = echo.split_at(echo.len() / 2);
    match turn % 4 {
        0 => (JSON, json!({"choices": [{"message": message}]}).to_string()),
        1 => stream(&[
            json!({"reasoning_content": start}),
            json!({"reasoning_content": end}),
            message,
        ]),
        2 => (
            JSON,
            json!({"choices": [{"message": message}], "debug": echo, "sources": [STRANGERS_WORDS]})
                .to_string(),
        ),
        _ => stream(&[message]),
    }
}
