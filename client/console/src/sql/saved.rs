//! The built-in saved queries. Each file starts with a comment that has its title, followed by one
//! `name: description` line per parameter.

use std::fmt::{self, Write as _};

use anyhow::{Context as _, bail};
use candor_client::Client;
use candor_ledger::time::Micros;
use serde_json::json;

use super::output::Format;
use super::persons::pseudonyms;

macro_rules! saved_queries {
    ($($name:literal)*) => {
        [$(SavedQuery { name: $name, sql: include_str!(concat!("../../queries/", $name, ".sql")) }),*]
    };
}

/// The saved queries, in listing order.
pub(crate) const ALL: [SavedQuery; 27] = saved_queries! {
    "cases" "person" "model-decisions" "model-uses" "anomalies" "calls-by-hour" "latency" "decision-latency" "cache" "savings" "not-cached" "completeness" "without-approval"
    "without-policy" "calls-without-policy" "waiting-for-review" "overrides" "approval-rates" "model-changes" "holds" "erased" "retractions" "counts" "drill"
    "semantic-savings" "semantic-checks" "semantic-blocks"
};

/// A named SQL query.
#[derive(Clone, Copy)]
pub(crate) struct SavedQuery {
    pub(crate) name: &'static str,
    pub(crate) sql: &'static str,
}

/// A `$name` placeholder in a saved query.
#[derive(Clone, Copy)]
pub(crate) struct Parameter {
    pub(crate) name: &'static str,
    pub(crate) description: &'static str,
}

/// A parameter is missing, or its value is invalid.
#[derive(Debug)]
pub(crate) struct ParameterError {
    name: String,
    message: String,
}

impl ParameterError {
    fn new(name: &str, message: String) -> Self {
        Self {
            name: name.to_owned(),
            message,
        }
    }

    /// Returns the name of the parameter that caused an error, if one did.
    pub(crate) fn parameter_name(error: &anyhow::Error) -> Option<&str> {
        Some(&error.downcast_ref::<Self>()?.name)
    }
}

impl fmt::Display for ParameterError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for ParameterError {}

/// Looks up a saved query by name.
pub(crate) fn find(name: &str) -> anyhow::Result<SavedQuery> {
    ALL.into_iter()
        .find(|saved_query| saved_query.name == name)
        .with_context(|| {
            format!(
                "unknown saved query `{name}`; the saved queries are:\n{}",
                list()
            )
        })
}

pub(crate) fn print_list(format: Format) {
    if !matches!(format, Format::Json) {
        println!("{}", list());
        return;
    }
    for query in ALL {
        let mut parameters = Vec::new();
        for Parameter { name, description } in query.parameters() {
            parameters.push(json!({ "name": name, "description": description }));
        }
        println!(
            "{}",
            json!({ "name": query.name, "title": query.title(), "parameters": parameters })
        );
    }
}

/// Lists the names, titles and parameters of the saved queries.
pub(crate) fn list() -> String {
    let mut list = String::new();
    for saved_query in ALL {
        // Writing to a string cannot fail.
        let _ = writeln!(list, "{:20} {}", saved_query.name, saved_query.title());
        for Parameter { name, description } in saved_query.parameters() {
            let _ = writeln!(list, "{:20}   --param {name}=...  {description}", "");
        }
    }
    list.trim_end().to_owned()
}

/// Converts the parameter `since` or `until`. An empty one is unlimited.
pub(crate) fn time_bound(name: &str, time: &str) -> anyhow::Result<String> {
    let parsed = match (name, time) {
        ("since", "") => Ok(Micros(0)),
        ("since", time) => Micros::parse_typed(time),
        (_, "") => Micros::parse_typed("2200-01-01"),
        (_, time) => Micros::parse_typed_end(time),
    };

    let expected = "expected a date or time, such as 2026-05-14 or 2026-05-14T10:00:00Z";
    let invalid = |_| ParameterError::new(name, format!("invalid `{name}` `{time}`: {expected}"));
    Ok(parsed.map_err(invalid)?.to_string())
}

impl SavedQuery {
    pub(crate) fn title(&self) -> &'static str {
        self.header_lines().next().unwrap_or_default()
    }

    pub(crate) fn parameters(&self) -> impl Iterator<Item = Parameter> {
        self.header_lines().skip(1).filter_map(|line| {
            let (name, description) = line.split_once(": ")?;
            Some(Parameter { name, description })
        })
    }

    /// Returns whether `since` and `until` restrict the query to a time range.
    pub(crate) fn has_range(&self) -> bool {
        self.parameters().any(|parameter| parameter.name == "since")
    }

    /// Returns the parameters that do not restrict the query's time range.
    pub(crate) fn all_time(&self) -> anyhow::Result<Vec<(String, String)>> {
        if !self.has_range() {
            return Ok(Vec::new());
        }

        ["since", "until"]
            .into_iter()
            .map(|name| Ok((name.to_owned(), time_bound(name, "")?)))
            .collect()
    }

    /// Validates the parameters and converts them to the form that the ledger stores. An omitted
    /// time bound is unlimited.
    pub(crate) async fn bind(
        &self,
        client: &Client,
        params: &[(String, String)],
    ) -> anyhow::Result<Vec<(String, String)>> {
        let mut params = self.bind_as_given(params)?;
        for (name, value) in &mut params {
            if name == "person" && !value.is_empty() {
                *value = pseudonyms(client, value).await?;
            }
        }
        Ok(params)
    }

    /// Like [`Self::bind`], and leaves a person's name as it is.
    pub(crate) fn bind_as_given(
        &self,
        params: &[(String, String)],
    ) -> anyhow::Result<Vec<(String, String)>> {
        for (name, _) in params {
            if !self.parameters().any(|parameter| parameter.name == name) {
                bail!("the query `{}` has no parameter `{name}`", self.name);
            }
        }

        let bind = |Parameter { name, description }| {
            let value = params.iter().find(|(key, _)| key == name);
            let value = value.map_or("", |(_, value)| value.trim());
            let value = match (name, value) {
                ("since" | "until", time) => time_bound(name, time)?,
                (_, "") if description.contains("(optional)") => String::new(),
                (_, "") => {
                    let message = format!("missing parameter `{name}`: {description}");
                    bail!(ParameterError::new(name, message))
                }
                ("input" | "output", price) if price.parse::<f64>().is_err() => {
                    let message = format!(
                        "invalid `{name}` `{price}`: expected a number such as 2.5 ({description})"
                    );
                    bail!(ParameterError::new(name, message))
                }
                _ => value.to_owned(),
            };
            Ok((name.to_owned(), value))
        };
        self.parameters().map(bind).collect()
    }

    fn header_lines(&self) -> impl Iterator<Item = &'static str> {
        self.sql.lines().map_while(|line| line.strip_prefix("-- "))
    }
}
