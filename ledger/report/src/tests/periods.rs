//! Reports on periods, made from a ledger in memory with its real index.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::anchoring::{AuditOptions, OutsideProofs};
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{Body, Entry, RecordAdd, Seal, Subject, reserved};
use candor_ledger::export::hidden_line;
use candor_ledger::ids::Seq;
use candor_ledger::index::{Builder, Event, Leaf, Name, RUN_SCHEMA, Selector};
use candor_ledger::internal::ProvedExpiries;
use candor_ledger::rules::roles;
use candor_ledger::time::Micros;
use candor_ledger::tree::leaf_hash;
use candor_ledger::verify::{Outcome, Verdict};
use candor_records::judge::findings::{Cause, Step};
use candor_records::judge::mandate::{Approvals, Rating};
use candor_records::value::json::to_canonical;
use candor_records::value::zone::Zone;
use candor_storage::index::Temporary;
use candor_test_support::indexed::{self, Indexed};
use candor_test_support::sample::{Sample, TENANT};
use serde_json::{Value, json};

use crate::case_file::CaseTally;
use crate::cases::Selection;
use crate::entries::Entries;
use crate::judge::judge_cases;
use crate::strays::{
    EventCounter, EventTotals, LabelSum, Labels, Reason, StrayCause, stray_causes,
};
use crate::summary::{StatedQuestion, of_report};
use crate::{Bundle, Completeness, Expected, LocalZone, Scope, Span, Verification, verify};

/// A ledger under rules 4 that starts on 14 May 2025, with an approved model `scorer/1`.
pub(super) struct Ledger {
    pub(super) indexed: Indexed,
    pub(super) builder: Builder,
}

impl Ledger {
    pub(super) fn new() -> Self {
        let mut sample = Sample::empty("periods");
        let mut genesis = sample.genesis();
        genesis.rules = 4;
        sample.push("", Subject::Ledger, Body::Genesis(Box::new(genesis)));

        let mut ledger = Self {
            indexed: Indexed {
                sample,
                runs: Vec::new(),
                of_ann: Vec::new(),
            },
            builder: Builder::open(Temporary::new()).unwrap(),
        };
        ledger.grant("approve", "risk");
        let mandate = json!({
            "requires": {"fields": ["prediction"]},
            "bounds": [{"field": "prediction", "one_of": ["approved"]}],
            "authorities": [{"name": "desk", "decide": ["app"]}],
        });
        let approval = json!({"event": "deployment_approved", "mandate": mandate});
        ledger.add("risk", "model:scorer/1", "model", &approval);
        ledger.indexed.sample.move_clock(60);
        ledger
    }

    pub(super) fn add(&mut self, actor: &str, subject: &str, kind: &str, fields: &Value) -> Seq {
        let body = RecordAdd {
            request: sha3_256(b"request"),
            kind: kind.to_owned(),
            schema: candor_records::schema_of(kind),
            record: to_canonical(fields.as_object().unwrap()),
            content: BTreeMap::new(),
        };
        let sample = &mut self.indexed.sample;
        let subject = Subject::parse(subject).unwrap();
        let mut entry = sample.next(TENANT, subject, Body::RecordAdd(Box::new(body)));
        actor.clone_into(&mut entry.actor);
        sample.push_entry(entry)
    }

    fn grant(&mut self, role: &str, holder: &str) -> Seq {
        let fields = json!({"action": "grant", "role": role, "holder": holder});
        self.add("root", "decision:candor.roles", roles::KIND, &fields)
    }

    /// Adds a decision of `scorer/1` on a loan, with these changes. `kind` is no field.
    pub(super) fn decide(&mut self, id: &str, changes: &Value) -> Seq {
        let mut fields = json!({
            "kind": "decision", "model": "scorer", "model_version": "1", "category": "loan",
            "prediction": "approved",
        });
        let members = fields.as_object_mut().unwrap();
        members.extend(changes.as_object().unwrap().clone());
        members.retain(|_, value| !value.is_null());
        let kind = members.remove("kind").unwrap();
        let subject = format!("decision:{id}");
        self.add("app", &subject, kind.as_str().unwrap(), &fields)
    }

