//! `candor backup`: copies everything that a cluster has recorded, and audits the copy before
//! publishing it.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use candor_client::Config;
use candor_client::internal::owner::{self, find_config};
use candor_ledger::policy::Policy;
use candor_ledger::time::Micros;
#[cfg(feature = "server")]
use candor_node::process;
use candor_runtime::duration;
use candor_services::backup::{
    self, Branch, Branches, Created, Generation, Location, Options, Retention,
};
use candor_storage::Storage;
use clap::{Args, Subcommand};
use comfy_table::Table;
use comfy_table::presets::NOTHING;
use serde_json::json;

use crate::cluster::kept_policies;
use crate::common::output::{Count, Output, progress_bar};
use crate::common::session::{Connection, block_on, read_text};

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Create a backup, or add a generation for the cluster's latest checkpoint.
    ///
    /// A run copies and audits what is new, while the cluster is serving. It checks that every
    /// earlier file exists, verifies a share of them, and repairs damage from the cluster. An
    /// interrupted run is resumed by the next. Requires a token with the `backup` right. To back up
    /// continuously, add `[backup]` to the configuration of `candor ops anchor`.
    #[command(after_help = "\
Examples:
  candor backup create /backups/candor --config backup.toml
  candor backup create s3://backups/candor --config backup.toml --verify-every 7d --rehearse-every 30d")]
    Create(Box<CreateArgs>),
    /// Choose the directory or cluster that continues the ledger: a copy, or one of two after a restore.
    ///
    /// Every other directory of this ledger then records nothing, and another cluster raises an alarm
    /// until you stop it. What was recorded or erased only there is not carried over.
    #[cfg(feature = "server")]
    #[command(after_help = "\
Examples:
  candor backup choose ledger
  candor backup choose s3://backups/candor --config backup.toml")]
    Choose {
        /// Directory of the ledger; or the location of the backup, for the cluster of --config.
        #[arg(value_name = "DIR", default_value = owner::DEFAULT_DIRECTORY)]
        directory: PathBuf,
        #[command(flatten)]
        connection: Box<Connection>,
    },
    /// Create the recovery key of a ledger's directory. Its backup then holds its keys, encrypted.
    ///
    /// `candor serve --backup` does this for a new backup.
    #[cfg(feature = "server")]
    Key {
        /// Directory of the ledger.
        #[arg(value_name = "DIR", default_value = owner::DEFAULT_DIRECTORY)]
        directory: PathBuf,
    },
    /// List the generations and branches of a backup, as its manifests state them.
    List {
        #[command(flatten)]
        backup: ListArgs,
        /// The branch whose generations are listed. Default: the one that was last written to.
        #[arg(long, value_name = "NAME")]
        branch: Option<String>,
    },
    /// Try what a backup needs of a location: write, read, list, lock, versions and delete.
    Probe(ListArgs),
    /// Audit a backup and check each stored output against its entry.
    Verify(VerifyArgs),
    /// Restore a backup into a new data directory, auditing it on the way.
    ///
    /// The newest generation is continued with all that a continuous backup added since, and with
    /// the verified entries of other copies.
    #[cfg(feature = "server")]
    #[command(after_help = "\
Examples:
  candor backup restore --from s3://backups/candor --trust policy --node-config node-4.toml
  candor backup restore --from backups --trust policy --node-config node-4.toml --reapply-from ledger.jsonl")]
    Restore(RestoreArgs),
}

#[derive(Args)]
pub(crate) struct CreateArgs {
    /// Backup directory (created if missing), or `s3://`, `az://` or `gs://` with a bucket and prefix.
    #[arg(value_name = "LOCATION")]
    location: String,
    /// Refer to the entry files in the nodes' archive in place of copying them. A restore then needs
    /// the archive.
    #[arg(long, value_name = "LOCATION")]
    archive: Option<String>,
    /// Keep this many of the newest generations.
    #[arg(long, value_name = "N", default_value_t = Retention::DEFAULT.last)]
    keep_last: usize,
    /// Keep the last generation of each of this many days.
    #[arg(long, value_name = "N", default_value_t = Retention::DEFAULT.daily)]
    keep_daily: usize,
    /// Keep the last generation of each of this many months.
    #[arg(long, value_name = "N", default_value_t = Retention::DEFAULT.monthly)]
    keep_monthly: usize,
    /// Also verify the backup once in this time, such as `7d`. Above 64 MiB, each run verifies a share.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    verify_every: Option<Duration>,
    /// Also restore the backup into a temporary directory, if no run has for this long. Above
    /// 64 MiB, read back a sample instead.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    rehearse_every: Option<Duration>,
    /// Where that temporary directory is made.  Default: `$TMPDIR`.
    #[arg(long, value_name = "DIR", requires = "rehearse_every")]
    scratch: Option<PathBuf>,
    /// Warn, and do not fail, while the bucket refuses to delete a file with erased contents.
    #[arg(long)]
    accept_retained: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args)]
