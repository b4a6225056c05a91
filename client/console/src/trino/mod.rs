//! Runs saved queries on Trino, over the tables that [`crate::publish`] writes.
//!
//! A query runs once for each ledger and tenant, so that its rows are those of that console. Nothing
//! verifies them, and so each row says where to get its proof.

use std::iter::repeat_n;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use candor_client::Client;
use candor_ledger::escape::escaped;
use candor_ledger::time::Micros;
use clap::Args;
use datafusion::arrow::array::{ArrayRef, BooleanArray, RecordBatch, StringArray, UInt64Array};

mod dialect;
mod protocol;
mod schema;
#[cfg(test)]
mod tests;

use crate::publish::manifest::Manifest;
use crate::publish::sample_pseudonyms;
use crate::publish::store::GRACE;
use crate::replica::format_time;
use crate::sql::Limits;
use crate::sql::names::with_typed_names;
use crate::sql::output::{self, Format};
use crate::sql::saved::SavedQuery;
use protocol::{Connection, QueryError, texts};
use schema::Published;

const SETUP_LIMITS: Limits = Limits {
    memory_bytes: 16 << 20,
    time: Duration::from_mins(10),
};

const EMPTY_ADVICE: &str =
    "run `follow --publish`, and set `hive.recursive-directories=true` in its catalog";

/// The options that select a Trino server.
#[derive(Args)]
pub(crate) struct TrinoArgs {
    /// Use Trino, at a URL such as `https://trino.example.com:8443/CATALOG/SCHEMA`. Its answers are
    /// not verified. A password comes from `TRINO_PASSWORD`, or a token from `TRINO_ACCESS_TOKEN`.
    #[arg(long = "trino", id = "trino", value_name = "URL")]
    url: Option<String>,
    /// The user on Trino. Default: the token's user, or `candor`.
    #[arg(long = "trino-user", value_name = "NAME", requires = "trino")]
    user: Option<String>,
    /// Trust only the certificates in this PEM file for Trino.
    #[arg(long = "trino-ca", value_name = "FILE", requires = "trino")]
    ca: Option<PathBuf>,
}

/// A saved query to run, and how.
pub(crate) struct Request {
    pub(crate) query: SavedQuery,
    pub(crate) params: Vec<(String, String)>,
    pub(crate) all_tenants: bool,
    pub(crate) format: Format,
    /// For each ledger.
    pub(crate) max_rows: Option<usize>,
    pub(crate) limits: Limits,
}

impl TrinoArgs {
    pub(crate) fn is_given(&self) -> bool {
        self.url.is_some()
    }
}

/// Creates the tables and views over a location, or prints the statements if there is no server.
pub(crate) async fn create_tables(args: &TrinoArgs, location: &str) -> anyhow::Result<()> {
    let root = schema::root(location)?;
    let statements = schema::statements(&root)?;
    if !args.is_given() {
        println!("{};", statements.join(";\n\n"));
        return Ok(());
    }

    let mut trino = Connection::open(args, SETUP_LIMITS)?;
    let name = trino.schema.clone();
    trino
        .run(&format!("CREATE SCHEMA IF NOT EXISTS \"{name}\""), None)
        .await?;
    for statement in &statements {
        trino.run(statement, None).await?;
    }

    // Existing tables are never dropped, because that could delete somebody else's files.
    let definition = trino.run(schema::SHOW_MANIFESTS, None).await?;
    let definition = texts(&definition, 0).concat();
    ensure!(
        schema::is_located_in(&definition, &root),
        "the schema `{name}` already has tables for another location: choose another schema"
    );
    eprintln!("the schema `{name}` has the tables and views for `{root}`");

    // With the wrong setting, every view would be empty without an error.
    if published(&mut trino).await?.is_empty() {
        eprintln!("warning: Trino finds nothing published there: {EMPTY_ADVICE}");
    }
    Ok(())
}

