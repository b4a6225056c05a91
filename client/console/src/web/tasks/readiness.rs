//! A checklist for an audit, made from the live state.

use std::sync::Arc;
use std::time::Instant;

use askama::Template;
use axum::extract::State;
use candor_ledger::entry::Subject;
use candor_ledger::time::Micros;
use candor_records::mandate::{Answer, Finding, Question};

use super::cached::Dated;
use super::erase::has_tenant_key;
use super::status::{Item, Status};
use super::{count, counted, grouped, retention, shown, time, with_age, witnesses};
use crate::governance::{Judge, Summaries, Tally, approvers};
use crate::replica::{format_time, now};
use crate::reports::verdict::Verdict;
use crate::retention::{DAY_MICROS, Rules, schedule};
use crate::sql::{Tables, saved};
use crate::web::error::{PageResult, render};
use crate::web::session::User;
use crate::web::{Console, Shared, overview};

/// The days after which a review is overdue, if no mandate sets a deadline.
const REVIEW_DAYS_MAX: u64 = 30;

const BACKUP_DAYS_MAX: u64 = 2;

/// The number of cases beyond their mandate's bounds that are searched for missing reviews.
const CASES_MAX: usize = 100;

/// The number of models that an item names.
const NAMED_MAX: usize = 10;

/// Selects the models in use whose latest approval has no mandate, or that have no approval.
const MANDATES_SQL: &str = "
    SELECT u.model, u.model_version, a.has_mandate
    FROM (SELECT DISTINCT model, model_version FROM decisions) AS u
    LEFT JOIN (
      SELECT model, model_version, last_value(line LIKE '%\"mandate\":%' ORDER BY seq) AS has_mandate
      FROM lifecycle WHERE event = 'deployment_approved' GROUP BY model, model_version
    ) AS a ON a.model = u.model AND a.model_version = u.model_version
    ORDER BY 1, 2";

#[derive(Template)]
#[template(path = "tasks/readiness.html")]
struct Page {
    counts: [(Status, usize); 4],
    groups: Groups,
    earlier: Option<String>,
    as_of: String,
}

