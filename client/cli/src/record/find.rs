//! `candor record find`.

use std::cmp::Reverse;
use std::process::ExitCode;

use candor_client::{Client, Error, Recorded, SEARCHED_KINDS, Search};
use candor_ledger::entry::{Body, Subject};
use candor_ledger::escape::escaped;
use candor_ledger::ids::TreeSize;
use candor_ledger::time::Micros;
use candor_records::{names, parse_period_end, parse_timestamp};
use clap::Args;
use serde_json::{Map, Value, json};

use super::complete::{EvidenceArgs, FindOptions};
use crate::common::error::Usage;
use crate::common::output::{Lines, Output};
use crate::common::session::{self, Connection, LostKeys};

/// Find records, newest first.
#[derive(Args)]
#[command(after_help = "\
Examples:
  candor record find --model credit-risk --from 2026-05-01 --to 2026-05-31
  candor record find --person ann@example.com --evidence ann.json")]
pub(crate) struct Arguments {
    /// Filter by decision ID.
    #[arg(long, value_name = "ID")]
    decision: Option<String>,
    /// Filter by trace ID.
    #[arg(long, value_name = "ID")]
    trace: Option<String>,
    /// Filter by the person concerned, using the identifier that was recorded. This needs all keys
    /// that the tenant has registered.
    #[arg(long, value_name = "ID")]
    person: Option<String>,
    /// Filter by model name: the requested one, or the one that the provider's response named.
    #[arg(long, value_name = "NAME")]
    model: Option<String>,
    /// Filter by model version: the stated one, or the model that the provider's response named.
    #[arg(long, requires = "model", value_name = "VERSION")]
    model_version: Option<String>,
    /// Filter by the model that the provider's response named, such as `gpt-4o-2024-08-06`.
    #[arg(long, value_name = "NAME")]
    observed_model: Option<String>,
    /// Filter by the actor that added the record.
    #[arg(long)]
    actor: Option<String>,
    /// Filter by record kind.
    #[arg(long)]
    kind: Option<String>,
    /// Only records that occurred at or after this time, such as 2026-05-14 or 2026-05-14T10:00:00Z.
    /// Records without the field `occurred` go by the time of their entry.
    #[arg(long, value_name = "TIME", value_parser = parse_timestamp)]
    from: Option<Micros>,
    /// Only records that occurred at or before this time. A date includes that whole day, in UTC.
    #[arg(long, value_name = "TIME", value_parser = parse_period_end)]
    to: Option<Micros>,
    /// Maximum number of records to print.
    #[arg(long, default_value_t = 50, value_name = "N")]
    limit: usize,
    #[command(flatten)]
    lost: LostKeys,
    #[command(flatten)]
    proof: EvidenceArgs,
    #[command(flatten)]
    connection: Connection,
}

/// A search, and the `observed_model` that its results must have.
struct Query {
    search: Search,
    observed_model: Option<String>,
}

pub(super) fn run(args: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    if let Some(path) = &args.proof.evidence {
        if !args.lost.ids.is_empty() {
            let problem = "`--lost-key` cannot be used with `--evidence`: a proof needs all keys";
            return Err(Usage(problem.to_owned()).into());
        }

        let is_by_name = args.observed_model.is_none() && args.from.or(args.to).is_none();
        let find = FindOptions {
            search: is_by_name.then(|| args.search()),
            limit: args.limit,
            connection: &args.connection,
            format_match,
        };
        return args.proof.run(path, &find, output);
    }

    let queries = args.queries()?;
    let mut matches = Vec::new();
    let mut size = None;
    let (has_more, retracted) = session::block_on(async {
        let client = args.connection.client()?.with_lost_keys(&args.lost.ids);
        for query in &queries {
            let covered =
                LostKeys::explain(args.collect_matches(&client, query, &mut matches).await)?;
            size = size.or(covered);
        }

        matches.sort_by_key(|recorded| Reverse(recorded.seq()));
        matches.dedup_by_key(|recorded| recorded.seq());
        let has_more = matches.len() > args.limit;
        matches.truncate(args.limit);

        let entries: Vec<_> = matches.iter().map(|recorded| &recorded.entry).collect();
        Ok((has_more, client.retracted_among(&entries).await?))
    })?;

    let entries: Result<Vec<Value>, _> = matches
        .iter()
        .map(|recorded| serde_json::from_slice(&recorded.line))
        .collect();
    let size_text = size.map_or("no checkpoint yet".to_owned(), |size| {
        format!("as of the checkpoint of {size} entries")
    });
    let fields = json!({
        "entries": entries?,
        "names": matches.iter().map(names_as_typed).collect::<Vec<_>>(),
        "more": has_more,
        "retracted": retracted.iter().map(|seq| seq.0).collect::<Vec<_>>(),
        "size": size.map(|size| size.0),
    });

    output.print(fields, || {
        let mut text = Lines::default();
        for recorded in &matches {
            let mark = if retracted.contains(&recorded.seq()) {
                "  retracted"
            } else {
                ""
            };
            text.push(format_args!("{}{mark}", format_match(recorded)));
        }

        let suffix = if has_more {
            "; more match, raise --limit to see them"
        } else {
            ""
        };
        text.push(format_args!("{} found, {size_text}{suffix}", matches.len()));
        text.into_text()
    })
}