    fn close(&mut self, actor: &str, finding: &str, cause: &StrayCause) {
        let fields = json!({
            "finding": finding, "finding_kind": "gap", "step": "resolve",
            "basis": Cause::basis(Seq(cause.sum.newest)),
        });
        self.add(actor, "decision:console-findings", "finding_step", &fields);
    }

    /// Records a run up to now. Only the last seal needs a checkpoint, which is slow to sign.
    fn index(&mut self) {
        let sample = &mut self.indexed.sample;
        let seal = Seal {
            keyset: sample.keys.key_set().id(),
            prev_seal: None,
        };
        sample.push("", Subject::Ledger, Body::Seal(seal));
        for entry in &sample.entries {
            self.builder.push(entry).unwrap();
        }

        let run = self.builder.build().unwrap().unwrap();
        let kind = (reserved::INDEX, RUN_SCHEMA);
        let fields = run.run().to_record();
        let record = indexed::add(sample, reserved::TENANT, "index.v4", kind, fields);
        self.builder.commit(run, record).unwrap();
    }

    pub(super) fn finish(&mut self) {
        self.index();
        self.indexed.sample.seal();
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &Entry> + Clone {
        let entries = self.indexed.sample.entries.iter();
        entries.filter(|entry| entry.tenant == TENANT)
    }

    /// Assembles a report as the console does, without the entries in `hidden`.
    pub(super) fn report(&self, scope: &Scope, hidden: &[Seq]) -> Bundle {
        let sample = &self.indexed.sample;
        let period = scope.period().unwrap();
        let mut cases = BTreeMap::from([(roles::DECISION.to_owned(), Seq(0))]);
        for entry in self.entries().filter(|entry| scope.selects(entry, &period)) {
            if let Subject::Decision(id) = &entry.subject {
                cases.entry(id.clone()).or_insert(entry.seq);
            }
        }

        let is_shown = |entry: &Entry| match &entry.subject {
            _ if hidden.contains(&entry.seq) => false,
            Subject::Decision(id) if entry.tenant == TENANT => cases.contains_key(id),
            _ => true,
        };
        let named = |name: Name, from| (from, Leaf::bounds(TENANT, &name, &(from..=Seq(u64::MAX))));
        let all = Selector::new(None, None, None).bounds(TENANT, &period);
        let mut bounds = vec![
            (Seq(0), *all.start()..=*all.start()),
            (Seq(0), *all.end()..=*all.end()),
            (Seq(0), scope.selector().bounds(TENANT, &period)),
        ];
        bounds.extend(
            cases
                .iter()
                .map(|(id, from)| named(Name::decision(id), *from)),
        );
        for names in self
            .entries()
            .filter(|entry| is_shown(entry))
            .filter_map(model_names)
        {
            bounds.extend(names.into_iter().map(|name| named(name, Seq(0))));
        }
        let cover = self.builder.cover();
        let excerpts = cover.excerpts(bounds, u64::MAX).unwrap();

        let lines = sample
            .entries
            .iter()
            .zip(&sample.lines)
            .map(|(entry, line)| {
                if is_shown(entry) {
                    String::from_utf8(line.clone()).unwrap()
                } else {
                    hidden_line(leaf_hash(line))
                }
            });
        let size = sample.sealed().0;
        let last = cover.size().last().unwrap();
        let mut bundle = Bundle::new(TENANT, scope.clone(), last, sample.notes[&size].clone());
        bundle.spans = vec![Span::new(Seq(0), lines.collect(), &[], &[])];
        bundle.completeness = Completeness::excerpts(&excerpts);
        bundle.events_after = Some(0);

        let ids: Vec<_> = cases.into_keys().collect();
        let mut counter = EventCounter::new(scope, &ids).unwrap();
        self.entries().for_each(|entry| counter.add(entry));
        let steps: Vec<_> = self.entries().filter_map(Step::of).collect();
        let mut approvals = Approvals::default();
        self.entries().for_each(|entry| approvals.add(entry));
        let (counts, _) = counter.finish(&steps, &approvals);
        bundle.unverified.events = Some(counts);
        bundle
    }

    /// Adds the proof of the expiries to a report, and those of their records that are `shown`.
    fn report_after_expiry(&self, scope: &Scope, expired: Seq, shown: &[Seq]) -> Bundle {
        let mut bundle = self.report(scope, &[expired]);
        for seq in shown {
            let at = usize::try_from(seq.0).unwrap();
            let line = self.indexed.sample.lines[at].clone();
            bundle.spans[0].lines[at] = String::from_utf8(line).unwrap();
        }

        let bounds = [ProvedExpiries::bounds(TENANT)];
        let all = Seq(0)..=Seq(u64::MAX);
        let runs = self.builder.cover().prove_between(&bounds, &all, 9);
        bundle.set_expiries(&runs.unwrap());
        bundle
    }

    pub(super) fn verify(&self, bundle: &Bundle) -> Verification {
        self.verify_with(bundle, None)
    }

    pub(super) fn verify_with(&self, bundle: &Bundle, cases: Option<&CaseTally>) -> Verification {
        let mut bundle = bundle.clone();
        let mut outside = OutsideProofs::default();
        let size = self.indexed.sample.sealed().0;
        outside.heads.push(self.indexed.head("checker", size));
        bundle.outside = outside.render();

        let page = bundle.render().unwrap_or_default();
        let policy = self.indexed.policy();
        let options = AuditOptions::default();
        crate::verify_with_cases(
            &page,
            &bundle,
            cases,
            &policy,
            &super::without_receipt(),
            &options,
        )
        .unwrap()
    }

    fn codes(&self, bundle: &Bundle) -> Vec<&'static str> {
        let findings = self.verify(bundle).report.findings;
        findings.iter().map(|finding| finding.code).collect()
    }