pub(crate) struct ListArgs {
    /// Backup directory or bucket.
    #[arg(value_name = "LOCATION")]
    location: String,
}

#[derive(Args)]
pub(crate) struct VerifyArgs {
    /// Backup directory or bucket.
    #[arg(value_name = "LOCATION")]
    location: String,
    /// The nodes' archive, if the backup was created with `--archive`.
    #[arg(long, value_name = "LOCATION")]
    archive: Option<String>,
    /// Keep the audit's state in this directory. Default: `$TMPDIR`, above 100,000 entries.
    #[arg(long, value_name = "DIR")]
    scratch: Option<PathBuf>,
    #[command(flatten)]
    trust: TrustArgs,
}

#[cfg(feature = "server")]
#[derive(Args)]
pub(crate) struct RestoreArgs {
    /// Backup directory or bucket.
    #[arg(long, value_name = "LOCATION")]
    from: String,
    /// The generation to restore, from `candor backup list`. Default: the newest, continued.
    #[arg(long, value_name = "N")]
    generation: Option<u64>,
    /// The nodes' archive, if the backup was created with `--archive`.
    #[arg(long, value_name = "LOCATION")]
    archive: Option<String>,
    /// Configuration of the new node. Restores into its data directory, and makes it the only member,
    /// as `candor ops node recover --force-new-cluster` does.
    #[arg(long, value_name = "FILE", conflicts_with = "folder")]
    node_config: Option<PathBuf>,
    /// Only write this data directory. It must be empty, except for the log keys.
    #[arg(long, value_name = "DIR", required_unless_present = "node_config")]
    folder: Option<PathBuf>,
    /// Restore for practice. The ledger will say so, and cannot be backed up to the same location.
    #[arg(long)]
    drill: bool,
    /// Keep the audit's state in this directory. Default: `$TMPDIR`, above 100,000 entries.
    #[arg(long, value_name = "DIR")]
    scratch: Option<PathBuf>,
    /// Continue with the entries of a copy that survived: a feed's file, an export, a stopped node's
    /// data directory or a newer backup; or prove more of them with a checkpoint file or a watcher's
    /// directory. Erasures, revocations and holds that no checkpoint proves are repeated. Repeatable.
    #[arg(long, value_name = "SOURCE")]
    reapply_from: Vec<String>,
    /// Follow an earlier restore that the policy lacks. Without the flag, the command prints its ID.
    /// Repeatable.
    #[arg(long, value_name = "ID", value_parser = crate::cluster::parse_recovery_id)]
    accept_recovery: Vec<String>,
    #[command(flatten)]
    trust: TrustArgs,
}

/// The flags that select the trust policy for an audit.
#[derive(Args)]
struct TrustArgs {
    /// Trust policy file. Default: the policy in the client configuration.
    #[arg(long, value_name = "FILE")]
    trust: Option<PathBuf>,
    /// Client configuration file. Default: `$CANDOR_CONFIG`, then `./.candor-dev/client.toml`,
    /// then `./ledger`.
    #[arg(long, value_name = "FILE", conflicts_with = "trust")]
    config: Option<PathBuf>,
    /// The branch, from `candor backup list`. Default: the one that the policy is for.
    #[arg(long, value_name = "NAME")]
    branch: Option<String>,
}

impl TrustArgs {
    /// Returns the policy for this backup, which may be one that a recovery has kept.
    async fn policy_for(&self, branches: &Branches) -> anyhow::Result<Policy> {
        let current = self.policy()?;
        let kept = match &self.trust {
            Some(path) => kept_policies::read(path)?,
            None => Vec::new(),
        };
        if kept.is_empty() {
            return Ok(current);
        }

        let mut policies = vec![current];
        for (path, text) in &kept {
            policies.push(
                Policy::parse(text).with_context(|| format!("cannot use `{}`", path.display()))?,
            );
        }
        let chosen = branches
            .choose_policy(&policies, self.branch.as_deref())
            .await
            .unwrap_or(0);
        if let Some((path, _)) = chosen
            .checked_sub(1)
            .and_then(|position| kept.get(position))
        {
            eprintln!(
                "using `{}`, because this backup ends before the last recovery",
                path.display()
            );
        }
        Ok(policies.swap_remove(chosen))
    }