/// Runs a saved query for each published ledger, and writes the rows.
pub(crate) async fn query(
    args: &TrinoArgs,
    client: &Client,
    mut request: Request,
) -> anyhow::Result<()> {
    let params = request.query.bind(client, &request.params).await?;
    let names_person = params
        .iter()
        .any(|(name, value)| name == "person" && !value.is_empty());
    let own_pseudonyms = if names_person {
        Some(sample_pseudonyms(client).await?)
    } else {
        None
    };

    // After that, the files of the chosen manifests may be gone.
    request.limits.time = request.limits.time.min(GRACE);
    let mut trino = Connection::open(args, request.limits)?;
    let mut ledgers = published(&mut trino).await?;
    ledgers.retain(|ledger| request.all_tenants || ledger.manifest.tenant == client.tenant());
    ensure!(
        !ledgers.is_empty(),
        "Trino finds nothing published for the tenant `{}`: {EMPTY_ADVICE}",
        client.tenant()
    );

    let mut batches = Vec::new();
    let mut notes = Vec::new();
    let mut unsearched = Vec::new();
    for ledger in &ledgers {
        let manifest = &ledger.manifest;
        if let Some(own) = &own_pseudonyms
            && !finds_persons(client, own, manifest)
        {
            unsearched.push(name(manifest));
            continue;
        }

        let sql = ledger.statement(request.query, &params)?;
        let rows = trino.run(&sql, request.max_rows).await?;
        let first_day = dialect::first_day(request.query, &params);
        check_files(&mut trino, ledger, first_day).await?;

        let count: usize = rows.iter().map(RecordBatch::num_rows).sum();
        if request.max_rows == Some(count) {
            notes.push(format!(
                "showing the first {count} rows of {}; use `--output csv` to get all",
                name(manifest)
            ));
        }
        notes.push(as_of(manifest)?);
        for batch in &rows {
            batches.push(present(batch, manifest)?);
        }
    }

    if !batches.is_empty() {
        output::write(&batches, request.format)?;
        eprintln!("{}", notes.join("\n"));
        eprintln!(
            "UNVERIFIED: Trino computed this. With a ledger's `client.toml`, `candor prove receipt SEQ` \
             proves a row's entry, and this query without `--trino` verifies the rows"
        );
    }
    ensure!(
        unsearched.is_empty(),
        "the result is incomplete: this `client.toml` cannot find persons in {}, whose tenant keys \
         or spelling differ. Run the query with the `client.toml` of each",
        unsearched.join(", ")
    );
    Ok(())
}

/// Returns the latest publication of each ledger and tenant.
async fn published(trino: &mut Connection) -> anyhow::Result<Vec<Published>> {
    let rows = match trino.run(schema::LATEST_MANIFESTS, None).await {
        // A console has deleted an old manifest that Trino had just listed.
        Err(error) if error.downcast_ref().is_some_and(QueryError::lacks_file) => {
            trino.run(schema::LATEST_MANIFESTS, None).await
        }
        rows => rows,
    };
    let rows = rows.context("cannot read the tables that `trino-tables` creates")?;

    let mut ledgers = Vec::new();
    for (path, line) in texts(&rows, 0).into_iter().zip(texts(&rows, 1)) {
        ledgers.push(Published::parse(path, line)?);
    }
    ledgers.sort_by_key(|ledger| name(&ledger.manifest));
    Ok(ledgers)
}

/// Fails if a published file is missing, which Trino takes for one without rows. Call it after the
/// query, so that a deletion meanwhile is noticed too.
async fn check_files(
    trino: &mut Connection,
    ledger: &Published,
    first_day: &str,
) -> anyhow::Result<()> {
    let found = trino.run(&ledger.select_paths(first_day), None).await?;
    if let Some(path) = ledger.find_missing(first_day, &texts(&found, 0)) {
        bail!(
            "the published file `{}` is missing: run `follow --publish` for {} to upload it again",
            escaped(&path),
            name(&ledger.manifest)
        );
    }
    Ok(())
}

/// Returns whether the client's pseudonyms of a person include all that a ledger may have.
fn finds_persons(client: &Client, own_sample: &[String], ledger: &Manifest) -> bool {
    let is_own = ledger.origin == client.origin() && ledger.tenant == client.tenant();
    let sample = &ledger.pseudonyms;
    is_own || (!sample.is_empty() && sample.iter().all(|name| own_sample.contains(name)))
}

/// Gives the rows the console's form, followed by the columns that lead to their proof.
fn present(rows: &RecordBatch, ledger: &Manifest) -> anyhow::Result<RecordBatch> {
    let last = rows.num_columns().checked_sub(1);
    let last = last.context("Trino returned no columns")?;
    let seqs = Arc::clone(rows.column(last));

    let positions: Vec<_> = (0..last).collect();
    let own = [with_typed_names(&rows.project(&positions)?)?];

    let mut columns = Vec::new();
    for batch in &own {
        for (field, column) in batch.schema_ref().fields().iter().zip(batch.columns()) {
            columns.push((field.name().as_str(), Arc::clone(column), true));
        }
    }

    let len = rows.num_rows();
    let text = |value: &str| Arc::new(StringArray::from_iter_values(repeat_n(value, len)));
    let added: [(_, ArrayRef); 5] = [
        ("verified", Arc::new(BooleanArray::from(vec![false; len]))),
        ("origin", text(&ledger.origin)),
        ("tenant", text(&ledger.tenant)),
        (
            "checkpoint",
            Arc::new(UInt64Array::from_value(ledger.entries, len)),
        ),
        ("seq", seqs),
    ];
    columns.extend(added.map(|(name, column)| (name, column, true)));
    Ok(RecordBatch::try_from_iter_with_nullable(columns)?)
}

fn name(ledger: &Manifest) -> String {
    format!(
        "`{}` of `{}`",
        escaped(&ledger.origin),
        escaped(&ledger.tenant)
    )
}

fn as_of(ledger: &Manifest) -> anyhow::Result<String> {
    let sealed = format_time(Micros::parse(&ledger.sealed)?);
    let pruned = match ledger.first_entry {
        0 => String::new(),
        first => format!(", excluding the first {first}, which were pruned"),
    };
    Ok(format!(
        "{}: as published at the checkpoint of {} entries, sealed {sealed}{pruned}",
        name(ledger),
        ledger.entries
    ))
}