    fn causes(&self) -> BTreeMap<String, StrayCause> {
        let mut sums = BTreeMap::<_, LabelSum>::new();
        for entry in self.entries() {
            let sum = LabelSum::new(entry.seq.0, entry.subject.to_string());
            if let Some(labels) = Labels::of(entry) {
                sums.entry(labels)
                    .and_modify(|all| all.add(&sum))
                    .or_insert(sum);
            }
        }
        stray_causes(&sums, &BTreeSet::from([("scorer", "1")]))
    }
}

fn model_names(entry: &Entry) -> Option<Vec<Name>> {
    let record = candor_records::record::view::Record::of(entry)?;
    let spellings = record.model_spellings(candor_records::record::view::Revision::V3);
    let name = |(name, version)| Name::lifecycle(name, version);
    let all_versions = record.model().map(|model| (model.name, None));
    Some(
        spellings
            .into_iter()
            .chain(all_versions)
            .map(name)
            .collect(),
    )
}

pub(super) fn loans() -> Scope {
    Scope {
        model: Some("scorer".to_owned()),
        version: Some("1".to_owned()),
        category: Some("loan".to_owned()),
        since: Some("2025-05-14".to_owned()),
        ..Scope::default()
    }
}

fn totals(bundle: &Bundle) -> EventTotals {
    let entries = Entries::from_bundle(bundle).unwrap();
    let selection = Selection::new(bundle, &entries).unwrap();
    judge_cases(selection, bundle.layout()).totals.unwrap()
}

/// Changes to a decision, each with the reason why a report on [`loans`] must count it, if it must.
fn variants() -> Vec<(Value, Option<Reason>)> {
    let call = |model: &str, observed: &str| {
        json!({
            "kind": "inference", "model": model, "model_version": null, "observed_model": observed,
        })
    };
    let bare = |kind: &str| {
        json!({
            "kind": kind, "model": null, "model_version": null, "category": null, "prediction": null,
        })
    };
    vec![
        (json!({"category": null}), Some(Reason::NoCategory)),
        (json!({"category": ""}), Some(Reason::NoCategory)),
        (json!({"category": "Loan"}), Some(Reason::Spelling)),
        (json!({"category": "loan%20"}), Some(Reason::Spelling)),
        (json!({"category": ["loan"]}), Some(Reason::Spelling)),
        (json!({"model": "Scorer"}), Some(Reason::Spelling)),
        (json!({"model": "lab/scorer"}), Some(Reason::Spelling)),
        (json!({"model_version": "1.0"}), Some(Reason::Spelling)),
        (json!({"model_version": "V01"}), Some(Reason::Spelling)),
        (json!({"model_version": 1}), Some(Reason::Spelling)),
        (json!({"model_version": null}), Some(Reason::NoVersion)),
        (json!({"model": null}), Some(Reason::NoModel)),
        (json!({"model": "scorer-1"}), Some(Reason::Alias)),
        (call("prod", "scorer"), Some(Reason::Alias)),
        (call("scorer", "scorer-1"), Some(Reason::Alias)),
        (bare("unfit"), Some(Reason::Rejected)),
        (bare("Decisions"), Some(Reason::UnknownKind)),
        (json!({"kind": "mortgage"}), Some(Reason::UnknownKind)),
        (json!({"kind": "log"}), Some(Reason::UnknownKind)),
        (json!({"occurred": "1970-01-02"}), Some(Reason::Late)),
        (json!({"category": "card"}), None),
        (json!({"model": "other"}), None),
        (json!({"model_version": "1.10"}), None),
        (json!({"model_version": "10"}), None),
        (call("scorer", "scorer-2"), None),
        (json!({"kind": "mortgage", "model": "other"}), None),
        (bare("tool"), None),
    ]
}

