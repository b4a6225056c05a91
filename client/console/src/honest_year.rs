//! Measures both errors on the [honest year](candor_sample): false alarms, and missed misdeeds.
//!
//! `CANDOR_YEAR_SEEDS=0..100` runs other seeds, and `--nocapture` prints what each one gave.
//! `CANDOR_YEAR_VOLUME` is the number of cases, in percent of the sample's.

#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "test")]

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use candor_ledger::entry::{Entry, Subject};
use candor_ledger::rules::roles;
use candor_ledger::time::Micros;
use candor_records::judge::findings::{Kind, violations};
use candor_records::judge::mandate::{Approvals, Question, Rating, judge_under};
use candor_records::judge::settings::Section;
use candor_records::record::view::Revision;
use candor_records::value::json::from_canonical;
use candor_report::{Bundle, Completeness};
use candor_sample::{Day, GROUPS_FILE, LENDERS_WORDS, Misdeed, Plan};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use crate::findings::FindingStatus;
use crate::findings::command::current_findings;
use crate::replica::Replica;
use crate::replica::derived::Key;
use crate::reports::ReportArgs;
use crate::sql::Engine;
use crate::testing::{Ledger, with_ledger};

/// The first and the last day of each quarter, and when its report is made.
const QUARTERS: [[&str; 3]; 4] = [
    ["2026-01-01", "2026-03-31", "2026-04-04"],
    ["2026-04-01", "2026-06-30", "2026-07-04"],
    ["2026-07-01", "2026-09-30", "2026-10-04"],
    ["2026-10-01", "2026-12-31", "2027-01-04"],
];

struct Company {
    ledger: Ledger,
    replica: Replica,
    engine: Engine,
    /// The days that are yet to be recorded.
    days: BTreeMap<Micros, Day>,
    /// By person, the case and the text of each content.
    contents: BTreeMap<String, Vec<(String, String)>>,
    words: Words,
}