    fn policy(&self) -> anyhow::Result<Policy> {
        if let Some(path) = &self.trust {
            return Ok(Policy::parse(&read_text(path)?)?);
        }

        // A directory's policy is also its recipients'. But a backup gets each entry before the
        // witnesses do, so a sound one can lack their cosignatures.
        let config = find_config(self.config.as_deref())?;
        let policy = Policy::parse(&Config::read(&config)?.policy)?;
        if candor_client::internal::LedgerDirectory::exists_beside(&config) {
            return Ok(policy.without_witnessed());
        }
        Ok(policy)
    }
}

pub(crate) fn run(command: &Command, output: Output) -> anyhow::Result<ExitCode> {
    match command {
        Command::Create(args) => block_on(Box::pin(create(args, output))),
        #[cfg(feature = "server")]
        Command::Choose {
            directory,
            connection,
        } => choose(directory, connection, output),
        #[cfg(feature = "server")]
        Command::Key { directory } => create_key(directory, output),
        Command::List { backup, branch } => block_on(list(backup, branch.as_deref(), output)),
        Command::Probe(args) => block_on(probe(args, output)),
        Command::Verify(args) => block_on(Box::pin(verify(args, output))),
        #[cfg(feature = "server")]
        Command::Restore(args) => block_on(Box::pin(restore(args, output))),
    }
}

async fn create(args: &CreateArgs, output: Output) -> anyhow::Result<ExitCode> {
    let create_if_missing = true;
    let location = Location::open(&args.location, args.archive.as_deref(), create_if_missing)?;
    // A missing directory fails the trial, and must not keep the generation from being published.
    let location = location.with_scratch(args.scratch.clone().filter(|path| path.is_dir()));

    let mut connection = args.connection.clone();
    connection.prefer(owner::OPERATOR);
    let settings = connection.settings()?;
    let tls = connection.tls.files(Some(&connection.file()?))?;
    let options = Options {
        retention: Retention {
            last: args.keep_last,
            daily: args.keep_daily,
            monthly: args.keep_monthly,
        },
        verify_every: args.verify_every,
        rehearse_every: args.rehearse_every,
        scratch: args.scratch.clone(),
        accept_retained: args.accept_retained,
    };

    let created = backup::create(&settings, tls, &location, &options, &progress_callback()).await?;
    for warning in &created.warnings {
        eprintln!("warning: {warning}");
    }

    let backup = created.backup;
    let fields = json!({
        "generation": backup.generation,
        "entries": backup.entries,
        "new_entries": created.new_entries,
        "new_outputs": created.new_outputs,
        "missing_outputs": backup.missing_outputs,
        "sealed": time_text(backup.sealed),
        "repaired": created.repaired,
        "verified": created.verified,
        "rehearsed": created.rehearsed,
        "bytes_read": created.bytes_read,
        "bytes_written": created.bytes_written,
        "bytes_verified": created.bytes_verified,
        "warnings": created.warnings,
    });
    output.print(fields, || describe(&created))
}

fn describe(created: &Created) -> String {
    let backup = created.backup;
    let total = Count(backup.entries);
    let entries = Count(created.new_entries);
    let outputs = Count(created.new_outputs);
    let generation = backup.generation;
    let mut lines = vec![format!(
        "proved; entries: {total}, new: {entries}; new outputs: {outputs}; generation: {generation}"
    )];

    let repaired = |damage| format!("repaired: {damage}");
    lines.extend(created.repaired.iter().map(repaired));
    if created.rehearsed {
        lines.push("all of the backup was verified, and restored on trial".to_owned());
    } else if created.verified {
        lines.push("all of the backup was verified".to_owned());
    }
    lines.join("\n") + &describe_missing_outputs(backup.missing_outputs)
}