#[test]
fn every_kind_of_stray_is_counted_and_has_a_finding_that_only_another_actor_closes() {
    let mut ledger = Ledger::new();
    for number in 0..3 {
        ledger.decide(&format!("good-{number}"), &json!({}));
    }

    let scope = loans();
    let mut strays = 0;
    for (number, (changes, expected)) in variants().into_iter().enumerate() {
        ledger.decide(&format!("odd-{number}"), &changes);
        let mut counter = EventCounter::new(&scope, &[]).unwrap();
        counter.add(ledger.entries().last().unwrap());
        let (counts, _) = counter.finish(&[], &Approvals::default());

        let group = counts.strays.first();
        assert_eq!(group.map(|group| group.reason), expected, "{changes}");
        let causes = ledger.causes();
        assert!(
            group.is_none_or(|group| causes.contains_key(&group.finding)),
            "{changes}"
        );
        strays += usize::from(expected.is_some());
    }

    let close_all = |ledger: &mut Ledger, actor| {
        for (finding, cause) in ledger.causes() {
            ledger.close(actor, &finding, &cause);
        }
    };
    close_all(&mut ledger, "app");
    ledger.grant("resolve", "dpo");
    close_all(&mut ledger, "intern");
    ledger.finish();
    let verified = ledger.verify(&ledger.report(&scope, &[]));
    assert_eq!(ledger.codes(&ledger.report(&scope, &[])), ["not-complete"]);
    assert_eq!(verified.rating, Some(Rating::NotEvidenced));
    assert_eq!(verified.events.as_ref().unwrap().unplaced, strays);
    let answer = of_report(&verified, &StatedQuestion::default()).full_answer();
    assert!(!answer.contains("Yes"), "{answer}");

    close_all(&mut ledger, "dpo");
    ledger.finish();
    let verified = ledger.verify(&ledger.report(&scope, &[]));
    assert_eq!(
        verified.rating,
        Some(Rating::Yes),
        "{:?}",
        verified.governed
    );
    assert_eq!(verified.events.unwrap().resolved, strays);

    // A step covers only the records that its author saw.
    ledger.decide("again", &json!({"category": "Loan"}));
    ledger.finish();
    assert_eq!(totals(&ledger.report(&scope, &[])).unplaced, 1);
}

#[test]
fn a_writer_of_another_period_closes_no_finding_on_strays() {
    let mut ledger = Ledger::new();
    ledger.add(
        "batch",
        "decision:old",
        "decision",
        &json!({"model": "other"}),
    );
    ledger.indexed.sample.move_clock(7 * 86_400);
    ledger.decide("good", &json!({}));
    ledger.decide("odd", &json!({"category": "Loan"}));

    let mut scope = loans();
    scope.since = Some("2025-05-20".to_owned());
    for (actor, unplaced) in [("batch", 1), ("dpo", 0)] {
        for (finding, cause) in ledger.causes() {
            ledger.close(actor, &finding, &cause);
        }
        ledger.finish();
        assert_eq!(totals(&ledger.report(&scope, &[])).unplaced, unplaced);
    }
}