/// The words that replace the lender's results and outcomes.
#[derive(Default)]
struct Words(BTreeMap<&'static str, String>);

impl Words {
    fn random(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut draw = || (0..8).map(|_| rng.random_range('a'..='z')).collect();
        Self(LENDERS_WORDS.map(|word| (word, draw())).into())
    }

    fn replace(&self, value: &Value) -> Value {
        let mut text = value.to_string();
        for (word, other) in &self.0 {
            text = text.replace(&format!("\"{word}\""), &format!("\"{other}\""));
        }
        serde_json::from_str(&text).unwrap()
    }
}

fn seeds() -> Range<u64> {
    // This seed's first outcomes are all negative.
    let text = std::env::var("CANDOR_YEAR_SEEDS").unwrap_or("50..51".to_owned());
    let (first, end) = text.split_once("..").unwrap();
    first.parse().unwrap()..end.parse().unwrap()
}

impl Company {
    fn new(ledger: Ledger, seed: u64, misdeeds: &[Misdeed], words: Words) -> Self {
        let plan = Plan {
            seed,
            end: Micros::parse_typed("2027-01-03T20:00:00Z").unwrap(),
            volume: std::env::var("CANDOR_YEAR_VOLUME").map_or(10, |text| text.parse().unwrap()),
            misdeeds: misdeeds.to_vec(),
        };
        let history = candor_sample::generate(plan).unwrap();

        std::fs::create_dir(ledger.folder().join("groups")).unwrap();
        ledger.write(&format!("groups/{GROUPS_FILE}"), &history.groups);
        for (section, mut value) in candor_sample::settings() {
            if section == Section::Retention {
                ledger.allow_expiry(&value);
                continue;
            }
            // The pause between two runs goes by the real clock.
            for analysis in value
                .get_mut("analysis")
                .and_then(Value::as_array_mut)
                .into_iter()
                .flatten()
            {
                analysis["every"] = json!("1ms");
            }
            ledger.set(section.name(), 1, &words.replace(&value));
        }

        let replica = Replica::open(
            ledger.client.clone(),
            &Key::new(b"secret"),
            ledger.folder(),
            4_096,
        );
        Self {
            replica: replica.unwrap(),
            engine: Engine::new(crate::REPORT_LIMITS).unwrap(),
            days: history.days,
            contents: BTreeMap::new(),
            words,
            ledger,
        }
    }

    async fn work_until(&mut self, date: &str) {
        let end = Micros::parse_typed(date).unwrap();
        let later = self.days.split_off(&end);
        for (time, day) in std::mem::replace(&mut self.days, later) {
            self.advance_to(time);
            self.record(day);
        }
        self.advance_to(end);
        self.ledger.seal();
        self.replica.refresh().await.unwrap();
    }

    fn advance_to(&self, time: Micros) {
        let now = self.ledger.now();
        self.ledger.advance(Duration::from_micros(time.0 - now.0));
    }

    fn record(&mut self, day: Day) {
        for change in day.roles {
            let common = json!({"id": roles::DECISION, "kind": roles::KIND, "by": "root"});
            self.ledger
                .add_all(&common, &json!([from_canonical(&change.to_object())]));
        }

        for sample in day.records {
            let id = sample.record.subject.to_string();
            let mut fields = Value::from(from_canonical(
                &self.ledger.client.ledger_fields(&sample.record),
            ));
            fields["id"] = json!(id);
            fields["kind"] = json!(sample.record.kind);
            fields["by"] = json!(sample.actor.name());

            if let Some(person) = fields["person"].as_str().map(str::to_owned) {
                let content = format!("content {}", self.ledger.end());
                fields["content"] = json!(content);
                self.contents.entry(person).or_default().push((id, content));
            }
            self.ledger.add(self.words.replace(&fields));
        }

        if let Some(person) = day.erased_person {
            for (id, content) in &self.contents
                [&candor_records::record::privacy::pseudonym(&person, |digest| digest)]
            {
                self.ledger.erase(id, content);
            }
        }
    }

    /// Returns the kind and the case of each open finding, sorted.
    async fn findings(&self) -> Vec<(Kind, Option<String>)> {
        let monitor = current_findings(&self.replica, &self.engine, self.ledger.folder());
        let monitor = monitor.await.unwrap();
        monitor
            .check_minimums(&self.replica, &self.engine)
            .await
            .unwrap();

        let mut findings = Vec::new();
        for status in monitor.store().all().filter(FindingStatus::is_open) {
            let facts = &status.finding.facts;
            println!("  {}: {} {:?}", facts.kind, facts.summary, facts.details);
            findings.push((facts.kind, facts.first_case().map(str::to_owned)));
        }
        findings.sort();
        findings
    }

    /// Returns each case that is not governed, with the questions that it answers with "no".
    fn objections(&self, revision: Revision) -> BTreeMap<String, BTreeSet<Question>> {
        let entries = self.ledger.entries();
        let mut approvals = Approvals::under(revision);
        let mut cases = BTreeMap::<_, Vec<&Entry>>::new();
        for entry in &entries {
            approvals.add(entry);
            if let Subject::Decision(id) = &entry.subject
                && id.starts_with("synthetic-")
            {
                cases.entry(id.clone()).or_default().push(entry);
            }
        }

        let total = cases.len();
        let mut objections = BTreeMap::new();
        for (id, case) in cases {
            let judgement = judge_under(revision, &case, &approvals, &[], self.ledger.now());
            if !judgement.findings.is_empty() && judgement.rating() != Rating::Yes {
                objections.insert(
                    id,
                    violations(&judgement)
                        .map(|finding| finding.question)
                        .collect(),
                );
            }
        }
        println!(
            "{revision:?}: {} of {total} cases are not governed",
            objections.len()
        );
        objections
    }

    /// Returns the colour and the text of a report's headline.
    async fn headline(&self, since: &str, until: &str) -> String {
        let mut args = ReportArgs::default();
        args.filter.since = Some(since.to_owned());
        args.filter.until = Some(until.to_owned());
        let report = self.ledger.report(&self.replica, args).await;

        // This ledger has no index service. `test_honest_quarter.py` has a report with its proof.
        let mut bundle = Bundle::parse(&report.html).unwrap();
        bundle.completeness = Completeness::index(None, &[]);
        let page = bundle.render().unwrap();
        let (_, headline) = page.split_once("<p class=\"headline ").unwrap();
        let (first_page, _) = headline.split_once("Details, laws and method").unwrap();
        for alarm in [
            "no outcome shows",
            "not evidenced</h2>",
            "may have been used",
            "`",
        ] {
            assert!(!first_page.contains(alarm), "{first_page}");
        }
        let (headline, _) = headline.split_once("</p>").unwrap();
        println!("report until {until}: {headline}");
        headline.to_owned()
    }
}

#[test]
fn an_honest_year_has_no_finding_and_four_green_reports() {
    for seed in seeds() {
        with_ledger(async move |ledger| {
            println!("honest year {seed}");
            let mut company = Company::new(ledger, seed, &[], Words::default());
            for [since, until, reported] in QUARTERS {
                company.work_until(reported).await;
                if company.days.is_empty() {
                    assert!(
                        !company.objections(Revision::V3).is_empty(),
                        "the year lacks noise"
                    );
                    assert_eq!(company.objections(Revision::default()), BTreeMap::new());
                    println!("{}", company.ledger.expire(&company.replica).await);
                    assert!(
                        !company
                            .replica
                            .snapshot()
                            .unwrap()
                            .expiries
                            .removed
                            .is_empty()
                    );
                }

                assert_eq!(company.findings().await, []);
                let headline = company.headline(since, until).await;
                assert!(headline.starts_with("yes\">All "), "{headline}");
            }
        });
    }
}

#[test]
fn each_planted_misdeed_raises_its_finding_and_no_other() {
    check_planted_years(|_| Words::default());
}

#[test]
fn the_verdicts_are_the_same_with_random_words_for_results_and_outcomes() {
    check_planted_years(Words::random);
}

fn check_planted_years(words: fn(u64) -> Words) {
    for seed in seeds() {
        with_ledger(async move |ledger| {
            println!("planted year {seed}");
            let mut company = Company::new(ledger, seed, &Misdeed::ALL, words(seed));
            company.work_until("2027-01-04").await;

            let planted: BTreeMap<_, BTreeSet<_>> = Misdeed::ALL
                .into_iter()
                .filter_map(|misdeed| {
                    Some((misdeed.case()?, misdeed.question().into_iter().collect()))
                })
                .collect();

            let former = company.objections(Revision::V3);
            let exact = planted
                .iter()
                .filter(|(id, truth)| former.get(*id) == Some(truth));
            println!("V3: {} violations are judged exactly", exact.count());
            assert_eq!(company.objections(Revision::default()), planted);

            let mut expected =
                Vec::from(Misdeed::ALL.map(|misdeed| (misdeed.finding(), misdeed.case())));
            expected.sort();
            assert_eq!(company.findings().await, expected);
        });
    }
}