impl Arguments {
    fn search(&self) -> Search {
        let decision = self
            .decision
            .as_deref()
            .map(|id| match candor_records::parse_subject(id) {
                Ok(Subject::Decision(id)) => id,
                _ => id.to_owned(),
            });
        Search {
            decision,
            trace_id: self.trace.clone(),
            person: self.person.clone(),
            model: self.model.clone(),
            model_version: self.model_version.clone(),
            actor: self.actor.clone(),
            kind: self.kind.clone(),
        }
    }

    /// Returns the queries whose results together are the matches.
    fn queries(&self) -> anyhow::Result<Vec<Query>> {
        let search = self.search();
        if self.observed_model.is_some() {
            return Ok(vec![Query {
                search,
                observed_model: self.observed_model.clone(),
            }]);
        }

        if search != Search::default() {
            // Providers state the version as part of the model's name in the response.
            let mut rest = search.clone();
            let observed_model = rest.model_version.take().or_else(|| rest.model.take());

            let mut queries = vec![Query {
                search,
                observed_model: None,
            }];
            if observed_model.is_some() {
                queries.push(Query {
                    search: rest,
                    observed_model,
                });
            }
            return Ok(queries);
        }

        if self.from.or(self.to).is_none() {
            let filters = "--decision, --trace, --person, --model, --observed-model, --actor, --kind, --from or --to";
            return Err(Usage(format!("pass at least one filter: {filters}")).into());
        }

        // The time is filtered by this client, so with no other filter every kind is searched.
        Ok(SEARCHED_KINDS
            .iter()
            .map(|kind| Search {
                kind: Some((*kind).to_owned()),
                ..Search::default()
            })
            .map(|search| Query {
                search,
                observed_model: None,
            })
            .collect())
    }

    /// Adds matches until there is one more than the limit, and returns the checkpoint's size.
    async fn collect_matches(
        &self,
        client: &Client,
        query: &Query,
        matches: &mut Vec<Recorded>,
    ) -> Result<Option<TreeSize>, Error> {
        let range = self.from.unwrap_or(Micros(0))..=self.to.unwrap_or(Micros(u64::MAX));
        let enough = matches.len().saturating_add(self.limit);

        let mut page = match &query.observed_model {
            Some(name) => client.find_by_observed_model(name, &query.search).await?,
            None => client.find_records(&query.search).await?,
        };
        let size = page.checkpoint.as_ref().map(|checkpoint| checkpoint.size());

        loop {
            matches.extend(
                page.entries
                    .into_iter()
                    .filter(|recorded| range.contains(&recorded.occurred())),
            );
            match page.next {
                Some(next) if matches.len() <= enough => page = client.find_more(&next).await?,
                _ => return Ok(size),
            }
        }
    }
}

/// Returns a record's field as text, or `None` if it is absent or the entry is no record.
pub(super) fn field(recorded: &Recorded, name: &str) -> Option<String> {
    let Body::RecordAdd(record) = &recorded.entry.body else {
        return None;
    };

    let mut fields = names::display_fields(&record.kind, &record.record);
    Some(match fields.remove(name)? {
        Value::String(text) => text,
        other => other.to_string(),
    })
}

/// Returns the fields whose stored spelling is not the typed one. Repeating the others would
/// double the matches of scripts that search the output's lines.
fn names_as_typed(recorded: &Recorded) -> Map<String, Value> {
    let Body::RecordAdd(record) = &recorded.entry.body else {
        return Map::new();
    };

    let stored = candor_records::json::from_canonical(&record.record);
    let mut typed = names::display_fields(&record.kind, &record.record);
    typed.retain(|field, value| stored.get(field) != Some(value));
    typed
}

fn format_match(recorded: &Recorded) -> String {
    let entry = &recorded.entry;
    let kind = match &entry.body {
        Body::RecordAdd(record) => record.kind.as_str(),
        Body::Write(_) => "result",
        _ => entry.op().as_str(),
    };
    let time = recorded.occurred().to_string();
    let time = time.split('.').next().unwrap_or(&time);
    let details = ["model", "observed_model", "prediction"]
        .map(|name| field(recorded, name).map(|value| format!("  {name}={value}")));

    let line = format!(
        "{time}Z {kind:<10} {}{}",
        names::display_subject(&entry.subject),
        details.into_iter().flatten().collect::<String>()
    );
    format!(
        "{}  by {}  entry {}",
        escaped(&line),
        escaped(&entry.actor),
        entry.seq
    )
}
