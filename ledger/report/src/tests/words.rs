//! Properties of files with contents: honest ones are proved, forged ones are not, and a person's
//! report has nothing that it withholds.

use candor_ledger::anchoring::AuditOptions;
use candor_ledger::contents::{Contents, DisclosedRecord};
use candor_ledger::entry::Body;
use candor_ledger::evidence::EvidenceFile;
use candor_ledger::ids::Seq;
use candor_ledger::internal::ContentsExt as _;
use candor_ledger::internal::cipher::{ValueKey, commitment};
use candor_ledger::verify::{ExpectedEvidence, Outcome};
use candor_records::transcript::readable_text;
use candor_test_support::sample::TENANT;
use rand::rngs::Xoshiro256PlusPlus as Rng;
use rand::{RngExt as _, SeedableRng as _};

use super::conversations::{CASE, Conversation, STRANGERS_WORDS, SYSTEM_PROMPT};
use crate::contents::{CaseContents, StatedTexts};
use crate::summary::{StatedQuestion, Summary, of_report};
use crate::{Bundle, Completeness, Gap, TimelinePage, VerifiedEvidence, verify};

/// Returns one conversation of each variant, with the generator that made it.
fn conversations() -> impl Iterator<Item = (Conversation, Rng)> {
    (0..8).map(|seed| {
        println!("seed {seed}");
        let mut rng = Rng::seed_from_u64(seed);
        (Conversation::new(seed, &mut rng), rng)
    })
}

fn check_evidence(chat: &Conversation, file: &EvidenceFile, page: Option<&str>) -> Summary {
    let policy = chat.ledger.indexed.sample.policy();
    let mut verified = VerifiedEvidence::new(
        file,
        &policy,
        &ExpectedEvidence::default(),
        &AuditOptions::default(),
    );
    if let Some(page) = page {
        verified.check_page(page, file);
    }
    verified.summary("this", &file.evidence, &StatedQuestion::default())
}

/// Checks a page as its recipient does without any flag, under a policy that has no checker.
fn check_page(chat: &Conversation, page: &str, bundle: &Bundle) -> Summary {
    let policy = chat.ledger.indexed.sample.policy();
    let mut expected = super::without_receipt();
    expected.index.allow_unchecked = true;
    let verified = verify(page, bundle, &policy, &expected, &AuditOptions::default()).unwrap();
    of_report(&verified, &StatedQuestion::default())
}

/// Renders the report anew, so that its page and its ID fit whatever was done to it.
fn check_report(
    chat: &Conversation,
    mut bundle: Bundle,
    records: &[DisclosedRecord],
    stated: StatedTexts,
) -> Summary {
    bundle.add_contents(records.to_vec(), stated);
    let page = bundle.render().unwrap_or_default();
    check_page(
        chat,
        &page,
        &serde_json::from_str(&bundle.to_json()).unwrap(),
    )
}

fn timeline(file: &EvidenceFile, stated: StatedTexts) -> String {
    TimelinePage::new(Vec::new(), Vec::new(), stated)
        .render(file)
        .unwrap_or_default()
}

/// Returns the verdicts on evidence, a timeline page, and the reports on the case and the period.
fn check_all(chat: &Conversation, records: &[DisclosedRecord], hidden: &[Seq]) -> Vec<Summary> {
    let file = chat.evidence(records, hidden);
    let page = timeline(&file, StatedTexts::default());
    let mut verdicts = vec![
        check_evidence(chat, &file, None),
        check_evidence(chat, &file, Some(&page)),
    ];
    for bundle in chat.reports(hidden) {
        verdicts.push(check_report(chat, bundle, records, StatedTexts::default()));
    }
    verdicts
}

#[test]
fn a_key_that_opens_a_content_is_refused_if_the_record_commits_to_another() {
    let (chat, _) = conversations().next().unwrap();
    let record = &chat.records[..1];
    for (key, is_opened) in [(record[0].key, true), ([1; 32], false)] {
        let mut entry = chat.entries()[0].clone();
        let Body::RecordAdd(add) = &mut entry.body else {
            panic!("{entry:?}");
        };
        let digits = commitment(&key, TENANT)
            .map(|byte| format!("{byte:02x}"))
            .concat();
        add.record
            .insert("candor_commitment".to_owned(), digits.into());
        assert_eq!(Contents::open(record, |_| Some(&entry)).is_ok(), is_opened);
    }
}

/// Returns the texts of a proved file that are among those which were said.
fn said(chat: &Conversation, verdict: &Summary) -> Vec<String> {
    assert_eq!(
        verdict.outcome,
        Outcome::Proved,
        "{}: {:?}",
        verdict.question,
        verdict.causes
    );
    let texts = verdict.contents().unwrap().texts.iter();
    texts
        // A proved request quotes the answer before it, if that is only stated.
        .filter(|text| !text.label.ends_with("as quoted in the request"))
        .map(|text| text.text.clone())
        .filter(|text| chat.said.contains(text))
        .collect()
}

#[test]
fn every_honest_file_is_proved_and_has_the_words_in_their_order() {
    for (chat, _) in conversations() {
        for verdict in check_all(&chat, &chat.records, &[]) {
            assert_eq!(said(&chat, &verdict), chat.said);
            let counts = verdict.contents().unwrap().counts;
            assert_eq!(counts.proved, chat.readable_count());
            assert_eq!(counts.erased, chat.said.len() % 2);
        }
        for verdict in check_all(&chat, &[], &[]) {
            assert!(said(&chat, &verdict).is_empty());
            assert_eq!(
                verdict.contents().unwrap().counts.left_out,
                chat.readable_count()
            );
        }

        let (bundle, records, stated) = chat.access_report(&[]);
        assert_eq!(
            said(&chat, &check_report(&chat, bundle, &records, stated)),
            chat.said
        );
    }
}

