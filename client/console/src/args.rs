//! Command-line arguments and help texts.

use std::path::PathBuf;

use candor_ledger::rules::roles::Role;
use candor_records::judge::findings::Remedy;
use clap::{Args, Parser, Subcommand};

use crate::listener::ListenArgs;
use crate::monitoring::Selection;
use crate::monitoring::fairness::Analysis;
use crate::reports::{CaseFilter, ReportArgs};
use crate::retention::expiry::command::ExpireArgs;
use crate::settings::command::SettingsCommand;
use crate::sql::output::Format;
use crate::trino::TrinoArgs;
use crate::web::OutsideArgs;

/// Query the records in a Candor ledger with SQL, dashboards and reports.
///
/// The console keeps a local replica of the ledger as Parquet files, which other programs can also
/// read. Commands update the replica before they use it. Every entry is verified against a signed
/// checkpoint before it is stored, and the console cannot modify ledger entries.
#[derive(Parser)]
#[command(version)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) command: Command,
    /// A ledger's directory, or a client configuration file whose token has the right `audit`.
    /// Default: `$CANDOR_CONFIG`, then `./.candor-dev/client.toml`, then `./ledger`.
    #[arg(long, value_name = "FILE", global = true)]
    pub(crate) config: Option<PathBuf>,
    /// The output format. `csv` and `parquet` are for commands that print rows.
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t = Format::Table, global = true)]
    pub(crate) output: Format,
    /// Set when `candor` runs this program. A ledger's directory then supplies the replica and the
    /// administrator's token.
    #[arg(long, hide = true)]
    pub(crate) for_candor: bool,
    /// The directory of the console's replica of the ledger. Default: `data/console` in a
    /// ledger's directory, and otherwise `./candor-console`.
    #[arg(long, value_name = "DIR", global = true, help_heading = "Replica")]
    pub(crate) folder: Option<PathBuf>,
    /// The directory with `NAME.url` and `NAME.secret` for each webhook of the settings. Keep it
    /// outside `--folder`, so that it is not lost with that. Default: `secrets` in `--folder`.
    #[arg(long, value_name = "DIR", global = true, help_heading = "Replica")]
    pub(crate) secrets: Option<PathBuf>,
    /// The number of entries per Parquet file. Applies only to a new replica.
    #[arg(long, default_value_t = 16_384, value_parser = clap::value_parser!(u64).range(64..), global = true, help_heading = "Replica")]
    pub(crate) entries: u64,
    /// An S3 location for the replica, such as `s3://bucket/prefix`. `follow` and `serve` upload to
    /// it, and a new replica is restored from it. Credentials come from `AWS_ACCESS_KEY_ID` and the
    /// other standard variables.
    #[arg(long, value_name = "URL", global = true, help_heading = "Replica")]
    pub(crate) bucket: Option<String>,
    /// A location such as `s3://bucket/prefix`, to which `follow` and `serve` publish the tenant's
    /// entries and verdicts as Parquet tables, for Trino and other engines. The consoles of several
    /// ledgers can share it. Credentials are as for `--bucket`.
    #[arg(long, value_name = "URL", global = true, help_heading = "Replica")]
    pub(crate) publish: Option<String>,
}