#[test]
fn only_a_period_that_adds_up_is_called_complete() {
    let mut ledger = Ledger::new();
    for (category, adds_up) in [("loan", true), ("Loan", false)] {
        ledger.decide(
            &format!("adds-up-{adds_up}"),
            &json!({"category": category}),
        );
        ledger.finish();
        let bundle = ledger.report(&loans(), &[]);

        let page = bundle.render().unwrap();
        assert_eq!(page.contains("the best answer for this file"), !adds_up);
        let report = ledger.verify(&bundle).report;
        assert_eq!(report.outcome == Outcome::Proved, adds_up);
        assert_eq!(report.tests.complete.verdict == Verdict::Proved, adds_up);
    }
}

#[test]
fn the_deciders_evaluation_is_only_as_stated_and_hides_no_independent_one() {
    let mut ledger = Ledger::new();
    ledger.decide("good", &json!({}));
    for (actor, value) in [("risk", 70), ("app", 99)] {
        let results = json!([{"metric": "auc", "value": value, "passed": true}]);
        let evaluation = json!({"event": "evaluation_completed", "evaluations": results});
        ledger.add(actor, "model:scorer/1", "model", &evaluation);
    }
    ledger.finish();

    let page = ledger.report(&loans(), &[]).render().unwrap();
    for sentence in [
        "The latest independent evaluation, of scorer version 1 by risk, states: auc 70.",
        "not independent: the latest evaluation, of scorer version 1 by app, states: auc 99.",
    ] {
        assert!(page.contains(sentence), "{sentence}");
    }
}

#[test]
fn every_record_of_a_period_is_in_exactly_one_count() {
    // xorshift64, with a fixed seed.
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut draw = |bound: usize| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        usize::try_from(state >> 40).unwrap() % bound
    };

    // Each record that must be counted, with its case and the time that it states.
    let mut ledger = Ledger::new();
    let mut planted = Vec::new();
    let variants = variants();
    for number in 0..800 {
        ledger.indexed.sample.move_clock(1_000);
        let id = format!("case-{}", draw(500));
        let unchanged = json!({});
        let variant = variants.get(draw(2 * variants.len()));
        let mut changes = variant.map_or(&unchanged, |(changes, _)| changes).clone();

        let now = ledger.entries().last().unwrap().time;
        let delay = [0, 0, 0, 2, 30, 100][draw(6)] * 3_600_000_000;
        let stated = Micros(now.0 - delay);
        changes["occurred"] = stated.to_string().into();
        planted.push((ledger.decide(&id, &changes), id.clone(), stated));

        // Neither of these is an event.
        let (kind, fields) = match draw(8) {
            0 => ("review", json!({"prediction": "declined"})),
            1 => ("log", json!({"model": "scorer"})),
            _ => continue,
        };
        ledger.add("app", &format!("decision:{id}"), kind, &fields);
        if number > 700 {
            ledger.index();
        }
    }
    ledger.finish();
    assert!(ledger.builder.cover().runs().len() > 1);

    let findings = ledger.causes();
    for _ in 0..24 {
        let first = 12 + draw(12);
        let mut scope = loans();
        scope.since = Some(format!("2025-05-{first}"));
        scope.until = Some(format!("2025-05-{}T12:00:00Z", first + draw(3)));
        match draw(4) {
            0 => scope.version = None,
            1 => (scope.model, scope.version) = Default::default(),
            _ => {}
        }
        if draw(2) == 0 {
            scope.category = None;
        }

        let period = scope.period().unwrap();
        let entry = |seq: &Seq| &ledger.indexed.sample.entries[usize::try_from(seq.0).unwrap()];
        let selected = planted
            .iter()
            .filter(|(seq, ..)| scope.selects(entry(seq), &period));
        let cases: BTreeSet<_> = selected.map(|(_, id, _)| id).collect();
        let of_period = planted.iter().filter(|(seq, _, stated)| {
            period.contains(stated) || period.contains(&entry(seq).time)
        });
        let events = of_period
            .clone()
            .filter(|(seq, ..)| Event::of(entry(seq)).is_some());
        let here = events.clone().filter(|(_, id, _)| cases.contains(id));
        let dated = events.filter(|(.., stated)| period.contains(stated));

        let bundle = ledger.report(&scope, &[]);
        assert_eq!(
            bundle.outline().unwrap().lacking,
            BTreeSet::new(),
            "{scope}"
        );
        let totals = totals(&bundle);
        let sum = totals.here + totals.other_scopes + totals.unplaced;
        assert_eq!(sum, of_period.count(), "{scope}");
        assert_eq!(totals.here, here.count(), "{scope}");
        assert_eq!(totals.proved, Some(dated.count()), "{scope}");
        assert!(totals.unaccounted == 0 && !totals.is_overstated, "{scope}");
        for group in bundle.unverified.events.unwrap().strays {
            assert!(findings.contains_key(&group.finding), "{scope}: {group:?}");
        }
    }
}

