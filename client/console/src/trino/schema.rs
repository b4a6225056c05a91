//! Trino's tables and views over the published files.
//!
//! A table `stored_NAME` has all files of a directory, and `current_NAME` the rows that count by a
//! manifest. The console's tables are defined once, over the latter. As views they cover all
//! ledgers. In a saved query they are `WITH` clauses over the files of one manifest.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail, ensure};
use candor_ledger::escape::escaped;
use datafusion::arrow::datatypes::DataType;

use super::dialect::{self, literal, timestamp};
use crate::publish::manifest::Manifest;
use crate::publish::store::{LAYOUT, MANIFESTS, relative_path};
use crate::publish::tables::{Table, questions};
use crate::sql::saved::SavedQuery;
use crate::sql::{ALL_CALLS_SQL, SDK_CACHE_SQL, VIEWS};

pub(super) const SHOW_MANIFESTS: &str = "SHOW CREATE TABLE stored_manifests";

/// Selects the path and the text of each directory's last manifest.
pub(super) const LATEST_MANIFESTS: &str = r#"SELECT MAX("$path"), MAX_BY(manifest, "$path")
FROM stored_manifests GROUP BY regexp_replace("$path", '[^/]*$')"#;

/// The manifests that were the latest when the query started. Trino lists each table at a time of
/// its own, and could miss the files of a later one.
const LEDGERS: &str = "SELECT json_extract_scalar(manifest, '$.origin') AS origin,
  json_extract_scalar(manifest, '$.tenant') AS tenant,
  CAST(json_extract(manifest, '$.entries') AS bigint) AS checkpoint,
  CAST(from_iso8601_timestamp_nanos(json_extract_scalar(manifest, '$.sealed')) AS timestamp(6)) AS sealed,
  CAST(json_extract(manifest, '$.first_entry') AS bigint) AS first_entry,
  CAST(json_extract(manifest, '$.merged') AS bigint) AS merged,
  CAST(json_extract(manifest, '$.files') AS array(varchar)) AS files