#[derive(Subcommand)]
#[allow(clippy::large_enum_variant, reason = "a process has one")]
pub(crate) enum Command {
    /// Update the replica and keep following the ledger.
    Follow {
        /// Exit once the replica has caught up with the latest checkpoint.
        #[arg(long)]
        once: bool,
    },
    /// Verify the replica against the ledger's signed checkpoint and the ledger's rules.
    Check,
    /// Convert the Parquet file on standard input to JSON lines. `candor record import` runs this.
    #[command(hide = true)]
    ParquetToJson,
    /// Run a read-only SQL query.
    ///
    /// The `entries` table has all ledger entries. The views `agents`, `calls`, `decisions`,
    /// `holds`, `lifecycle`, `outcomes`, `reviews` and `tools` each have the records of one kind.
    /// `DESCRIBE entries` lists the columns.
    Sql {
        /// The SQL statement.
        // A statement may begin with a `--` comment.
        #[arg(allow_hyphen_values = true)]
        sql: String,
        #[command(flatten)]
        args: QueryArgs,
    },
    /// Run a saved query, or list the saved queries if no name is given.
    Query {
        /// The name of the saved query.
        name: Option<String>,
        #[command(flatten)]
        args: QueryArgs,
        #[command(flatten)]
        trino: TrinoArgs,
    },
    /// Create Trino's tables and views over what `--publish` writes. Without `--trino`, print the SQL.
    TrinoTables {
        /// The location of `--publish`, as Trino reaches it.
        location: String,
        #[command(flatten)]
        trino: TrinoArgs,
    },
    /// Write a report on a case, a person or a period: one HTML file that `candor verify` checks.
    Report {
        #[command(flatten)]
        args: ReportArgs,
        /// The output file.
        #[arg(long, value_name = "FILE", default_value = "report.html")]
        out: PathBuf,
    },
    #[command(flatten)]
    Analysis(AnalysisCommand),
    /// List and resolve violations, and whatever else needs attention.
    #[command(subcommand)]
    Findings(FindingsCommand),
    /// Show and delete what is due under the retention rules.
    ///
    /// The rules are settings. To keep everything for a year, `candor settings set` a file with the lines
    /// `[[retention.rule]]`, `name = "all"` and `days = 365`.
    #[command(subcommand)]
    Retention(RetentionCommand),
    /// Show and change the tenant's settings in the ledger.
    ///
    /// A change needs the right `write`, and either the role `administer` or the right `admin`.
    #[command(subcommand)]
    Settings(SettingsCommand),
    /// Print a new link that signs the administrator in to a running console.
    ///
    /// A link works once, within an hour, and ends the one before. The console must be that of `candor
    /// serve` or `candor dev`, or have been started with `--link`.
    Link,
    /// Serve the web console.
    ///
    /// Users sign in with a cluster token and act with that token's rights.
    Serve {
        #[command(flatten)]
        listen: ListenArgs,
        /// Print a link that signs in once with the token from `client.toml`.
        #[arg(long)]
        link: bool,
        /// Let that link sign in the administrator with this token, if it may read the records.
        #[arg(long, hide = true, requires = "link")]
        link_token_file: Option<PathBuf>,
        /// Exit when standard input closes, so that the console cannot outlive `candor serve`.
        #[arg(long, hide = true)]
        exit_with_stdin: bool,
        /// Enable single sign-on with OIDC, configured by this TOML file. Its keys are `issuer`,
        /// `client_id`, `client_secret_file` (optional), `address` (the console's public URL),
        /// `claim` (the claim that identifies a user; default `email`), `assume_email_verified`,
        /// `groups_claim` (default `groups`), `scopes` (further ones to request) and `tokens` (an
        /// optional directory with one cluster token per user, such as `anna@example.com.token`).
        #[arg(long, value_name = "FILE")]
        oidc: Option<PathBuf>,
        /// The path under which a reverse proxy serves the console, such as `/audit`. Default: the
        /// header `X-Forwarded-Prefix` of each request, if it has one.
        #[arg(long, value_name = "PATH", value_parser = crate::web::BasePath::parse)]
        base_path: Option<crate::web::BasePath>,
        #[command(flatten)]
        outside: OutsideArgs,
    },
}

#[derive(Subcommand)]
pub(crate) enum AnalysisCommand {
    /// Compute selection rates, error rates and the four-fifths ratio by model version, group and
    /// month.
    ///
    /// An empty `month` or `group` stands for all of them. Groups of fewer than 20 decisions are
    /// hidden. The verdict is `not_evidenced` if a hidden group or a missing value could change it.
    Fairness {
        #[command(flatten)]
        analysis: Analysis,
    },
    /// Compare each month's results with the reference in the model's mandate.
    Drift {
        #[command(flatten)]
        selection: Selection,
    },
}

#[derive(Subcommand)]
pub(crate) enum FindingsCommand {
    /// List the open findings of every kind, with their owners. This sends nothing.
    List {
        /// Also list those that are resolved, accepted or no longer found.
        #[arg(long)]
        all: bool,
    },
    /// Judge each case against the approvals of its models, and list every answer that is not a yes.
    ///
    /// The role `approve` names the actors whose approvals are accepted. Before its first grant, the
    /// settings `approvers` do.
    Cases(Box<CasesArgs>),
    /// Close findings. This is recorded permanently under your name, and changes no verdict.
    Resolve {
        /// The findings' IDs, from `candor findings list`.
        #[arg(value_name = "FINDING", required = true)]
        findings: Vec<String>,
        /// What was done: `corrected`, `cause_fixed` or `no_change`.
        #[arg(long, value_parser = parse_remedy, required_unless_present = "accept_risk")]
        remedy: Option<Remedy>,
        /// Accept the risk, instead of naming a remedy.
        #[arg(long, conflicts_with = "remedy")]
        accept_risk: bool,
        /// What was done, and why. It is stored as erasable content, and a report with
        /// contents shows it, also to the person concerned.
        #[arg(long)]
        note: String,
    },
    /// Print a new secret for signing a webhook's messages.
    Secret,
    /// Send a test message to each webhook.
    Test,
}

#[derive(Args)]
pub(crate) struct CasesArgs {
    #[command(flatten)]
    pub(crate) filter: CaseFilter,
    /// Also list the answers that are a yes.
    #[arg(long)]
    pub(crate) all: bool,
}

#[derive(Subcommand)]
pub(crate) enum RetentionCommand {
    /// List the built-in retention periods and the regulations they come from.
    Presets,
    /// List the records whose contents are due for erasure, each with the rule that applies.
    Due {
        /// Include everything that is due by the end of this day. Default: now.
        #[arg(long, value_name = "DATE")]
        until: Option<String>,
    },
    /// Erase the contents that are due and not on hold. This cannot be undone.
    ///
    /// If the settings have `expire = true` and are confirmed, it also lets the cases expire that are
    /// due: it declares them, and a run after the grace period leaves only their hashes.
    Run(ExpireArgs),
}