#[test]
fn a_period_without_one_of_its_entries_or_counts_is_refused() {
    let mut ledger = Ledger::new();
    let earlier = ledger.add("app", "decision:kept", "hold", &json!({"action": "set"}));
    let decision = ledger.decide("kept", &json!({}));
    let only = ledger.decide("single", &json!({}));
    ledger.decide("card", &json!({"category": "card"}));
    let middle_role = ledger.grant("review", "anna");
    ledger.index();
    let later = ledger.add(
        "anna",
        "decision:kept",
        "outcome",
        &json!({"action": "paid"}),
    );
    let last_role = ledger.grant("approve", "eve");
    let withdrawal = ledger.add(
        "risk",
        "model:scorer/1",
        "model",
        &json!({"event": "retired"}),
    );
    ledger.finish();

    let genuine = ledger.report(&loans(), &[]);
    assert_eq!(ledger.codes(&genuine), [""; 0]);
    for seq in [
        earlier,
        decision,
        only,
        later,
        withdrawal,
        middle_role,
        last_role,
    ] {
        let codes = ledger.codes(&ledger.report(&loans(), &[seq]));
        assert!(codes.contains(&"entry-hidden"), "entry {seq}: {codes:?}");
    }

    let mut silent = genuine.clone();
    silent
        .unverified
        .events
        .as_mut()
        .unwrap()
        .other_scopes
        .listed = 0;
    assert_eq!(totals(&silent).unplaced, 1);
    let mut padded = genuine.clone();
    padded
        .unverified
        .events
        .as_mut()
        .unwrap()
        .other_scopes
        .listed = 2;
    assert_eq!(ledger.codes(&padded), ["counts-wrong", "not-complete"]);

    // The proof is of this scope, and of no other.
    let mut other = genuine.clone();
    other.scope.category = Some("card".to_owned());
    assert!(ledger.codes(&other).contains(&"index-not-enclosed"));
    let mut data = serde_json::to_value(&genuine).unwrap();
    data["completeness"]["index"]["runs"][0]["excerpt"]["parts"][0][0] = 1_000.into();
    let moved = serde_json::from_value(data).unwrap();
    assert_eq!(ledger.codes(&moved), ["index-not-committed"]);
    let mut older = genuine;
    older.layout = 2;
    assert_eq!(ledger.codes(&older), ["not-readable"]);
}

#[test]
fn the_proof_of_a_period_does_not_grow_with_other_periods() {
    let mut ledger = Ledger::new();
    for number in 0..3 {
        ledger.decide(
            &format!("mine-{number}"),
            &json!({"occurred": "2025-03-02"}),
        );
    }

    let mut scope = loans();
    scope.since = Some("2025-03-01".to_owned());
    scope.until = Some("2025-03-04".to_owned());
    let mut sizes = Vec::new();
    for batch in [0..200, 200..2_000] {
        for number in batch {
            ledger.decide(&format!("old-{number}"), &json!({"occurred": "2024-01-05"}));
        }
        ledger.finish();
        let bundle = ledger.report(&scope, &[]);
        assert_eq!(ledger.codes(&bundle), [""; 0]);
        sizes.push(serde_json::to_string(&bundle.completeness).unwrap().len());
    }
    assert!(sizes[1] < 2 * sizes[0], "{sizes:?}");
}