const FORGERIES: usize = 8;

/// Forges the turns in one way, and returns the entries to hide. At least one content stays.
fn forge(way: usize, records: &mut Vec<DisclosedRecord>, rng: &mut Rng) -> Vec<Seq> {
    let at = rng.random_range(1..records.len());
    let (earlier, later) = records.split_at_mut(at);
    let other = &mut earlier[rng.random_range(0..at)];
    let turn = &mut later[0];
    match way {
        0 | 1 => {
            if way == 1 {
                turn.key = rng.random();
            }
            let key = ValueKey::new(&turn.key, TENANT);
            *turn.stored.values_mut().next().unwrap() =
                key.encrypt("text/plain", b"All is well.").unwrap();
        }
        2 => std::mem::swap(&mut turn.key, &mut other.key),
        3 => {
            std::mem::swap(&mut turn.key, &mut other.key);
            std::mem::swap(&mut turn.stored, &mut other.stored);
        }
        4 => drop(turn.stored.pop_first()),
        5 => drop(records.remove(at)),
        6 => return vec![records.remove(at).seq],
        _ => {
            // The turns from here on, an erasure, and the entry of the export.
            let last = records.last().unwrap().seq.0;
            return (records.split_off(at)[0].seq.0..=last + 2)
                .map(Seq)
                .collect();
        }
    }
    Vec::new()
}

#[test]
fn no_change_swap_or_omission_of_a_turn_is_proved() {
    for (chat, mut rng) in conversations() {
        for way in 0..FORGERIES {
            let mut records = chat.records.clone();
            let mut hidden = forge(way, &mut records, &mut rng);
            hidden.retain(|seq| chat.entries().iter().any(|entry| entry.seq == *seq));

            let mut verdicts = check_all(&chat, &records, &hidden);
            let [mut unlisted, _] = chat.reports(&hidden);
            unlisted.completeness = Completeness::Missing(Gap::OtherCases);
            verdicts.push(check_report(
                &chat,
                unlisted,
                &records,
                StatedTexts::default(),
            ));
            // Unless her report withholds something, it has the same contents as the others.
            let (hers, disclosed, stated) = chat.access_report(&hidden);
            if disclosed == chat.records {
                verdicts.push(check_report(&chat, hers, &records, stated));
            }

            for verdict in verdicts {
                assert_ne!(
                    verdict.outcome,
                    Outcome::Proved,
                    "way {way}: {}",
                    verdict.question
                );
            }
        }
    }
}

#[test]
fn a_page_whose_turns_were_reordered_is_tampered() {
    for (chat, _) in conversations() {
        let first = &chat.said[1];
        let second = &chat.said[3];
        let swap = |page: &str| {
            page.replace(first, "\0")
                .replace(second, first)
                .replace('\0', second)
        };

        let file = chat.evidence(&chat.records, &[]);
        let page = swap(&timeline(&file, StatedTexts::default()));
        assert_eq!(
            check_evidence(&chat, &file, Some(&page)).outcome,
            Outcome::Tampered
        );
        for mut bundle in chat.reports(&[]) {
            bundle.add_contents(chat.records.clone(), StatedTexts::default());
            let page = swap(&bundle.render().unwrap());
            assert_eq!(check_page(&chat, &page, &bundle).outcome, Outcome::Tampered);
        }
    }
}

#[test]
fn words_whose_proofs_were_stripped_are_never_called_proved() {
    for (chat, _) in conversations() {
        let whole = CaseContents::new(
            &chat.entries(),
            &chat.open(&chat.records),
            StatedTexts::default(),
        );
        let transcript = whole.transcript.unwrap();
        let stated = StatedTexts::of(&transcript, Vec::new());

        let file = chat.evidence(&[], &[]);
        let verdict = check_evidence(&chat, &file, Some(&timeline(&file, stated.clone())));
        assert_eq!(verdict.outcome, Outcome::PolicyNotMet);

        // A person's report and an older layout may state texts, and the answer then counts them.
        let mut counted = vec![check_report(
            &chat,
            chat.access_report(&[]).0,
            &[],
            stated.clone(),
        )];
        for mut bundle in chat.reports(&[]) {
            assert_eq!(
                check_report(&chat, bundle.clone(), &[], stated.clone()).outcome,
                Outcome::PolicyNotMet
            );

            bundle.layout = 3;
            bundle
                .unverified
                .transcripts
                .insert(CASE.to_owned(), transcript.clone());
            counted.push(of_report(
                &chat.ledger.verify(&bundle),
                &StatedQuestion::default(),
            ));
        }
        for verdict in counted {
            assert!(
                verdict.full_answer().contains("shown but NOT proved"),
                "{verdict:?}"
            );
            assert!(
                verdict
                    .contents()
                    .unwrap()
                    .texts
                    .iter()
                    .all(|text| !text.is_proved || text.label == "Erased")
            );
        }
    }
}

#[test]
fn a_persons_report_has_no_withheld_text_in_any_form() {
    for (chat, _) in conversations() {
        let (mut bundle, records, stated) = chat.access_report(&[]);
        assert!(!records.is_empty(), "plain answers are proved");
        bundle.add_contents(records.clone(), stated);

        let mut all = bundle.render().unwrap();
        for (_, _, content) in chat.open(&records).iter() {
            all += &String::from_utf8_lossy(&content.to_bytes());
            all += &readable_text(content.media_type(), &content.to_bytes());
        }
        assert!(!all.contains(SYSTEM_PROMPT) && !all.contains(STRANGERS_WORDS));
    }
}
