//! The commands that the console's program carries out. It is a separate download, because its query
//! engine is larger than the rest of Candor.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};

use anyhow::{Context as _, bail};
use clap::Args;

use crate::common::output::Output;

const PROGRAM: &str = "candor-console";

#[derive(Args)]
#[command(disable_help_flag = true)]
pub(crate) struct Arguments {
    /// Pass `--help` to see the arguments. This command needs the console to be installed.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

impl Arguments {
    /// Replaces this process, so that signals, streams and the exit status are the command's own.
    /// `group` is what the user typed before the console's `command`, for the usage line.
    pub(crate) fn run(
        self,
        group: &str,
        command: &[&str],
        output: Output,
    ) -> anyhow::Result<ExitCode> {
        // The one beside this program has the same version.
        let sibling = std::env::current_exe()?.with_file_name(PROGRAM);
        let mut console = Command::new(if sibling.is_file() {
            sibling
        } else {
            PROGRAM.into()
        });

        console.arg0(group).arg("--for-candor");
        if output == Output::Json {
            console.arg("--output=json");
        }
        let error = console.args(command).args(self.arguments).exec();

        if error.kind() == ErrorKind::NotFound {
            bail!(
                "this command needs the console, which is not installed: run `pip install ./client` \
                 in a clone of Candor, or install `{PROGRAM}` from the files of a release \
                 (docs/start/install.md)"
            );
        }
        Err(error).with_context(|| format!("cannot run `{PROGRAM}`"))
    }
}

/// Puts `--` before the console's arguments, so that it gets all of them, even `--output csv`. It
/// also has the only help on them.
pub(crate) fn escape_arguments(root: &clap::Command, mut argv: Vec<OsString>) -> Vec<OsString> {
    let mut command = root;
    let end = argv.iter().skip(1).position(|word| {
        command = command.find_subcommand(word).unwrap_or(command);
        command.is_disable_help_flag_set()
    });
    let Some(end) = end else {
        return argv;
    };

    let arguments = argv.split_off(end + 2);
    let wants_help = argv.iter().any(|word| word == "help");
    argv.retain(|word| word != "help");
    argv.push("--".into());
    argv.extend(arguments);
    if wants_help {
        argv.push("--help".into());
    }
    argv
}
