//! Questions that many ask. Each file begins with its title, and then says a line for each `$name` in it.

use std::fmt::Write as _;

use anyhow::{Context as _, bail};
use candor_client::Client;
use candor_ledger::time::Micros;

macro_rules! searches {
    ($($name:literal)*) => {
        [$(Search { name: $name, sql: include_str!(concat!("../../queries/", $name, ".sql")) }),*]
    };
}

/// In the order in which they are listed.
pub(crate) const ALL: [Search; 19] = searches! {
    "cases" "person" "model-decisions" "anomalies" "calls-by-hour" "latency" "cache" "savings" "completeness" "without-approval"
    "without-policy" "waiting-for-review" "overrides" "approval-rates" "model-changes" "holds" "erased" "counts" "drill"
};

/// One of them.
#[derive(Clone, Copy)]
pub(crate) struct Search {
    pub(crate) name: &'static str,
    pub(crate) sql: &'static str,
}

/// What stands for a value in a question.
#[derive(Clone, Copy)]
pub(crate) struct Parameter {
    pub(crate) name: &'static str,
    pub(crate) meaning: &'static str,
}

/// The one with a name.
pub(crate) fn find(name: &str) -> anyhow::Result<Search> {
    let found = ALL.into_iter().find(|search| search.name == name);
    found.with_context(|| format!("there is no `{name}`; there are:\n{}", list()))
}

/// Their names, titles and parameters.
pub(crate) fn list() -> String {
    let mut list = String::new();
    for search in ALL {
        // A string takes all.
        let _ = writeln!(list, "{:20} {}", search.name, search.title());
        for Parameter { name, meaning } in search.parameters() {
            let _ = writeln!(list, "{:20}   --with {name}=...  {meaning}", "");
        }
    }
    list.trim_end().to_owned()
}

impl Search {
    pub(crate) fn title(&self) -> &'static str {
        self.heading().next().unwrap_or_default()
    }

    pub(crate) fn parameters(&self) -> impl Iterator<Item = Parameter> {
        let lines = self.heading().skip(1);
        lines.filter_map(|line| {
            let (name, meaning) = line.split_once(": ")?;
            Some(Parameter { name, meaning })
        })
    }

    /// The values as the ledger has them; whoever leaves out a time means any.
    pub(crate) fn fill(
        &self,
        client: &Client,
        given: &[(String, String)],
    ) -> anyhow::Result<Vec<(String, String)>> {
        for (name, _) in given {
            if !self.parameters().any(|parameter| parameter.name == name) {
                bail!("`{}` takes no `{name}`", self.name);
            }
        }
        let fill = |Parameter { name, meaning }| {
            let value = given.iter().find(|(given, _)| given == name);
            let value = value.map_or("", |(_, value)| value.trim());
            let value = match (name, value) {
                ("since", "") => "1970-01-01T00:00:00Z".to_owned(),
                ("until", "") => "2200-01-01T00:00:00Z".to_owned(),
                ("since", time) => Micros::parse_typed(time)?.to_string(),
                ("until", time) => Micros::parse_typed_end(time)?.to_string(),
                (_, "") if meaning.contains("may be left out") => String::new(),
                (_, "") => bail!("it needs `{name}`: {meaning}"),
                ("input" | "output", price) if price.parse::<f64>().is_err() => {
                    bail!("`{name}` is a number such as 2.5: {meaning}")
                }
                ("person", person) => client.pseudonym(person),
                _ => value.to_owned(),
            };
            Ok((name.to_owned(), value))
        };
        self.parameters().map(fill).collect()
    }

    fn heading(&self) -> impl Iterator<Item = &'static str> {
        self.sql.lines().map_while(|line| line.strip_prefix("-- "))
    }
}
