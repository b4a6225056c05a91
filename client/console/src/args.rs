//! What people can ask of the program.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use crate::reports::Question;
use crate::sql::output::Format;

/// Answer questions about the records of a ledger, in SQL and on pages, from a verified copy.
///
/// Each command first brings the copy up to date: Parquet files, which other programs can read too. Every entry in it
/// was proved to lie in the ledger, and nothing here can change an entry.
#[derive(Parser)]
#[command(version)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) command: Command,
    /// The `client.toml` of the cluster; found as `candor` finds it. Its token needs the right `audit`.
    #[arg(long, value_name = "FILE", global = true)]
    pub(crate) config: Option<PathBuf>,
    /// Where the copy lies.
    #[arg(
        long,
        value_name = "FOLDER",
        default_value = "candor-console",
        global = true
    )]
    pub(crate) folder: PathBuf,
    /// Entries of each file in a new folder.
    #[arg(long, default_value_t = 16_384, value_parser = clap::value_parser!(u64).range(64..), global = true)]
    pub(crate) entries: u64,
    /// Keep the copy in a bucket too, such as `s3://bucket/prefix`; `AWS_ACCESS_KEY_ID` and so on say the rest. An
    /// empty folder is filled from there.
    #[arg(long, value_name = "ADDRESS", global = true)]
    pub(crate) bucket: Option<String>,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Bring the copy up to date, and go on with what comes.
    Follow {
        /// End when all that is sealed by now is there.
        #[arg(long)]
        once: bool,
    },
    /// Check the whole copy against the ledger's signed checkpoint, and whether its entries keep the ledger's rules.
    Check,
    /// Answer a question in SQL.
    ///
    /// The table `entries` has all; `agents`, `calls`, `decisions`, `holds`, `lifecycle`, `outcomes`, `reviews` and
    /// `tools` have the records of a kind. `DESCRIBE entries` names the columns.
    Sql {
        /// The question.
        // It may begin with a comment.
        #[arg(allow_hyphen_values = true)]
        question: String,
        #[command(flatten)]
        asked: Asked,
    },
    /// Answer a question that many ask; without a name, list them.
    Ask {
        /// Which.
        name: Option<String>,
        #[command(flatten)]
        asked: Asked,
    },
    /// Write a report about a case, a person or a period: one page with what laws ask, and the evidence of each case.
    Report {
        #[command(flatten)]
        question: Question,
        /// Where to write it.
        #[arg(long, value_name = "FILE", default_value = "report.html")]
        out: PathBuf,
    },
    /// How long texts such as prompts are kept: what is due, and erasing it.
    #[command(subcommand)]
    Retention(Retention),
    /// Show pages for people who look into cases, until it is stopped.
    ///
    /// Whoever opens them signs in with a token of the cluster, and may there what the token may.
    Serve {
        /// Where it listens: on this machine alone. For others, put a web server with TLS before it.
        #[arg(long, default_value = "127.0.0.1:7490")]
        listen: SocketAddr,
        /// Print an address that signs in with the token of `client.toml`.
        #[arg(long)]
        link: bool,
        /// Let people sign in with their organisation's account, by OIDC. The file has `issuer`,
        /// `client_id`, `client_secret_file`, `address` (where people open the pages) and `tokens`, a folder with a
        /// token of the cluster for each person, such as `anna@example.com.token`. Where another claim than `email`
        /// names people, the file says so by `claim`.
        #[arg(long, value_name = "FILE")]
        oidc: Option<PathBuf>,
    },
}

#[derive(Subcommand)]
pub(crate) enum Retention {
    /// Print a file with rules to begin with, for `retention.toml` in the console's folder.
    Example,
    /// List how long laws want records to be kept.
    Presets,
    /// List the records whose texts are due, with the rule that won.
    Due {
        /// What is due up to this day. Default: by now.
        #[arg(long, value_name = "DAY")]
        until: Option<String>,
        /// How the answer is written.
        #[arg(long, value_enum, default_value_t = Format::Table)]
        format: Format,
    },
    /// Erase from every node what is due and not on hold. It cannot be taken back.
    Erase {
        /// Who approved it, as one word. It stands in the ledger for ever.
        #[arg(long)]
        approver: String,
    },
}

#[derive(Args)]
pub(crate) struct Asked {
    /// A value for `$name` in the question, such as `--with model=credit-risk`; repeatable. Only `ask` knows people by name.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    pub(crate) with: Vec<(String, String)>,
    /// How the answer is written.
    #[arg(long, value_enum, default_value_t = Format::Table)]
    pub(crate) format: Format,
    /// Also take the entries of other tenants, as far as the token may read them, and the ledger's own.
    #[arg(long)]
    pub(crate) all_tenants: bool,
    /// Most memory that the answer may take, in MiB.
    #[arg(long, default_value_t = 1_024)]
    pub(crate) memory: usize,
    /// Longest time for it, in seconds.
    #[arg(long, default_value_t = 60)]
    pub(crate) timeout: u64,
}

fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("want `name=value`".to_owned()),
    }
}