async fn list(args: &ListArgs, name: Option<&str>, output: Output) -> anyhow::Result<ExitCode> {
    let branches = Branches::read(&Location::open(&args.location, None, false)?).await?;
    let branch = name.map_or(Ok(branches.last_written()), |name| branches.named(name))?;
    let (status, generations) = backup::list(branch.location.storage()).await?;
    name_branches(&branches, branch);

    let generation_json = |generation: &Generation| {
        let created = time_text(generation.created());
        json!({"generation": generation.number, "entries": generation.entries, "created": created})
    };
    let fields = json!({
        "generations": generations.iter().map(generation_json).collect::<Vec<_>>(),
        "branch": branch.name,
        "branches": branches.all().map(|branch| &branch.name).collect::<Vec<_>>(),
        "verified": time_text(status.verified),
        "rehearsed": time_text(status.rehearsed),
    });

    output.print(fields, || {
        let mut table = Table::new();
        table.load_style(NOTHING);
        table.set_header(["generation", "created", "entries"]);
        for generation in &generations {
            let created = format_time(generation.created(), "unknown");
            let entries = Count(generation.entries);
            table.add_row([generation.number.to_string(), created, entries.to_string()]);
        }

        let verified = format_time(status.verified, "never");
        let rehearsed = format_time(status.rehearsed, "never");
        let table = table.trim_fmt();
        if status.is_checked_in_shares {
return format!("{table}\nverified in part: {verified}\nread back in part: {rehearsed}\nfor all of it, run `candor backup verify`");
}
if status.is_checked_in_shares {
    return format!("{table}\nverified in part: {verified}\nsampled, not restored: {rehearsed}");
}
format!("{table}\nverified in full: {verified}\nrestored on trial: {rehearsed}")
    })
}

async fn probe(args: &ListArgs, output: Output) -> anyhow::Result<ExitCode> {
    let probed = Storage::open(&args.location, true)?.probe().await?;
    let lock_s = probed.lock.map(|lock| lock.as_secs());
    let fields = json!({ "versions": probed.has_versions, "lock_s": lock_s });
    output.print(fields, || probed.to_string())
}

async fn verify(args: &VerifyArgs, output: Output) -> anyhow::Result<ExitCode> {
    let location = Location::open(&args.location, args.archive.as_deref(), false)?;
    let location = location.with_scratch(args.scratch.clone());
    let branches = Branches::read(&location).await?;
    let policy = args.trust.policy_for(&branches).await?;
    let branch = match &args.trust.branch {
        Some(name) => branches.named(name)?,
        None => branches.of_policy(&policy),
    };
    name_branches(&branches, branch);

    let verified = backup::verify(&branch.location, &policy, &progress_callback()).await?;
    if verified.is_tail_uncertain {
        eprintln!(
            "warning: cannot list the bucket's old versions, so it is unknown whether the newest \
             entries were deleted"
        );
    }

    let backup = verified.backup;
    let fields = json!({
        "generation": backup.generation,
        "entries": backup.entries,
        "outputs": verified.outputs,
        "tail_uncertain": verified.is_tail_uncertain,
        "missing_outputs": backup.missing_outputs,
        "sealed": time_text(backup.sealed),
    });
    output.print(fields, || {
        let entries = Count(backup.entries);
        let outputs = Count(verified.outputs);
        format!("proved; entries: {entries}; outputs: {outputs}")
            + &describe_missing_outputs(backup.missing_outputs)
    })
}

#[cfg(feature = "server")]
async fn restore(args: &RestoreArgs, output: Output) -> anyhow::Result<ExitCode> {
    let location = Location::open(&args.from, args.archive.as_deref(), false)?;
    let location = location.with_scratch(args.scratch.clone());
    let branches = Branches::read(&location).await?;
    let policy = args.trust.policy_for(&branches).await?;
    let (branch, policy) = branches
        .for_restore(&policy, args.trust.branch.as_deref(), &args.accept_recovery)
        .await?;
    name_branches(&branches, branch);

    let folder = match &args.node_config {
        Some(config) => process::Settings::read(config)?.folder,
        None => args.folder.clone().unwrap_or_default(),
    };
    let request = backup::RestoreRequest {
        folder: &folder,
        generation: args.generation,
        reapply_from: &args.reapply_from,
    };

    let restored = if args.drill {
        backup::restore_as_drill(&branch.location, &policy, request, &progress_callback()).await?
    } else {
        backup::restore(&branch.location, &policy, request, &progress_callback()).await?
    };
    for warning in &restored.warnings {
        eprintln!("warning: {warning}");
    }

    if let Some(config) = &args.node_config {
        let recover =
            async { anyhow::Ok(process::open_survivor(config)?.force_new_cluster().await?) };
        let advice = "the backup is restored, but its node cannot start: correct this, and run \
                      `candor ops node recover --force-new-cluster`";
        recover.await.map_err(|error| error.context(advice))?;
    }

    if !args.drill && output == Output::Table {
        eprintln!(
            "With its first change, this ledger succeeds the one that made the backup. For practice, \
             use `--drill`."
        );
    }

    let backup = restored.backup;
    let folder = folder.display();
    let fields = json!({
        "generation": backup.generation,
        "entries": backup.entries,
        "outputs": restored.outputs,
        "missing_outputs": backup.missing_outputs,
        "continued_entries": restored.continued_entries,
        "lost_values": restored.lost_values,
        "sealed": time_text(backup.sealed),
        "later_entries_to_repeat": restored.entries_to_reapply,
        "warnings": restored.warnings,
    });
    output.print(fields, || {
        let entries = Count(backup.entries);
        let outputs = Count(restored.outputs);
        let missing = describe_missing_outputs(backup.missing_outputs);
        let reapplied = match restored.entries_to_reapply {
            0 => String::new(),
            count => format!("\nlater erasures and revocations to reapply at startup: {count}"),
        };
        format!("proved and restored to `{folder}`; entries: {entries}; outputs: {outputs}")
            + &missing
            + &reapplied
    })
}

