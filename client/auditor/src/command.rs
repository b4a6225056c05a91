//! The auditor's commands.

use clap::Subcommand;

#[cfg(feature = "watch")]
use crate::args::watch;
use crate::args::{EXIT_STATUS, ExportArgs, LedgerArgs, MandatesArgs, PolicyArgs, misbehaviour};
use crate::file::FileArgs;

// The auditor's commands, to embed in a command line and pass to `run`. A doc comment here would
// replace the help text of the program that embeds them.
#[derive(Debug, Subcommand)]
#[non_exhaustive]
pub enum Command {
    #[command(flatten)]
    Shared(SharedCommand),
    Verify(Box<VerifyCommand>),
}

// The commands that `candor audit` has too. It checks single files with `candor verify`.
#[derive(Debug, Subcommand)]
#[non_exhaustive]
pub enum SharedCommand {
    Export(Box<ExportArgs>),
    Ledger(Box<LedgerArgs>),
    Misbehaviour(Box<misbehaviour::MisbehaviourArgs>),
    Mandates(Box<MandatesArgs>),
    Policy(PolicyArgs),
    #[cfg(feature = "watch")]
    Watch(Box<watch::WatchArgs>),
}

/// Verify any file that Candor hands out, offline and with public keys alone.
///
/// The kind of file is recognised by its content: a receipt, a tlog-proof, an evidence file, a
/// timeline page, a complete answer, a report, a checkpoint, a witnessed head, a time-stamp token, a
/// feed or a proof of misbehaviour. A directory may be an export, a backup, a ledger or a set of
/// daily anchors. The verdict is that of `candor verify`.
///
/// Keys in the file are never trusted. Pass --subject, --tenant and --origin to reject a file that
/// is authentic but not the one you requested. Without them the file chooses the question, and the
/// verdict warns of that.
#[derive(Debug, clap::Args)]
#[command(after_long_help = EXIT_STATUS)]
#[command(mut_arg("trust", |trust| trust.required(true).help(TRUST_HELP)))]
pub struct VerifyCommand {
    #[command(flatten)]
    pub(crate) file: FileArgs,
}

const TRUST_HELP: &str = "Your trust policy file. Do not use one that arrived with FILE";

#[cfg(all(test, feature = "watch"))]
mod tests {
    use std::time::Duration;

    use super::*;

    fn parse(line: &str) -> Result<Command, clap::Error> {
        #[derive(clap::Parser)]
        struct Program {
            #[command(subcommand)]
            command: Command,
        }
        let words = ["candor-audit"].into_iter().chain(line.split(' '));
        clap::Parser::try_parse_from(words).map(|Program { command }| command)
    }

    #[test]
    fn every_duration_flag_takes_the_common_grammar() {
        let expected = Duration::from_mins(90);
        let ledger = parse("ledger dir --trust policy --max-age 1h30m --max-unwitnessed 90min");
        let Ok(Command::Shared(SharedCommand::Ledger(args))) = &ledger else {
            panic!("{ledger:?}");
        };

        assert_eq!([args.max_age, args.max_unwitnessed], [Some(expected); 2]);
        let interval = |text| match parse(&format!("watch --state s --init n --interval {text}")) {
            Ok(Command::Shared(SharedCommand::Watch(args))) => Some(args.interval),
            _ => None,
        };
        let parsed = ["1h30m", "5400", "0", "0s", "1.5"].map(interval);
        assert_eq!(parsed, [Some(expected), Some(expected), None, None, None]);
    }
}