FROM (
  SELECT MAX_BY(manifest, \"$path\") AS manifest FROM stored_manifests
  WHERE from_iso8601_timestamp_nanos(json_extract_scalar(manifest, '$.written')) <= current_timestamp(6)
  GROUP BY regexp_replace(\"$path\", '[^/]*$')
)";

/// A manifest, and where Trino found it.
pub(super) struct Published {
    pub(super) manifest: Manifest,
    /// The directory of all tables, as Trino spells it.
    root: String,
}

/// Returns the directory of all tables in a location.
pub(super) fn root(location: &str) -> anyhow::Result<String> {
    let location = location.trim_end_matches('/');
    ensure!(
        location.contains("://"),
        "invalid location `{location}`: expected that of `--publish`, such as `s3://bucket/prefix`"
    );
    Ok(format!("{location}/{LAYOUT}"))
}

/// Returns whether the result of [`SHOW_MANIFESTS`] is that of a table in `root`.
pub(super) fn is_located_in(definition: &str, root: &str) -> bool {
    definition.contains(&format!("'{}/{MANIFESTS}'", root.replace('\'', "''")))
}

/// Returns the statements that create the tables and views. Running them again changes no table.
pub(super) fn statements(root: &str) -> anyhow::Result<Vec<String>> {
    let create = |name: &str, columns: &str, format: &str| {
        let location = literal(&format!("{root}/{name}"));
        format!(
            "CREATE TABLE IF NOT EXISTS stored_{name} (\n  {columns}\n) \
             WITH (format = '{format}', external_location = {location})"
        )
    };

    let mut statements = vec![create(MANIFESTS, "manifest varchar", "TEXTFILE")];
    let mut views = vec![("ledgers".to_owned(), LEDGERS.to_owned())];
    for table in Table::ALL {
        let mut columns = Vec::new();
        for field in table.schema()?.fields() {
            let data_type = sql_type(field.data_type())?;
            columns.push(format!("\"{}\" {data_type}", field.name()));
        }
        let name = table.name();
        statements.push(create(name, &columns.join(",\n  "), "PARQUET"));

        let (ledgers, condition) = match table {
            Table::Entries => ("ledgers", "t.seq < l.merged"),
            _ => (
                "(SELECT * FROM ledgers CROSS JOIN UNNEST(files) AS f (file))",
                "t.file = l.file",
            ),
        };
        let rows = format!(
            "SELECT t.*, l.sealed FROM stored_{name} AS t JOIN {ledgers} AS l\n  \
             ON t.origin = l.origin AND t.tenant = l.tenant AND t.seq >= l.first_entry AND {condition}"
        );
        views.push((format!("current_{name}"), rows));
    }

    for (name, sql) in views.into_iter().chain(console_tables()?) {
        statements.push(format!("CREATE OR REPLACE VIEW {name} AS\n{sql}"));
    }
    Ok(statements)
}

impl Published {
    pub(super) fn parse(path: &str, line: &str) -> anyhow::Result<Self> {
        let invalid = || format!("`{}` is not a manifest of the console", escaped(path));
        let manifest: Manifest = serde_json::from_str(line).with_context(invalid)?;
        let directory = format!("/{MANIFESTS}/{}/", manifest.directory());
        let (root, _) = path.rsplit_once(&directory).with_context(invalid)?;
        Ok(Self {
            manifest,
            root: root.to_owned(),
        })
    }

    /// Returns a saved query over exactly this manifest's files. Its last column is `seq`.
    pub(super) fn statement(
        &self,
        query: SavedQuery,
        params: &[(String, String)],
    ) -> anyhow::Result<String> {
        let select = dialect::translate(query, params)?;
        let first_day = dialect::first_day(query, params);

        let sealed = timestamp(&literal(&self.manifest.sealed));
        let first_entry = self.manifest.first_entry;
        let ledger = format!("SELECT BIGINT '{first_entry}' AS first_entry, {sealed} AS sealed");
        let numbers = literal(&serde_json::to_string(&self.manifest.expired_numbers)?);
        let numbers = format!("CAST(json_parse({numbers}) AS map(varchar, bigint))");
        let expired = format!("SELECT * FROM UNNEST({numbers}) AS x (source, numbers)");
        let mut tables = vec![
            ("ledgers".to_owned(), ledger),
            ("expired_numbers".to_owned(), expired),
        ];
        for table in Table::ALL {
            let name = table.name();
            let rows = format!(
                "SELECT *, {sealed} AS sealed FROM stored_{name} WHERE seq >= {first_entry} AND {}",
                self.file_condition(table, first_day)
            );
            tables.push((format!("current_{name}"), rows));
        }
        tables.extend(console_tables()?);
        // Its joins hold only within one ledger, so it is no view.
        let sdk_cache = dialect::translate_view(SDK_CACHE_SQL)?;
        tables.push(("ledger".to_owned(), "SELECT * FROM entries".to_owned()));
        tables.push(("sdk_cache".to_owned(), sdk_cache));
        tables.push((
            "all_calls".to_owned(),
            dialect::translate_view(ALL_CALLS_SQL)?,
        ));

        // Trino analyses every clause, so leave out those that nothing names.
        let mut named: BTreeSet<_> = words(&select).collect();
        let mut clauses = Vec::new();
        for (name, sql) in tables.iter().rev() {
            if named.contains(name.as_str()) {
                named.extend(words(sql));
                clauses.insert(0, format!("{name} AS ({sql})"));
            }
        }

        let clauses = clauses.join(",\n");
        Ok(match select.strip_prefix("WITH ") {
            Some(further) => format!("WITH {clauses},\n{further}"),
            None => format!("WITH {clauses}\n{select}"),
        })
    }

    /// Returns a query for the paths of this manifest's files that Trino finds.
    pub(super) fn select_paths(&self, first_day: &str) -> String {
        let selects = Table::ALL.map(|table| {
            let name = table.name();
            let condition = self.file_condition(table, first_day);
            format!("SELECT DISTINCT \"$path\" FROM stored_{name} WHERE {condition}")
        });
        selects.join("\nUNION ALL\n")
    }

    /// Returns a path that the result of [`Self::select_paths`] should have, but lacks.
    pub(super) fn find_missing(&self, first_day: &str, found: &[&str]) -> Option<String> {
        let found: BTreeSet<&str> = found.iter().copied().collect();
        let first_merged = self.path(Table::Entries, &format!("day={first_day}"));
        for table in Table::ALL {
            for name in self.manifest.files_of(table, None) {
                let path = self.path(table, &relative_path(name));
                let is_skipped = table == Table::Entries && path < first_merged;
                if !is_skipped && !found.contains(path.as_str()) {
                    return Some(path);
                }
            }
        }
        None
    }

    fn path(&self, table: Table, rest: &str) -> String {
        let directory = self.manifest.directory();
        format!("{}/{}/{directory}/{rest}", self.root, table.name())
    }

    /// Selects a table's files by their paths, so that Trino opens no others.
    fn file_condition(&self, table: Table, first_day: &str) -> String {
        let path = |rest: &str| literal(&self.path(table, rest));
        if table == Table::Entries {
            let from = path(&format!("day={first_day}"));
            let to = path("day=~");
            let merged = self.manifest.merged;
            return format!("\"$path\" BETWEEN {from} AND {to} AND seq < {merged}");
        }

        let names = self.manifest.files_of(table, None);
        let paths: Vec<_> = names.map(|name| path(&relative_path(name))).collect();
        if paths.is_empty() {
            return "FALSE".to_owned();
        }
        format!("\"$path\" IN ({})", paths.join(", "))
    }
}

/// Defines the console's tables, each after those that it names.
fn console_tables() -> anyhow::Result<Vec<(String, String)>> {
    let mut tables = Vec::new();
    let mut add = |name: &str, sql: String| tables.push((name.to_owned(), sql));
    add("copy", "SELECT * FROM ledgers".to_owned());

    let columns = columns_of(Table::Entries, "e")?;
    let entries = format!(
        "SELECT {columns},\n  \
         COALESCE(m.is_retracted, FALSE) AS is_retracted, COALESCE(m.is_copy, FALSE) AS is_copy\n\
         FROM (SELECT * FROM current_entries UNION ALL SELECT * FROM current_recent) AS e\n\
         LEFT JOIN current_marks AS m ON m.origin = e.origin AND m.seq = e.seq"
    );
    add("entries", entries);
    for (name, kind, _) in VIEWS {
        let condition = format!("kind = '{kind}' AND NOT is_retracted AND NOT is_copy");
        add(name, format!("SELECT * FROM entries WHERE {condition}"));
    }

    for table in [
        Table::Reviews,
        Table::RequiredReviews,
        Table::UnapprovedUses,
    ] {
        let name = table.name();
        let columns = columns_of(table, "r")?;
        let computed = match table {
            Table::RequiredReviews => ", COALESCE(sealed > overdue_after, FALSE) AS is_overdue",
            _ => "",
        };
        let latest = format!(
            "SELECT {columns}{computed} FROM (\n  \
             SELECT *, ROW_NUMBER() OVER (PARTITION BY origin, seq ORDER BY block DESC) AS place\n  \
             FROM current_{name}\n) AS r WHERE place = 1 AND NOT is_removed"
        );
        add(name, latest);
    }

    let answers: Vec<_> = questions().map(|(name, _)| name).collect();
    let answers = answers.join(", ");
    let verdicts = format!(
        "SELECT v.origin, e.tenant, v.seq, e.decision, {answers} FROM (\n  \
         SELECT origin, seq, {answers} FROM current_verdicts WHERE sealed BETWEEN since AND until\n  \
         GROUP BY origin, seq, last_entry, {answers} HAVING SUM(change) > 0\n\
         ) AS v JOIN entries AS e ON e.origin = v.origin AND e.seq = v.seq"
    );
    add("case_verdicts", verdicts);
    Ok(tables)
}

/// Lists a table's columns, without those that only tell which rows count.
fn columns_of(table: Table, alias: &str) -> anyhow::Result<String> {
    let schema = table.schema()?;
    let names = schema.fields().iter().map(|field| field.name().as_str());
    let columns: Vec<_> = names
        .filter(|name| !matches!(*name, "block" | "file" | "is_removed"))
        .map(|name| format!("{alias}.\"{name}\""))
        .collect();
    Ok(columns.join(", "))
}

fn sql_type(data_type: &DataType) -> anyhow::Result<&'static str> {
    Ok(match data_type {
        DataType::Boolean => "boolean",
        DataType::Float64 => "double",
        DataType::Int64 => "bigint",
        DataType::Timestamp(..) => "timestamp(6)",
        DataType::Utf8 => "varchar",
        other => bail!("Trino has no type for {other}"),
    })
}

fn words(sql: &str) -> impl Iterator<Item = &str> {
    sql.split(|char: char| !char.is_ascii_alphanumeric() && char != '_')
}