#[derive(Args)]
pub(crate) struct QueryArgs {
    /// Set the query parameter `$NAME`, as in `--param model=credit-risk` (repeatable). Only saved
    /// queries convert a `person` parameter to pseudonyms.
    #[arg(long = "param", value_name = "NAME=VALUE", value_parser = parse_param)]
    pub(crate) params: Vec<(String, String)>,
    /// Include the log's own entries, and those of other tenants that the token may read.
    #[arg(long)]
    pub(crate) all_tenants: bool,
    /// The query's memory limit, in MiB.
    #[arg(long, default_value_t = 1_024)]
    pub(crate) memory: usize,
    /// The query's timeout, such as `90s` or `5m`. A bare number is in seconds.
    #[arg(long, default_value = "60", value_parser = candor_runtime::duration::parse_or_seconds)]
    pub(crate) timeout: std::time::Duration,
}

impl Command {
    /// Whether its result cannot be written as CSV or Parquet.
    pub(crate) fn lacks_rows(&self) -> bool {
        matches!(
            self,
            Self::Check
                | Self::Report { .. }
                | Self::Settings(_)
                | Self::Retention(RetentionCommand::Presets | RetentionCommand::Run(_))
                | Self::Findings(
                    FindingsCommand::Resolve { .. }
                        | FindingsCommand::Secret
                        | FindingsCommand::Test
                )
        )
    }

    /// Returns the roles of which the command may need one.
    pub(crate) fn roles(&self) -> &'static [Role] {
        match self {
            Self::Settings(
                SettingsCommand::Set { .. }
                | SettingsCommand::Confirm { .. }
                | SettingsCommand::Import { .. },
            ) => &[Role::Administer],
            Self::Retention(RetentionCommand::Run(_)) => &[Role::Administer, Role::Expire],
            Self::Findings(FindingsCommand::Resolve { .. }) => &[Role::Resolve],
            _ => &[],
        }
    }
}

fn parse_remedy(text: &str) -> Result<Remedy, String> {
    let names = Remedy::ALL.map(Remedy::name).join(", ");
    Remedy::named(text).ok_or_else(|| format!("expected one of {names}"))
}

fn parse_param(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("expected `name=value`".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]

    use clap::{CommandFactory as _, Parser as _};

    use super::Arguments;

    fn parse(arguments: &str) -> Result<Arguments, String> {
        let arguments = ["candor-console"].into_iter().chain(arguments.split(' '));
        Arguments::try_parse_from(arguments).map_err(|error| error.to_string())
    }

    #[test]
    fn saved_queries_are_listed_and_errors_name_their_cause() {
        let list = crate::sql::saved::list();
        for expected in ["overrides", "--param person=...", "name as recorded"] {
            assert!(list.contains(expected), "{expected}: {list}");
        }

        let folder = tempfile::tempdir().unwrap();
        let config = folder.path().join("client.toml");
        let text = "endpoints = ['http://127.0.0.1:1']\ntenant = 'acme'\npolicy_file = 'trust'\n";
        std::fs::write(&config, text).unwrap();
        for (arguments, cause) in [
            ("query --param person", "name=value"),
            ("check --config gone.toml", "gone.toml"),
            (&format!("check --config {}", config.display()), "trust"),
            ("follow --entries 1", "64"),
            ("serve --tls-key console.key", "--tls-certificate"),
        ] {
            let run = |parsed| crate::run_on_large_stacks(crate::run(parsed));
            let result = parse(arguments)
                .and_then(|parsed| run(parsed).map_err(|error| format!("{error:#}")));
            let error = result.unwrap_err();
            assert!(error.contains(cause), "{arguments}: {error}");
        }
    }

    #[test]
    fn the_cli_reference_is_up_to_date() {
        let options = clap_markdown::MarkdownOptions::new()
            .title("Commands that need the console".to_owned())
            .show_table_of_contents(false)
            .show_footer(false);
        let mut help = clap_markdown::help_markdown_command_custom(&Arguments::command(), &options);
        // The page names each command as it is typed after `candor`.
        for name in [
            "report",
            "findings",
            "sql",
            "query",
            "retention",
            "settings",
        ] {
            help = help.replace(
                &format!("`candor-console {name}"),
                &format!("`candor {name}"),
            );
        }
        for name in ["fairness", "drift"] {
            help = help.replace(
                &format!("`candor-console {name}"),
                &format!("`candor model {name}"),
            );
        }
        let help = help.replace("`candor-console", "`candor ops console");

        let (title, body) = help.split_once('\n').expect("invariant: a title line");
        let page = format!(
            "{title}\n\n<!-- Generated by client/console/src/args.rs. To update: UPDATE_EXPECT=1 \
             cargo test --workspace reference -->\n{}\n",
            body.trim_end()
        );
        expect_test::expect_file!["../../../docs/reference/cli-console.md"].assert_eq(&page);
    }
}