/// The items, under their headings.
type Groups = [(&'static str, Vec<Item>); 3];

type Check = (Status, String);

pub(super) async fn page(State(console): Shared, _: User) -> PageResult {
    let (groups, earlier) = Box::pin(groups(&console)).await;
    let items = || groups.iter().flat_map(|(_, items)| items);
    let count = |status| items().filter(|item| item.status == status).count();
    let snapshot = console.replica.snapshot();
    render(&Page {
        counts: Status::ALL.map(|status| (status, count(status))),
        groups,
        earlier: earlier.map(format_time),
        as_of: snapshot.map(|it| it.as_of()).unwrap_or_default(),
    })
}

/// Returns the checklist, and the time of its oldest result if some are not current.
pub(super) async fn groups(console: &Arc<Console>) -> (Groups, Option<Micros>) {
    let rules = Rules::read(&console.folder);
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
    let replica = Item::new(
        "The replica matches the ledger",
        of_verdict(&overview::unaltered(console)),
    );
    let mut integrity = vec![
        replica.link("/checks", "Verification"),
        pinned_policy(console),
    ];
    match outside {
        Ok(outside) => integrity.extend(
            outside
                .value
                .0
                .iter()
                .map(|section| section.summary.clone().link("/witnesses", "Witnesses")),
        ),
        Err(error) => integrity.push(Item::of("Witnesses and anchors", Err(error))),
    }
    let records = match records {
        Ok(records) => records.value.to_vec(),
        Err(error) => vec![Item::of("The records can be judged", Err(error))],
    };
    let has_rules = rules.is_ok_and(|rules| !rules.rule.is_empty());
    let rules = forecast.map(|it| retention_rules(has_rules, &it.value));
    let privacy = vec![
        tenant_key(console),
        Item::of("Retention rules are set and followed", rules).link("/retention", "Retention"),
        Item::of("Retention runs on a schedule", retention_schedule(console))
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
async fn record_items(console: Arc<Console>) -> anyhow::Result<Vec<Item>> {
    let select = |all: &Summaries| {
        let beyond = all.newest(Some(Question::WithinBounds), Answer::No, CASES_MAX);
        (all.tally.clone(), beyond)
    };
    let (view, judge, (tally, beyond)) = console.judged(select).await?;
    let tables = &view.tables;
    let beyond_count = tally.count(Some(Question::WithinBounds), Answer::No);
    let is_partial = beyond_count > CASES_MAX.try_into()?;
    let complete = overview::completeness(&view).await;
    Ok(vec![
        Item::of("No records are missing", complete.map(|it| of_verdict(&it)))
            .next_step("Send model calls through the gateway, which numbers them.")
            .link("/queries/completeness", "Gaps by gateway"),
        Item::of("Approvers are named", approver_list(&console)).next_step(
            "An operator lists their actors in `approvers`, in the console's directory.",
        ),
        Item::of("Deciding models have mandates", mandates(tables).await)
            .next_step("An approver runs `candor mandate approve`.")
            .link("/dashboards/models", "Models"),
        Item::new("Cases are within what was approved", findings(&tally))
            .link("/findings", "Findings"),
        Item::of(
            "No review is overdue",
            reviews(tables, &judge, &beyond, is_partial).await,
        )
        .link("/dashboards/reviews", "Reviews"),
        Item::of(
            "An old case can be retrieved",
            drill(&console, tables).await,
        )
        .link("/drill", "Retrieval drill"),
        Item::of("A backup was started recently", backup(&console).await)
            .next_step("Ask an operator for the result of the latest `candor backup verify`."),
    ])
}

fn of_verdict(verdict: &Verdict) -> Check {
    let status = match verdict.passed {
        Some(true) => Status::Ok,
        Some(false) => Status::Failed,
        None => Status::Unknown,
    };
    let mut parts = vec![verdict.answer.as_str()];
    parts.extend(verdict.reasons.iter().map(|reason| reason.text.as_str()));
    (status, parts.join(" "))
}

fn findings(tally: &Tally) -> Check {
    let [yes, unevidenced, no] = Answer::ALL.map(|answer| tally.count(None, answer));
    let status = match (no, unevidenced, yes) {
        (1.., _, _) => Status::Failed,
        (0, 0, 1..) => Status::Ok,
        _ => Status::Unknown,
    };
    let all = counted(yes + unevidenced + no, "case");
    let [yes, unevidenced, no] = [yes, unevidenced, no].map(grouped);
    let text = format!(
        "Of {all} with a decision or model call, {no} had a violation, {unevidenced} lacked \
         evidence, and {yes} passed."
    );
    (status, text)
}

fn pinned_policy(console: &Console) -> Item {
    let client = &console.replica.client;
    let check = match client.policy().genesis(client.origin()) {
        Some(leaf) => {
            let (origin, leaf) = (client.origin(), hex::encode(leaf.0));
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
    Item::new("The trust policy pins this ledger", check)
        .next_step("An operator gives the console a policy from `candor cluster policy`.")
}

fn tenant_key(console: &Console) -> Item {
    let (status, text) = if has_tenant_key(&console.replica.client) {
        (
            Status::Ok,
            "The console has a tenant key. It cannot tell whether every writer uses it.",
        )
    } else {
        (
            Status::Attention,
            "The console has no tenant key. Without one, anyone who can read the ledger can test \
             likely names against pseudonyms.",
        )
    };
    Item::new(
        "A tenant key protects pseudonyms",
        (status, text.to_owned()),
    )
    .next_step("An operator sets `tenant_key_file` in every client's configuration.")
}

fn retention_rules(has_rules: bool, forecast: &crate::retention::forecast::Forecast) -> Check {
    let total = forecast.total;
    let counts = format!(
        "Due now: {}, of which {} for more than a week. Kept under a hold: {}.",
        counted(total.due, "record"),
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
        None => (Status::Ok, counts),
    }
}

fn retention_schedule(console: &Console) -> anyhow::Result<Check> {
    let state = schedule::State::read(&console.folder)?;
    let Some(schedule) = &state.schedule else {
        let text = "The console's schedule is off. It cannot see jobs that run elsewhere.";
        return Ok((Status::Attention, text.to_owned()));
    };
    let (by, next) = (&schedule.enabled_by, format_time(schedule.next));
    let on = format!("Switched on by {by}; the next run is at {next}.");
    let rows = console.tasks.runs.rows(&state);
    Ok(match rows.iter().find(|row| row.is_scheduled) {
        Some(last) => {
            let (started, result) = (&last.started, &last.result);
            (
                last.status,
                format!("{on} The last one started at {started}. {result}"),
            )
        }
        None => (Status::Unknown, format!("{on} It has not run yet.")),
    })
}

fn approver_list(console: &Console) -> anyhow::Result<Check> {
    let approvers = approvers(&console.folder)?;
    if approvers.is_empty() {
        let text = "None is listed, so no approval counts as authorised.";
        return Ok((Status::Attention, text.to_owned()));
    }
    let names = shown(Some(&approvers.join(", ")));
    Ok((Status::Ok, format!("Approvals are accepted from {names}.")))
}

async fn mandates(tables: &Tables) -> anyhow::Result<Check> {
    let (mut versions, mut without) = (0_usize, Vec::new());
    let add = |[model, version, has_mandate]: [Option<&str>; 3]| {
        versions += 1;
        if has_mandate != Some("true") {
            let name = [model.or(Some("(no model named)")), version]
                .map(shown)
                .join(" ");
            without.push(name.trim_end().to_owned());
        }
        Ok(())
    };
    tables.each_row(MANDATES_SQL, Vec::new(), add).await?;
    let all = counted(versions, "model version");
    Ok(match without.len() {
        _ if versions == 0 => (Status::Unknown, "No decision is recorded.".to_owned()),
        0 => (
            Status::Ok,
            format!("{all} made decisions, and the latest approval of each has a mandate."),
        ),
        missing => {
            let more = if missing > NAMED_MAX { " and more" } else { "" };
            without.truncate(NAMED_MAX);
            let names = without.join(", ");
            let text = format!("{all} made decisions, {missing} without a mandate: {names}{more}.");
            (Status::Attention, text)
        }
    })
}

/// `beyond` selects the cases beyond their mandate's bounds: all of them, unless `is_partial`.
async fn reviews(
    tables: &Tables,
    judge: &Judge,
    beyond: &str,
    is_partial: bool,
) -> anyhow::Result<Check> {
    let is_missed = |finding: &Finding| {
        finding.answer == Answer::No
            && finding.reason.contains("a review is required by")
            && finding.reason.ends_with("none is recorded")
    };
    let missed = judge.findings(tables, (beyond, Vec::new()), is_missed);
    let missed = missed.await?.num_rows();
    let limit = Micros(now().0.saturating_sub(REVIEW_DAYS_MAX * DAY_MICROS));
    let sql = format!(
        "SELECT COUNT(*) AS waiting, COUNT(CASE WHEN occurred < CAST('{limit}' AS TIMESTAMPTZ) THEN 1 END) AS old
         FROM (\n{}\n) AS waiting",
        saved::find("waiting-for-review")?.sql
    );
    let (mut waiting, mut old) = (0, 0);
    let set = |[all, overdue]: [Option<&str>; 2]| {
        (waiting, old) = (count(all)?, count(overdue)?);
        Ok(())
    };
    tables.each_row(&sql, Vec::new(), set).await?;
    let mut text = format!(
        "Waiting for review: {}, of which {old} for more than {REVIEW_DAYS_MAX} days. Past the \
         deadline of a mandate: {missed}.",
        counted(waiting, "decision")
    );
    if is_partial {
        text =
            format!("{text} Only the newest {CASES_MAX} cases beyond their bounds were searched.");
    }
    let status = match (old > 0 || missed > 0, is_partial) {
        (true, _) => Status::Failed,
        (false, true) => Status::Unknown,
        (false, false) => Status::Ok,
    };
    Ok((status, text))
}

/// Retrieves and verifies the case of the oldest decision.
async fn drill(console: &Console, tables: &Tables) -> anyhow::Result<Check> {
    let sql = "SELECT decision, LEAST(occurred, time) AS occurred FROM decisions
        WHERE decision IS NOT NULL ORDER BY 2 LIMIT 1";
    let mut oldest = None;
    let set = |[id, occurred]: [Option<&str>; 2]| {
        oldest = Some((id.unwrap_or_default().to_owned(), time(occurred)?));
        Ok(())
    };
    tables.each_row(sql, Vec::new(), set).await?;
    let Some((id, occurred)) = oldest else {
        return Ok((Status::Unknown, "No decision is recorded.".to_owned()));
    };
    let (subject, started) = (Subject::Decision(id.clone()), Instant::now());
    let (id, occurred) = (shown(Some(&id)), format_time(occurred));
    Ok(match console.replica.client.story(&subject, false).await {
        Ok(_) => {
            let millis = started.elapsed().as_millis();
            let text = format!(
                "The oldest case, {id} of {occurred}, was retrieved from the cluster and verified \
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

/// Looks for a backup in the access trail, which only a token with `audit-all` replicates.
async fn backup(console: &Console) -> anyhow::Result<Check> {
    let snapshot = console.replica.snapshot()?;
    let trail = console
        .engine
        .tables(&snapshot, Some("_cluster"), None)
        .await?;
    let sql = "SELECT COUNT(*) AS events, MAX(CASE WHEN event = 'backup' THEN time END) AS last FROM entries";
    let (mut events, mut last) = (0, None);
    let set = |[all, newest]: [Option<&str>; 2]| {
        (events, last) = (count(all)?, newest.map(|it| time(Some(it))).transpose()?);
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
            let is_recent = last.0 + BACKUP_DAYS_MAX * DAY_MICROS > now().0;
            let text = format!(
                "A backup job read the ledger {}. The trail does not show whether it finished.",
                with_age(last)
            );
            (
                if is_recent {
                    Status::Ok
                } else {
                    Status::Attention
                },
                text,
            )
        }
    })
}
