//! Changes one value of a file, and recomputes all that somebody without a key can.

use candor_ledger::anchoring::{AuditOptions, OutsideProofs};
use candor_ledger::evidence::EvidenceFile;
use candor_ledger::internal::issued::KIND;
use candor_ledger::policy::Policy;
use candor_ledger::time::Micros;
use candor_ledger::verify::{ExpectedEvidence, Outcome};
use rand::rngs::Xoshiro256PlusPlus as Rng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::conversations::Conversation;
use super::periods::Ledger;
use crate::contents::StatedTexts;
use crate::summary::{StatedQuestion, Summary, of_report};
use crate::{Bundle, Expected, Issuer, Remark, TimelinePage, Topic, VerifiedEvidence, verify};

const FORGED_TEXT: &str = "forged";
const FORGED_NUMBER: u64 = 977;

/// Returns the witness's head over the newest checkpoint, or no proof.
fn outside(ledger: &Ledger, is_witnessed: bool) -> OutsideProofs {
    let mut outside = OutsideProofs::default();
    if is_witnessed {
        let size = ledger.indexed.sample.sealed().0;
        outside.heads.push(ledger.indexed.head("checker", size));
    }
    outside
}

fn issue(ledger: &mut Ledger, bundle: &mut Bundle, is_witnessed: bool) {
    let salt = [7; 32];
    let digest = candor_ledger::digest::TaggedDigest::sha3(bundle.salted_digest(&salt)).to_string();
    let fields = json!({"candor_report": digest.rsplit(':').next()});
    let seq = ledger.add("officer", "decision:candor.reports", KIND, &fields);
    ledger.indexed.sample.seal();

    let sample = &ledger.indexed.sample;
    let receipt = sample.receipt(seq, sample.sealed());
    bundle.set_receipt(&salt, &receipt, &[], &outside(ledger, is_witnessed));
}

/// Returns the issued reports on a case, a period and a person.
fn issued_reports(chat: &mut Conversation, is_witnessed: bool) -> Vec<Bundle> {
    let mut reports = Vec::from(chat.reports(&[]));
    for report in &mut reports {
        report.add_contents(chat.records.clone(), StatedTexts::default());
    }
    let (mut person, records, stated) = chat.access_report(&[]);
    person.add_contents(records, stated);
    reports.push(person);

    let outside = outside(&chat.ledger, is_witnessed).render();
    for report in &mut reports {
        report.outside.clone_from(&outside);
        report.approvers = Some(["risk".to_owned()].into());
        report.unverified.issuer = Some(Issuer {
            organisation: Some("Kettles".to_owned()),
            ..Issuer::default()
        });
        let remark = Remark::new(
            Topic::Law,
            "An act".to_owned(),
            "1 gap.".to_owned(),
            Some(false),
        );
        report.unverified.remarks.push(remark);
        issue(&mut chat.ledger, report, is_witnessed);
    }
    reports
}

/// Returns copies with one value changed or removed. Of each list, it takes one random item.
fn edits(value: &Value, rng: &mut Rng) -> Vec<Value> {
    let mut edited = Vec::new();
    match value {
        Value::Null => edited.push(FORGED_TEXT.into()),
        Value::Bool(flag) => edited.push((!flag).into()),
        Value::Number(number) => {
            edited.extend([FORGED_NUMBER, number.as_u64().unwrap() ^ 1].map(Value::from));
        }
        Value::String(text) => {
            let mut chars: Vec<_> = text.chars().collect();
            if !chars.is_empty() {
                let at = rng.random_range(0..chars.len());
                chars[at] = if chars[at] == '1' { '2' } else { '1' };
            }
            edited.extend([FORGED_TEXT.into(), String::from_iter(chars).into()]);
        }
        Value::Array(items) if !items.is_empty() => {
            let at = rng.random_range(0..items.len());
            edited.push([&items[..at], &items[at + 1..]].concat().into());
            for item in edits(&items[at], rng) {
                edited.push([&items[..at], &[item], &items[at + 1..]].concat().into());
            }
        }
        Value::Array(_) => {}
        Value::Object(members) => {
            for (name, member) in members {
                for member in edits(member, rng).into_iter().chain([Value::Null]) {
                    let mut copy = value.clone();
                    copy[name] = member;
                    edited.push(copy);
                }
            }
        }
    }
    edited.retain(|other| other != value);
    edited
}

fn edited_reports(report: &Bundle, rng: &mut Rng) -> Vec<Bundle> {
    let edited = edits(&serde_json::to_value(report).unwrap(), rng).into_iter();
    edited
        .filter_map(|value| serde_json::from_value(value).ok())
        .collect()
}

/// Renders a report anew, and returns its verdict unless it is refused.
fn accept(bundle: &Bundle, policy: &Policy, require_issued: bool) -> Option<Summary> {
    let mut expected = Expected {
        require_issued,
        ..Expected::default()
    };
    expected.index.allow_unchecked = true;
    let page = bundle.render().ok()?;
    let verified = verify(&page, bundle, policy, &expected, &AuditOptions::default()).ok()?;
    let verdict = of_report(&verified, &StatedQuestion::default());
    (verdict.outcome == Outcome::Proved).then_some(verdict)
}

fn lines(verdict: &Summary) -> Vec<(&'static str, String)> {
    verdict.lines(Micros(0), "--verbose")
}