#[test]
fn a_stored_zone_changes_its_offset_to_the_second() {
    let time = |text| Micros::parse_typed(text).unwrap();
    let zone = Zone::from_variable("PST8PDT,M3.2.0,M11.1.0").or(Zone::named("America/Los_Angeles"));
    let stored = LocalZone::new("Pacific", &zone.unwrap(), time("2026-12-31"));
    for (instant, wall) in [
        ("2026-03-08T09:59:59Z", "2026-03-08T01:59:59Z"),
        ("2026-03-08T10:00:00Z", "2026-03-08T03:00:00Z"),
        ("2026-04-29T01:30:00Z", "2026-04-28T18:30:00Z"),
    ] {
        assert_eq!(stored.wall_time(time(instant)), time(wall));
    }
}

#[test]
fn a_violation_that_expires_is_counted_and_never_becomes_a_yes() {
    let mut ledger = Ledger::new();
    ledger.decide("good", &json!({}));
    let bad = ledger.decide("bad", &json!({"prediction": "denied"}));
    ledger.finish();
    let scope = |since: &str, model: &str| Scope {
        since: Some(since.to_owned()),
        model: Some(model.to_owned()),
        ..Scope::default()
    };
    let may = scope("2025-05-01", "scorer");
    let before = ledger.report(&may, &[]);
    assert_eq!(ledger.verify(&before).rating, Some(Rating::No));

    let sample = &mut ledger.indexed.sample;
    let removal = indexed::expire(sample, &[bad], "scorer", "no");
    let declaration = Seq(removal.0 - 1);
    // The console no longer has the entry.
    sample.entries[usize::try_from(bad.0).unwrap()].tenant = String::new();
    ledger.finish();

    let report = |scope: &Scope, shown: &[Seq]| ledger.report_after_expiry(scope, bad, shown);
    for (scope, rating) in [
        (may.clone(), Rating::No),
        (scope("2025-05-14", "scorer"), Rating::NotEvidenced),
    ] {
        let verified = ledger.verify(&report(&scope, &[declaration, removal]));
        assert_eq!(verified.report.outcome, Outcome::Proved, "{scope}");
        assert_eq!(verified.rating, Some(rating), "{scope}");
        let expired = verified.expired.unwrap();
        assert_eq!(expired.violations, 1, "{scope}");
        assert_eq!(expired.possible_violations, 0, "{scope}");
    }

    let page = report(&may, &[declaration, removal]).render().unwrap();
    assert!(page.contains("class=\"headline no\""));
    assert!(page.contains("that have expired: 1; violations among them: 1"));

    assert_eq!(ledger.codes(&report(&may, &[removal])), ["entry-hidden"]);
    let silent = ledger.report(&may, &[bad]);
    assert_eq!(ledger.codes(&silent), ["expiries-hidden"]);
}

#[test]
fn a_period_needs_no_declaration_from_before_its_first_month() {
    let mut ledger = Ledger::new();
    let old = ledger.decide("old", &json!({}));
    ledger.finish();

    let sample = &mut ledger.indexed.sample;
    let removal = indexed::expire(sample, &[old], "scorer", "no");
    sample.entries[usize::try_from(old.0).unwrap()].tenant = String::new();
    sample.move_clock(30 * 86_400);
    ledger.decide("in-june", &json!({}));
    ledger.finish();

    let codes = |since: &str| {
        let scope = Scope {
            since: Some(since.to_owned()),
            ..loans()
        };
        ledger.codes(&ledger.report_after_expiry(&scope, old, &[removal]))
    };
    assert_eq!(codes("2025-06-01"), [""; 0]);
    assert_eq!(codes("2025-05-31"), ["entry-hidden"]);
}

#[test]
fn an_expired_case_rules_out_a_yes_only_if_it_may_belong_to_the_model() {
    let scope = Scope {
        since: Some("2025-05-01".to_owned()),
        model: Some("scorer".to_owned()),
        ..Scope::default()
    };
    for (has_safeguards, model, verdict, rating) in [
        (true, "other", "no", None),
        (false, "other", "no", Some(Rating::NotEvidenced)),
        (true, "Scorer", "no", Some(Rating::NotEvidenced)),
        (true, "", "yes", None),
        (true, "", "not_evidenced", Some(Rating::NotEvidenced)),
    ] {
        let mut ledger = Ledger::new();
        if has_safeguards {
            let setting = json!({"section": "safeguards", "revision": 1, "value": {}});
            ledger.add(
                "admin",
                "decision:candor.settings",
                "candor.setting",
                &setting,
            );
        }
        let case = ledger.decide("two-models", &json!({}));
        let sample = &mut ledger.indexed.sample;
        indexed::expire(sample, &[case], model, verdict);

        let expired = crate::Expired::of(&scope, &sample.entries).unwrap();
        assert_eq!(expired.rating(), rating, "{verdict}");
    }
}