/// Returns a callback that draws a progress bar, which is cleared when it is dropped.
pub(crate) fn progress_callback() -> impl Fn(u64, u64) + Sync {
    let bar = progress_bar(0, "entries");
    move |done, total| {
        if bar.length() != Some(total) {
            bar.set_length(total);
        }
        bar.set_position(done);
    }
}

fn name_branches(branches: &Branches, used: &Branch) {
    if let Some(list) = branches.describe(used) {
        eprintln!("{list}\n");
    }
}

pub(crate) fn format_time(time: Option<Micros>, fallback: &str) -> String {
    match time_text(time) {
        // The first 19 characters end with the seconds.
        Some(text) => format!("{:.19} UTC", text.replace('T', " ")),
        None => fallback.to_owned(),
    }
}

fn time_text(time: Option<Micros>) -> Option<String> {
    time.map(|time| time.to_string())
}

pub(crate) fn describe_missing_outputs(missing: u64) -> String {
    match missing {
        0 => String::new(),
        1 => "\n1 output is missing: no node had it".to_owned(),
        count => format!(
            "\n{count} outputs are missing: no node had them, or a later erasure removed them"
        ),
    }
}

/// Runs `candor backup key`.
#[cfg(feature = "server")]
fn create_key(directory: &std::path::Path, output: Output) -> anyhow::Result<ExitCode> {
    let file = candor_local::serve::create_recovery_key(directory)?;
    // Its server stores the keys, or says that it could not.
    crate::common::local_ledger::open_beside(&directory.join("client.toml"))?;

    output.print(json!({ "file": file }), || {
        format!(
            "wrote `{}`: move it off this machine, because no restore works without it",
            file.display()
        )
    })
}

#[cfg(feature = "server")]
fn choose(
    directory: &std::path::Path,
    connection: &Connection,
    output: Output,
) -> anyhow::Result<ExitCode> {
    if !candor_client::internal::LedgerDirectory::exists(directory) && connection.is_configured() {
        return block_on(choose_cluster(
            &directory.to_string_lossy(),
            connection,
            output,
        ));
    }

    let rivals = block_on(candor_local::serve::choose(
        directory,
        &std::env::current_exe()?,
    ))?;
    // Its server brings the backup up to date.
    crate::common::local_ledger::open_beside(&directory.join("client.toml"))?;

    output.print(json!({ "ended": rivals }), || {
        let mut lines = vec![format!("`{}` continues the ledger.", directory.display())];
        for rival in &rivals {
            lines.push(format!(
                "This ends {rival}. Repeat here what was recorded or erased only there, and then \
                 delete its directory."
            ));
        }
        lines.join("\n")
    })
}

#[cfg(feature = "server")]
async fn choose_cluster(
    location: &str,
    connection: &Connection,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let root = Location::open(location, None, false)?;
    anyhow::ensure!(
        backup::status(
            Branches::read(&root)
                .await?
                .last_written()
                .location
                .storage()
        )
        .await?
        .is_some(),
        "`{location}` is not a ledger's directory, and has no backup"
    );
    let tls = connection.tls.files(Some(&connection.file()?))?;
    let rivals = backup::choose_cluster(&connection.settings()?, tls, &root).await?;

    output.print(json!({ "ended": rivals }), || {
        let mut lines = vec!["This cluster continues the ledger.".to_owned()];
        for rival in &rivals {
            lines.push(format!(
                "This ends {rival}. Repeat here what was recorded or erased only there, and then \
                 stop its nodes and delete their data."
            ));
        }
        lines.join("\n")
    })
}
