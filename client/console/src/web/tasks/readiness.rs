//! A checklist for an audit, made from the live state.

use std::sync::Arc;
use std::time::{Duration, Instant};

use askama::Template;
use axum::extract::State;
use candor_ledger::entry::{Model, Subject};
use candor_ledger::time::Micros;
use candor_records::judge::mandate::{Question, Rating};
use candor_records::record::names;
use candor_records::record::schema::RecordKind;
use candor_runtime::now;
use tokio::task::block_in_place;

use super::cached::Dated;
use super::{
    count, escape_text, format_thousands, pluralize, retention, time, with_age, witnesses,
};
use crate::governance::{GOVERNED, Judge, Tally};
use crate::replica::expired_cases::{ExpiredCases, ExpiredSums};
use crate::reports::verdict::Verdict;
use crate::retention::{DAY_MICROS, Rules, schedule};
use crate::sql::{Tables, number};
use crate::web::access::session::User;
use crate::web::monitoring::overview;
use crate::web::page::error::{PageResult, render};
use crate::web::page::frame::Frame;
use crate::web::page::recent::newest_of_each_model;
use crate::web::page::status::{Check, ChecklistItem, Status};
use crate::web::page::unit::format_time;
use crate::web::{Console, Shared};

/// The days after which a review is overdue, if no mandate sets a deadline.
const REVIEW_DAYS_MAX: u64 = 30;

const BACKUP_DAYS_MAX: u64 = 2;

/// The page must also appear while the cluster is unreachable.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of models that an item names.
const NAMED_MAX: usize = 10;

/// Selects the model versions that made decisions, each with its latest approval.
const MANDATES_SQL: &str = "
    SELECT DISTINCT model, model_version FROM decisions WHERE WITHIN AND NOT is_left_out(environment)
    ORDER BY 1, 2";

/// Counts the required reviews. One without a deadline is overdue if it has waited since `$limit`.
const REVIEWS_SQL: &str = "
    SELECT COUNT(CASE WHEN is_waiting THEN 1 END) AS waiting,
      COUNT(CASE WHEN is_waiting AND due IS NULL AND occurred < CAST($limit AS TIMESTAMPTZ) THEN 1 END) AS old,
      COUNT(CASE WHEN is_overdue THEN 1 END) AS missed, COUNT(CASE WHEN is_self_reviewed THEN 1 END) AS own
    FROM required_reviews";

#[derive(Template)]
#[template(path = "tasks/readiness.html")]
struct ReadinessPage {
    counts: [(Status, usize); 4],
    groups: ChecklistGroups,
    earlier: Option<String>,
    as_of: String,
}