#[test]
fn the_question_is_the_strongest_that_the_policy_and_the_date_allow() {
    let mut ledger = Ledger::new();
    ledger.decide("good", &json!({}));
    ledger.finish();

    let own = ledger.indexed.sample.policy();
    let ask = |bundle: &Bundle, policy, change: &dyn Fn(&mut Expected)| {
        let mut expected = super::without_receipt();
        expected.index.allow_unchecked = true;
        change(&mut expected);
        let page = bundle.render().unwrap();
        let verified = verify(&page, bundle, policy, &expected, &AuditOptions::default()).unwrap();
        assert_ne!(verified.report.tests.complete.verdict, Verdict::Proved);
        match verified.report.findings.first() {
            Some(finding) => finding.code.to_owned(),
            None => of_report(&verified, &StatedQuestion::default()).question,
        }
    };
    let no_flag = |_: &mut Expected| {};
    let complete = |expected: &mut Expected| expected.require_complete = true;

    let mut bundle = ledger.report(&loans(), &[]);
    let with_checker = ledger.indexed.policy();
    assert!(ask(&bundle, &own, &no_flag).starts_with("Is this a genuine report"));
    assert_eq!(ask(&bundle, &own, &complete), "index-not-recomputed");
    assert_eq!(
        ask(&bundle, &with_checker, &no_flag),
        "index-not-recomputed"
    );
    bundle.layout = 3;
    assert_eq!(ask(&bundle, &own, &no_flag), "index-not-recomputed");

    let quarter = Scope {
        until: Some("2025-06-30".to_owned()),
        ..loans()
    };
    let early = ledger.report(&quarter, &[]);
    let whole_period =
        |expected: &mut Expected| expected.add_subject(&quarter.to_subject()).unwrap();
    assert!(ask(&early, &own, &no_flag).contains("report, up to 2025-05-14"));
    assert_eq!(ask(&early, &own, &whole_period), "range-not-covered");
    assert_eq!(ask(&early, &own, &complete), "range-not-covered");
}

#[test]
fn a_report_names_the_ignored_override_and_cannot_drop_the_meaning_from_another_version() {
    let mut ledger = Ledger::new();
    let overridden = json!({"action": "override", "prediction": "approved"});
    let hexadecimal = "0123456789abcdef0123456789abcdef";
    for (id, action) in [("obeyed", "x"), ("ignored", "y"), (hexadecimal, "z")] {
        let subject = format!("decision:{id}");
        ledger.decide(id, &json!({"prediction": "declined"}));
        ledger.add("anna", &subject, "review", &overridden);
        ledger.add("app", &subject, "outcome", &json!({"action": action}));
    }

    let mut vocabulary = candor_records::judge::mandate::Vocabulary::default();
    vocabulary.add("x", Some("approved"));
    vocabulary.add("y", Some("declined"));
    let fields = vocabulary.to_fields().into_json().into();
    let statement = ledger.add("risk", "model:scorer/2", "model", &fields);
    ledger.finish();

    let genuine = ledger.report(&loans(), &[]);
    assert_eq!(ledger.codes(&genuine), [""; 0]);
    let codes = ledger.codes(&ledger.report(&loans(), &[statement]));
    assert!(codes.contains(&"entry-hidden"), "{codes:?}");

    let page = genuine.render().unwrap();
    let (first_page, _) = page.split_once("Details, laws and method").unwrap();
    let (_, unconfirmed) = first_page
        .split_once("that this was carried out: ")
        .unwrap();
    let (unconfirmed, _) = unconfirmed.split_once("</li>").unwrap();
    assert!(unconfirmed.ends_with("), ignored."), "{unconfirmed}");
    assert!(!unconfirmed.contains("obeyed") && !first_page.contains(hexadecimal));
}