fn proved_texts(verdict: &Summary) -> Vec<&str> {
    let texts = verdict.contents().unwrap().texts.iter();
    let said = texts.filter(|text| text.is_proved && text.label != "Note");
    said.map(|text| text.text.as_str()).collect()
}

fn assert_states_nothing_forged(verdict: &Summary, honest: &Summary) {
    let text = format!("{:?}", lines(verdict));
    assert!(
        !text.contains(FORGED_TEXT) && !text.contains(&format!(" {FORGED_NUMBER} ")),
        "{text}"
    );
    for text in proved_texts(verdict) {
        assert!(proved_texts(honest).contains(&text), "{text}");
    }
}

#[test]
fn an_edited_report_is_refused_or_in_an_older_layout_states_nothing_forged() {
    for (seed, is_witnessed) in [(1, false), (2, true)] {
        let mut rng = Rng::seed_from_u64(seed);
        let mut chat = Conversation::new(seed, &mut rng);
        let indexed = &chat.ledger.indexed;
        let policy = if is_witnessed {
            indexed.policy()
        } else {
            indexed.sample.policy()
        };

        for mut report in issued_reports(&mut chat, is_witnessed) {
            let honest = accept(&report, &policy, true).unwrap();
            assert!(!report.render().unwrap().contains("Not verified"));
            let edited = edited_reports(&report, &mut rng);
            assert!(edited.len() > 40, "{}", edited.len());
            for other in edited {
                if let Some(verdict) = accept(&other, &policy, true) {
                    assert_eq!(lines(&verdict), lines(&honest));
                    assert_eq!(
                        other.salted_digest(&[0; 32]),
                        report.salted_digest(&[0; 32])
                    );
                }
            }

            report.issued = None;
            assert!(accept(&report, &policy, false).is_none());
            report.layout = 4;
            report.unverified.issuer = None;
            assert!(accept(&report, &policy, true).is_none());
            let mut accepted = 0;
            for other in edited_reports(&report, &mut rng) {
                if let Some(verdict) = accept(&other, &policy, false) {
                    assert!(lines(&verdict)[0].1.starts_with("Only its records"));
                    assert_states_nothing_forged(&verdict, &honest);
                    accepted += 1;
                }
            }
            assert!(accepted > 0);
        }
    }
}

#[test]
fn no_report_without_its_last_entries_is_proved_with_another_ending_in_any_layout() {
    let mut chat = Conversation::new(0, &mut Rng::seed_from_u64(4));
    let decision = json!({"model": "helper", "prediction": "approved"});
    let review = json!({"reviewer": "kim", "action": "override", "prediction": "declined"});
    let last = [("decision", decision), ("review", review)]
        .map(|(kind, fields)| chat.ledger.add("app", "decision:chat", kind, &fields));
    chat.ledger.finish();
    let policy = chat.ledger.indexed.policy();

    let mut endings = 0;
    let mut extracts = 0;
    for hidden in [&[][..], &last[1..], &last] {
        let mut reports = Vec::from(chat.reports(hidden));
        reports.push(chat.access_report(hidden).0);
        for (mut report, layout) in reports
            .into_iter()
            .flat_map(|report| (1..=7).map(move |layout| (report.clone(), layout)))
        {
            report.layout = layout;
            report.outside = outside(&chat.ledger, true).render();
            let Some(verdict) = accept(&report, &policy, false) else {
                continue;
            };

            assert!(layout < 5, "it has no receipt");
            extracts += usize::from(verdict.is_extract);
            for ending in verdict.endings() {
                assert!(ending.text.contains("declined"), "{}", ending.text);
                endings += 1;
            }
        }
    }
    assert!(endings > 0 && extracts > 0, "{endings}, {extracts}");
}

#[test]
fn no_verdict_on_edited_evidence_or_its_timeline_gives_the_changed_value() {
    let mut rng = Rng::seed_from_u64(3);
    let chat = Conversation::new(1, &mut rng);
    let policy = chat.ledger.indexed.sample.policy();
    let check = |file: &EvidenceFile, page: Option<&str>| {
        let mut verified = VerifiedEvidence::new(
            file,
            &policy,
            &ExpectedEvidence::default(),
            &AuditOptions::default(),
        );
        page.inspect(|page| verified.check_page(page, file));
        verified.summary("this", &file.evidence, &StatedQuestion::default())
    };

    let file = chat.evidence(&chat.records, &[]);
    let honest = check(&file, None);
    let mut refused = 0;
    for edited in edits(&serde_json::from_str(&file.render()).unwrap(), &mut rng) {
        match EvidenceFile::parse(edited.to_string().as_bytes()).map(|file| check(&file, None)) {
            Ok(verdict) if verdict.outcome == Outcome::Proved => {
                assert_states_nothing_forged(&verdict, &honest);
            }
            Ok(_) => refused += 1,
            Err(_) => {}
        }
    }
    assert!(refused > 10, "{refused}");

    let page = TimelinePage::new(
        vec![FORGED_TEXT.to_owned()],
        Vec::new(),
        StatedTexts::default(),
    );
    let verdict = check(&file, Some(&page.render(&file).unwrap()));
    assert!(lines(&verdict)[1].1.starts_with("An extract"));
    assert!(
        verdict
            .limits()
            .concat()
            .contains("anybody could have changed")
    );
    assert_states_nothing_forged(&verdict, &honest);
}