/// The items, under their headings.
type ChecklistGroups = [(&'static str, Vec<ChecklistItem>); 3];

pub(super) async fn page(State(console): Shared, _: User) -> PageResult {
    let (groups, earlier) = Box::pin(build_checklist(&console)).await;
    let items = || groups.iter().flat_map(|(_, items)| items);
    let count = |status| items().filter(|item| item.status == status).count();
    let snapshot = console.replica.snapshot();
    render(&ReadinessPage {
        counts: Status::ALL.map(|status| (status, count(status))),
        groups,
        earlier: earlier.map(format_time),
        as_of: snapshot
            .map(|snapshot| snapshot.as_of())
            .unwrap_or_default(),
    })
}

/// Returns the checklist, and the time of its oldest result if some are not current.
async fn build_checklist(console: &Arc<Console>) -> (ChecklistGroups, Option<Micros>) {
    let rules = Rules::in_force(&console.replica, &console.folder).await;
    let forecast = async {
        let rules = rules
            .as_ref()
            .map_err(|error| anyhow::anyhow!("{error:#}"))?;
        retention::forecast(console, rules).await
    };
    let records = record_items(Arc::clone(console));
    let records = console.tasks.records.get(String::new(), records);
    let (outside, records, forecast) = tokio::join!(witnesses::check(console), records, forecast);

    let earlier = [
        outside.as_ref().ok().and_then(Dated::earlier),
        records.as_ref().ok().and_then(Dated::earlier),
        forecast.as_ref().ok().and_then(Dated::earlier),
    ];

    let mut integrity = vec![
        replica_item(console).link("/integrity", "Integrity"),
        pinned_policy_item(console),
    ];
    match outside {
        Ok(outside) => integrity.extend(outside.value.0.iter().map(|section| {
            section
                .summary
                .clone()
                .link("/integrity#witnesses", "Details")
        })),
        Err(error) => integrity.push(ChecklistItem::from_result(
            "Witnesses and anchors",
            Err(error),
        )),
    }

    let records = match records {
        Ok(records) => records.value.to_vec(),
        Err(error) => vec![ChecklistItem::from_result(
            "The records can be judged",
            Err(error),
        )],
    };

    let has_rules = rules.is_ok_and(|rules| !rules.rule.is_empty());
    let rules = match forecast {
        Ok(forecast) => {
            Box::pin(check_minimums(
                console,
                check_retention_rules(has_rules, &forecast.value),
            ))
            .await
        }
        Err(error) => Err(error),
    };
    let privacy = vec![
        ChecklistItem::from_result("A tenant key protects pseudonyms", check_tenant_key(console).await)
            .next_step("Ask an operator to give every application the tenant key, and to make the tenant strict."),
        ChecklistItem::from_result("Retention rules are set and followed", rules).link("/retention", "Retention"),
        ChecklistItem::from_result("Retention runs on a schedule", check_retention_schedule(console))
            .link("/retention#schedule", "Schedule"),
    ];

    let groups = [
        ("Integrity", integrity),
        ("Records and governance", records),
        ("Privacy and retention", privacy),
    ];
    (groups, earlier.into_iter().flatten().min())
}

/// Returns the items that need queries over all records.
pub(in crate::web) async fn record_items(
    console: Arc<Console>,
) -> anyhow::Result<Vec<ChecklistItem>> {
    let (view, judge, tally) = console
        .query_verdicts(|verdicts| verdicts.tally(None))
        .await?;

    let tables = &view.tables;
    let rests_on_retraction = console.rests_on_retraction(&view.snapshot, &judge, &tally)?;
    let expired = ExpiredCases::of(&view.snapshot).sums();
    let qualify = |check: Check| note_expired_cases(check, expired);
    let complete = overview::completeness(&view);
    Ok(vec![
        ChecklistItem::from_result(
            "Completeness of the records",
            complete.map(|verdict| verdict_check(&verdict)),
        )
        .next_step(
            "Record through the gateway or an SDK's buffered mode, which number their records.",
        )
        .link("/queries/completeness", "Gaps by source"),
        ChecklistItem::from_result("Approvers are named", Ok(check_approvers(&judge)))
            .next_step("An administrator ticks “Approve models” for each, on the page People."),
        ChecklistItem::from_result(
            "Deciding models have mandates",
            check_mandates(tables, &judge).await.map(qualify),
        )
        .next_step("Draft and approve one on the model's page.")
        .link("/models", "Models"),
        ChecklistItem::new(
            "Cases are within what was approved",
            qualify(check_verdicts(&tally, tables, rests_on_retraction)),
        )
        .link("/findings", "Findings"),
        ChecklistItem::from_result(
            "Timeliness of reviews",
            check_reviews(tables, &tally).await.map(qualify),
        )
        .link("/dashboards/reviews", "Reviews"),
        ChecklistItem::from_result(
            "An old case can be retrieved",
            check_retrieval(&console, tables).await,
        )
        .link("/integrity#drill", "Retrieval drill"),
        ChecklistItem::from_result(
            "A backup was started recently",
            check_backup(&console).await,
        )
        .next_step("Ask an operator for the result of the latest verification of the backup."),
    ])
}

pub(super) fn replica_item(console: &Console) -> ChecklistItem {
    let check = verdict_check(&overview::unaltered(console));
    ChecklistItem::new("The console's copy matches the ledger", check)
}

fn verdict_check(verdict: &Verdict) -> Check {
    let status = match verdict.passed {
        Some(true) => Status::Ok,
        Some(false) => Status::Failed,
        None => Status::Unknown,
    };
    let mut parts = vec![verdict.answer.as_str()];
    parts.extend(verdict.reasons.iter().map(|reason| reason.text.as_str()));
    (status, parts.join(" "))
}

/// Keeps a check of the remaining cases from passing if an expired one might have failed it.
fn note_expired_cases((status, text): Check, expired: ExpiredSums) -> Check {
    let Some(note) = expired.note() else {
        return (status, text);
    };

    let is_in_doubt = status == Status::Ok && expired.ungoverned > 0;
    let status = if is_in_doubt { Status::Unknown } else { status };
    (status, format!("{text} {note}"))
}

/// Fails on any violation, and passes only if every case is governed and none was pruned.
fn check_verdicts(tally: &Tally, tables: &Tables, rests_on_retraction: bool) -> Check {
    let [yes, stated, unevidenced, no] = Rating::ALL.map(|answer| tally.count(GOVERNED, answer));
    let status = if no > 0 {
        Status::Failed
    } else if yes > 0 && stated + unevidenced == 0 && !tables.is_pruned() && !rests_on_retraction {
        Status::Ok
    } else {
        Status::Unknown
    };

    let caveat = if tables.is_pruned() {
        " Pruned cases were not judged."
    } else if rests_on_retraction {
        " Further cases would not have passed, but their import was retracted."
    } else {
        ""
    };
    let total = pluralize(yes + stated + unevidenced + no, "case");
    let yes = format_thousands(yes);
    let stated = format_thousands(stated);
    let unevidenced = format_thousands(unevidenced);
    let no = format_thousands(no);
    let text = format!(
        "Of {total} with a decision or model call, {no} had a violation, {unevidenced} lacked \
         evidence, {stated} passed only as stated afterwards, and {yes} passed.{caveat}"
    );
    (status, text)
}

fn pinned_policy_item(console: &Console) -> ChecklistItem {
    let client = &console.replica.client;
    let check = match client.policy().genesis(client.origin()) {
        Some(leaf) => {
            let origin = client.origin();
            let leaf = hex::encode(leaf.0);
            let text =
                format!("The console's policy pins the first entry of {origin} ({leaf:.16}).");
            (Status::Ok, text)
        }
        None => (
            Status::Attention,
            "The console's policy does not pin the first entry, so another ledger with the same \
             keys would pass."
                .to_owned(),
        ),
    };
    ChecklistItem::new("The trust policy pins this ledger", check)
        .next_step("Ask an operator to give the console the current trust policy.")
}

/// Checks that the console has every registered key, and that no person is named without one.
async fn check_tenant_key(console: &Console) -> anyhow::Result<Check> {
    let client = &console.replica.client;
    let Some(ring) = client.key_ring() else {
        let text = "The console has no tenant key. Without one, anyone who can read the ledger can \
            test likely names against pseudonyms.";
        return Ok((Status::Attention, text.to_owned()));
    };

    let register = tokio::time::timeout(REGISTER_TIMEOUT, client.register())
        .await??
        .unwrap_or_default();
    if let Some(key) = register.keys().iter().find(|key| !ring.holds(key)) {
        let text = format!(
            "The console lacks the key {}, so it cannot search for persons.",
            key.id
        );
        return Ok((Status::Failed, text));
    }

    let mut unkeyed = 0;
    for part in console.replica.snapshot()?.parts() {
        unkeyed += part.derive("unkeyed", &(), || {
            let rows = part.read_with_retracted(&["person"])?;
            Ok(rows
                .texts("person")
                .values()
                .filter(|person| !person.starts_with("hmac-"))
                .count())
        })?;
    }
    if unkeyed > 0 {
        let text = format!("Records that name a person without the tenant key: {unkeyed}.");
        return Ok((Status::Attention, text));
    }

    let (status, text) = if register.is_strict() && !register.keys().is_empty() {
        (
            Status::Ok,
            "The nodes refuse a person without a registered key.",
        )
    } else {
        (
            Status::Unknown,
            "The console has a tenant key, but the nodes do not make writers use it.",
        )
    };
    Ok((status, text.to_owned()))
}

/// Checks that rules cover all contents, and that no erasure is overdue.
fn check_retention_rules(
    has_rules: bool,
    forecast: &crate::retention::forecast::Forecast,
) -> Check {
    let total = forecast.total;
    let counts = format!(
        "Due now: {}, of which {} for more than a week. Kept under a hold: {}.",
        pluralize(total.due, "record"),
        total.overdue,
        total.held
    );

    match forecast.warnings.first() {
        _ if !has_rules => (
            Status::Attention,
            "There are no rules, so contents are kept for ever.".to_owned(),
        ),
        _ if total.overdue > 0 => (Status::Failed, counts),
        Some(warning) => (Status::Attention, format!("Warning: {warning}. {counts}")),
        None if forecast.unmatched > 0 => {
            let unmatched = pluralize(forecast.unmatched, "record");
            let text = format!("{counts} Kept for ever because no rule matches: {unmatched}.");
            (Status::Unknown, text)
        }
        None => (Status::Ok, counts),
    }
}

/// Adds to the check of the rules that nothing was erased too early.
async fn check_minimums(console: &Console, (status, text): Check) -> anyhow::Result<Check> {
    let replica = &console.replica;
    let open = console
        .monitor
        .check_minimums(replica, &console.engine)
        .await?;
    if !open.is_empty() {
        return Ok((
            Status::Failed,
            format!("{} See the findings. {text}", open.join(" ")),
        ));
    }
    Ok((status, text))
}

/// Checks that the schedule is on, and that its last run succeeded.
fn check_retention_schedule(console: &Console) -> anyhow::Result<Check> {
    let state = schedule::ScheduleState::read(&console.folder)?;
    let Some(schedule) = &state.schedule else {
        let text = "The console's schedule is off. It cannot see jobs that run elsewhere.";
        return Ok((Status::Attention, text.to_owned()));
    };

    let enabled_by = &schedule.enabled_by;
    let next = format_time(schedule.next);
    let summary = format!("Switched on by {enabled_by}; the next run is at {next}.");

    let rows = console.tasks.runs.rows(&state);
    Ok(match rows.iter().find(|row| row.is_scheduled) {
        Some(last) => {
            let started = &last.started;
            let result = &last.result;
            (
                last.status,
                format!("{summary} The last one started at {started}. {result}"),
            )
        }
        None => (Status::Unknown, format!("{summary} It has not run yet.")),
    })
}

fn check_approvers(judge: &Judge) -> Check {
    let approvers = judge.current_approvers();
    if approvers.is_empty() {
        let text = "None is listed, so no approval counts as authorised. Name one under People.";
        return (Status::Attention, text.to_owned());
    }
    let names = Frame::current().persons(&approvers);
    (Status::Ok, format!("Approvals are accepted from {names}."))
}

/// Checks that an approver gave each deciding model version its latest mandate.
async fn check_mandates(tables: &Tables, judge: &Judge) -> anyhow::Result<Check> {
    let mut versions = 0_usize;
    let mut without_mandate = Vec::new();
    let add = |[model, version]: [Option<&str>; 2]| {
        versions += 1;
        let has_mandate = model.zip(version).is_some_and(|(name, version)| {
            let model = Model {
                name: name.to_owned(),
                version: version.to_owned(),
            };
            judge
                .models
                .approvals
                .has_mandate_for(&model, &judge.approvers)
        });
        if !has_mandate {
            let name = [model.or(Some("(no model named)")), version]
                .map(|name| escape_text(name.map(names::display).as_deref()))
                .join(" ");
            without_mandate.push(name.trim_end().to_owned());
        }
        Ok(())
    };
    tables
        .each_row(
            &MANDATES_SQL.replace("WITHIN", &newest_of_each_model(&tables.snapshot)?),
            Vec::new(),
            add,
        )
        .await?;

    let total = pluralize(versions, "model version");
    Ok(match without_mandate.len() {
        _ if versions == 0 => (Status::Unknown, "No decision is recorded.".to_owned()),
        0 => (
            Status::Ok,
            format!("{total} made decisions, and an approver gave each its latest mandate."),
        ),
        missing => {
            let more = if missing > NAMED_MAX { " and more" } else { "" };
            without_mandate.truncate(NAMED_MAX);
            let names = without_mandate.join(", ");
            let text = format!(
                "{total} made decisions, {missing} without an approver's mandate: {names}{more}."
            );
            (Status::Attention, text)
        }
    })
}

/// Checks that no review is overdue. `tally` covers all cases.
async fn check_reviews(tables: &Tables, tally: &Tally) -> anyhow::Result<Check> {
    let limit = Micros(now().0.saturating_sub(REVIEW_DAYS_MAX * DAY_MICROS));
    let params = vec![("limit".to_owned(), limit.to_string())];
    let counts = tables.query(REVIEWS_SQL, params, None).await?;
    let column = |name| anyhow::Ok(number(&counts, name)?.unwrap_or(0).unsigned_abs());
    let waiting = column("waiting")?;
    let old = column("old")?;
    let missed = column("missed")?;

    let caveats = review_caveats(tables, tally, column("own")?)?;
    let status = match (old > 0 || missed > 0, caveats.is_empty()) {
        (true, _) => Status::Failed,
        (false, false) => Status::Unknown,
        (false, true) => Status::Ok,
    };
    let text = format!(
        "Waiting for review: {}, of which {old} for more than {REVIEW_DAYS_MAX} days without a \
         deadline. Past the deadline of a mandate: {missed}. {}",
        pluralize(waiting, "decision"),
        caveats.join(" ")
    );
    Ok((status, text.trim_end().to_owned()))
}

/// Returns the reasons why a review could be overdue although none was found to be.
fn review_caveats(
    tables: &Tables,
    tally: &Tally,
    self_reviewed: u64,
) -> anyhow::Result<Vec<String>> {
    let cases = |answer| tally.count(Some(Question::WithinBounds), answer);

    let mut caveats = Vec::new();
    if first_use(tables)?.is_none() {
        caveats.push("No decision or model call is recorded.".to_owned());
    }
    if self_reviewed > 0 {
        caveats.push(format!(
            "For {}, only the decider vouches for the review.",
            pluralize(self_reviewed, "decision")
        ));
    }

    let stated = cases(Rating::AsStated);
    if stated > 0 {
        caveats.push(format!(
            "Within bounds only as stated afterwards: {stated}."
        ));
    }

    let unevidenced = cases(Rating::NotEvidenced);
    if unevidenced > 0 {
        caveats.push(format!(
            "Not known to be within bounds, so a review may be needed: {unevidenced}."
        ));
    }

    if tables.is_pruned() {
        caveats.push("Pruned entries were not searched.".to_owned());
    }
    Ok(caveats)
}

/// Returns the case of the decision or call that was recorded first, and the time of that.
fn first_use(tables: &Tables) -> anyhow::Result<Option<(String, Micros)>> {
    const KINDS: [&str; 2] = [RecordKind::Decision.name(), RecordKind::Inference.name()];
    let parts = tables.snapshot.parts();
    for part in parts.filter(|part| part.outline.may_have_kind(&KINDS)) {
        let rows = block_in_place(|| part.read(&["decision", "kind", "time"]))?;
        let ids = rows.texts("decision");
        let kinds = rows.texts("kind");
        let times = rows.times("time");
        let mut uses =
            (0..rows.len()).filter(|row| kinds.get(*row).is_some_and(|kind| KINDS.contains(&kind)));
        if let Some((id, time)) = uses.find_map(|row| ids.get(row).zip(times(row))) {
            return Ok(Some((id.to_owned(), time)));
        }
    }
    Ok(None)
}

/// Retrieves and verifies the case of the decision or call that was recorded first.
async fn check_retrieval(console: &Console, tables: &Tables) -> anyhow::Result<Check> {
    let Some((id, recorded)) = first_use(tables)? else {
        return Ok((
            Status::Unknown,
            "No decision or model call is recorded.".to_owned(),
        ));
    };

    let subject = Subject::Decision(id.clone());
    let started = Instant::now();
    let id = escape_text(Some(&id));
    let recorded = with_age(recorded);

    Ok(match console.replica.client.story(&subject, false).await {
        Ok(_) => {
            let millis = started.elapsed().as_millis();
            let text = format!(
                "The oldest case, {id}, recorded {recorded}, was retrieved from the cluster and verified \
                 in {millis} ms."
            );
            (Status::Ok, text)
        }
        Err(error) => (
            Status::Failed,
            format!("The oldest case, {id}, failed: {error}."),
        ),
    })
}

/// Asks the nodes what the backup has reported to them.
async fn check_backup(console: &Console) -> anyhow::Result<Check> {
    let Some(last) = candor_client::internal::last_backup(&console.replica.client).await? else {
        return check_backup_in_trail(console).await;
    };
    let text = format!("The backup last reported a success {}.", with_age(last));
    Ok((backup_status(last), text))
}

fn backup_status(last: Micros) -> Status {
    if last.0 + BACKUP_DAYS_MAX * DAY_MICROS > now().0 {
        Status::Ok
    } else {
        Status::Attention
    }
}

/// Looks for a backup in the access trail, which only a token with `audit-all` replicates.
async fn check_backup_in_trail(console: &Console) -> anyhow::Result<Check> {
    let snapshot = console.replica.snapshot()?;
    let trail = console
        .engine
        .tables(&snapshot, Some("_cluster"), None)
        .await?;

    let sql = "SELECT COUNT(*) AS events, MAX(CASE WHEN event = 'backup' THEN time END) AS last FROM entries";
    let mut events = 0;
    let mut last = None;
    let set = |[total, newest]: [Option<&str>; 2]| {
        events = count(total)?;
        if newest.is_some() {
            last = Some(time(newest)?);
        }
        Ok(())
    };
    trail.each_row(sql, Vec::new(), set).await?;

    Ok(match last {
        None if events == 0 => (
            Status::Unknown,
            "The console cannot see the cluster's access trail, which records backups.".to_owned(),
        ),
        None => (
            Status::Attention,
            "The access trail has no backup.".to_owned(),
        ),
        Some(last) => {
            let text = format!(
                "A backup job read the ledger {}. The trail does not show whether it finished.",
                with_age(last)
            );
            (backup_status(last), text)
        }
    })
}
