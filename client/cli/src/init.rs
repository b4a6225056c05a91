//! `candor ops init`: the flags that describe a deployment, and the summary of a run.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::anyhow;
use candor_admin::Cluster;
use candor_admin::cluster::CALL_TIMEOUT;
use candor_admin::init::{
    self, Change, ChartChanges, Host, HostChanges, Options, Report, Role, names,
};
use candor_client::access::messages::TokenStatus;
use candor_gateway::Settings;
use candor_local::serve::Handover;
use clap::{Args, ValueEnum};
use serde_json::{Value, json};

use crate::common::output::{Lines, Output};
use crate::common::session::{block_on, read_text};

/// Write the certificates, keys, tokens, configurations and units of a deployment.
///
/// Each host gets a directory with only the secrets that it needs, and a script that installs and
/// starts its services. Only `--rotate-tokens` connects to the cluster.
///
/// `operator/deployment.toml` there describes the hosts and their settings. Edit it, or pass what
/// changes as flags. A run never loses a secret, or an edit of a host's files.
#[derive(Args)]
#[command(after_help = "\
Examples:
  candor ops init --origin ledger.example.net/audit --tenant acme --services ai.example.net \\
    node-1.example.net node-2.example.net node-3.example.net
  candor ops init node-4.example.net
  candor ops init --replace node-2.example.net=node-5.example.net
  candor ops init --renew
  candor ops init --rotate-ca start")]
pub(crate) struct Arguments {
    /// Directory of the deployment.
    #[arg(long, value_name = "DIR", default_value = "deployment")]
    folder: PathBuf,
    /// Continue the ledger of `candor serve` in this directory. Its node moves to the first NODE.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["origin", "tenant", "platform"])]
    from: Option<PathBuf>,
    /// Issue all certificates again, for the same keys. They are valid for a year.
    #[arg(long)]
    renew: bool,
    /// Replace the CA in three steps. Install the hosts after each.
    #[arg(long, value_name = "STEP", value_enum)]
    rotate_ca: Option<Step>,
    /// Replace all tokens that `candor ops init` has issued, in three steps. Install the hosts after each.
    #[arg(long, value_name = "STEP", value_enum)]
    rotate_tokens: Option<Step>,
    /// Replace revoked and expired tokens too, so that their holders get access again. The cluster is
    /// then not asked.
    #[arg(long, requires = "rotate_tokens")]
    replace_revoked: bool,
    /// File with the provider's API key, for the gateways. Without one, callers bring their own.
    #[arg(long, value_name = "FILE")]
    upstream_key_file: Option<PathBuf>,
    #[command(flatten)]
    change: ChangeFlags,
}

#[derive(Args)]
struct ChangeFlags {
    /// Host name or IP address of each node. A later run adds those that are new.
    #[arg(value_name = "NODE", value_parser = names::host)]
    nodes: Vec<String>,
    /// Permanent name of the ledger, such as `ledger.example.net/audit`. Required in the first run.
    #[arg(long, value_parser = names::origin)]
    origin: Option<String>,
    /// Tenant of the gateway and the console. Required in the first run.
    #[arg(long, value_parser = names::tenant)]
    tenant: Option<String>,
    /// What runs the processes. Default: systemd.
    #[arg(long, value_enum)]
    platform: Option<Platform>,
    /// Create a token that can only call the gateway. Repeatable. Default: one named `app`.
    #[arg(long = "application", value_name = "NAME", value_parser = names::application)]
    applications: Vec<String>,
    /// Base URL of the model provider. Default: `https://api.openai.com/v1`.
    #[arg(long, value_name = "URL", value_parser = names::web_url)]
    upstream: Option<String>,
    /// Comma-separated custom record fields that are permanent. Default: none, so all are erasable.
    #[arg(long, value_name = "FIELDS", value_parser = names::field)]
    permanent_fields: Option<String>,
    /// Bucket for backups, such as `s3://backups/candor`. Default: the disk of the backup's host.
    #[arg(long, value_name = "URL", value_parser = names::bucket)]
    backup_to: Option<String>,
    /// Bucket for daily anchors. Default: the disk of the anchor's host.
    #[arg(long, value_name = "URL", value_parser = names::bucket)]
    anchors_to: Option<String>,
    /// OTLP/HTTP receiver for the feed. Default: a file on the feed's host.
    #[arg(long, value_name = "URL", value_parser = names::web_url)]
    feed_to: Option<String>,
    /// Add a name to the certificates of a role, as in `gateway=ai.example.com`. Repeatable.
    #[arg(long = "alias", value_name = "ROLE=NAME", value_parser = names::alias)]
    aliases: Vec<(Role, String)>,
    /// Use another port, as in `gateway=8443`. The names are client, peer and http for the nodes, and
    /// anchor, index, backup, gateway and console. Repeatable.
    #[arg(long = "port", value_name = "NAME=NUMBER", value_parser = init::parse_port)]
    ports: Vec<(init::Port, u16)>,
    #[command(flatten)]
    hosts: HostFlags,
    #[command(flatten)]
    chart: ChartFlags,
}

#[derive(Args)]
#[command(next_help_heading = "Hosts")]
struct HostFlags {
    /// Host of the gateway, the console, the anchor and the backup, unless they have their own.
    #[arg(long, value_name = "HOST", value_parser = names::host)]
    services: Option<String>,
    /// Host of a gateway. Repeatable.
    #[arg(long, value_name = "HOST", value_parser = names::host)]
    gateway: Vec<String>,
    /// Host of the console.
    #[arg(long, value_name = "HOST", value_parser = names::host)]
    console: Option<String>,
    /// Host of the anchor and the index.
    #[arg(long, value_name = "HOST", value_parser = names::host)]
    anchor: Option<String>,
    /// Host of the backup. The anchor's is best.
    #[arg(long, value_name = "HOST", value_parser = names::host)]
    backup: Option<String>,
    /// Host of the feed, which sends all entries to a log system.
    #[arg(long, value_name = "HOST", value_parser = names::host)]
    feed: Option<String>,
    /// Give a lost host's roles to a new machine, with a new node ID, keys and tokens. Repeatable.
    #[arg(long, value_name = "HOST[=NEW]", value_parser = names::replacement)]
    replace: Vec<(String, String)>,
    /// Remove a host, and its tokens. Repeatable.
    #[arg(long, value_name = "HOST", value_parser = names::host)]
    remove: Vec<String>,
}

#[derive(Args)]
#[command(next_help_heading = "Kubernetes")]
struct ChartFlags {
    /// Name of the Helm release. Default: candor.
    #[arg(long, value_name = "NAME", value_parser = names::label)]
    release: Option<String>,
    /// Namespace of the release. Default: default.
    #[arg(long, value_name = "NAME", value_parser = names::label)]
    namespace: Option<String>,
    /// Number of nodes. Default: 3.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..))]
    replicas: Option<u8>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Platform {
    /// Machines with systemd.
    Systemd,
    /// The containers of `deploy/docker/compose.yaml`.
    Compose,
    /// The Helm chart: writes its Secrets and values.
    Kubernetes,
}

#[derive(Clone, Copy, ValueEnum)]
enum Step {
    /// Create the new ones, and have them accepted too.
    Start,
    /// Use the new ones.
    Switch,
    /// Stop accepting the old ones.
    Finish,
}

impl From<Step> for init::Step {
    fn from(step: Step) -> Self {
        match step {
            Step::Start => Self::Start,
            Step::Switch => Self::Switch,
            Step::Finish => Self::Finish,
        }
    }
}

impl From<ChangeFlags> for Change {
    fn from(flags: ChangeFlags) -> Self {
        Self {
            nodes: flags.nodes,
            origin: flags.origin,
            tenant: flags.tenant,
            platform: flags.platform.map(Into::into),
            applications: flags.applications,
            upstream: flags.upstream,
            permanent_fields: flags.permanent_fields,
            backup_to: flags.backup_to,
            anchors_to: flags.anchors_to,
            feed_to: flags.feed_to,
            aliases: flags.aliases,
            ports: flags.ports,
            hosts: flags.hosts.into(),
            chart: flags.chart.into(),
        }
    }
}

impl From<HostFlags> for HostChanges {
    fn from(flags: HostFlags) -> Self {
        Self {
            services: flags.services,
            gateway: flags.gateway,
            console: flags.console,
            anchor: flags.anchor,
            backup: flags.backup,
            feed: flags.feed,
            replace: flags.replace,
            remove: flags.remove,
        }
    }
}

impl From<ChartFlags> for ChartChanges {
    fn from(flags: ChartFlags) -> Self {
        Self {
            release: flags.release,
            namespace: flags.namespace,
            replicas: flags.replicas,
        }
    }
}

impl From<Platform> for init::Platform {
    fn from(platform: Platform) -> Self {
        match platform {
            Platform::Systemd => Self::Systemd,
            Platform::Compose => Self::Compose,
            Platform::Kubernetes => Self::Kubernetes,
        }
    }
}

/// Runs `candor ops init`.
pub(crate) fn run(arguments: Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let (handover, existing) = arguments
        .from
        .map(|directory| block_on(Handover::begin(&directory)))
        .transpose()?
        .unzip();

    let options = Options {
        existing,
        folder: arguments.folder,
        renew: arguments.renew,
        rotate_ca: arguments.rotate_ca.map(Into::into),
        rotate_tokens: arguments.rotate_tokens.map(Into::into),
        replace_revoked: arguments.replace_revoked,
        list_active_tokens,
        check_gateway,
        upstream_key_file: arguments.upstream_key_file,
        change: arguments.change.into(),
    };
    init::run(&options, |report| {
        let mut warnings: Vec<_> = report.warnings().iter().map(ToString::to_string).collect();
        if let Some(handover) = handover {
            warnings.extend(handover.left_behind(options.change.backup_to.as_deref())?);
            handover.finish(&options.folder)?;
        }
        output.print(report_json(report, &warnings), || {
            report_text(report, &warnings, &options.folder)
        })
    })
}

fn list_active_tokens(config: &Path) -> anyhow::Result<Vec<String>> {
    let connection = candor_client::Connection::read(config)?;
    let operator_token = read_text(&config.with_file_name("operator.token"))?;
    let cluster = Cluster {
        nodes: connection.endpoints,
        token: operator_token.trim().to_owned(),
        tls: connection.tls,
        timeout: CALL_TIMEOUT,
    };

    let mut tokens = block_on(async { Ok(cluster.admin_client().await?.admin().tokens().await?) })?;
    tokens.retain(|token| token.status() == TokenStatus::Active);
    Ok(tokens.into_iter().map(|token| token.id).collect())
}

fn check_gateway(text: &str) -> anyhow::Result<()> {
    let settings = Settings::parse(text).map_err(|error| anyhow!("{}", error.message()))?;
    settings.validate().map_err(anyhow::Error::msg)
}

fn report_json(report: &Report<'_>, warnings: &[String]) -> Value {
    let hosts = report.plan.hosts.iter().map(|host| {
        json!({
            "name": host.name,
            "node_id": host.node_id,
            "roles": host.roles,
            "directory": report.path(&host.directory()),
            "changed": report.is_changed(host),
        })
    });
    let offline = report.offline_paths().map(|(path, _)| path);
    json!({
        "origin": report.plan.origin,
        "hosts": hosts.collect::<Vec<_>>(),
        "has_policy": report.has_policy,
        "removed_nodes": report.plan.leaving,
        "offline": offline.collect::<Vec<_>>(),
        "next_steps": report.next_steps(),
        "notes": report.notes(),
        "warnings": warnings,
    })
}

fn report_text(report: &Report<'_>, warnings: &[String], folder: &Path) -> String {
    let mut text = Lines::default();
    let folder = folder.display();
    match report.changed_file_count() {
        0 => text.push(format_args!("`{folder}` is up to date\n")),
        1 => text.push(format_args!("wrote 1 file to `{folder}`\n")),
        count => text.push(format_args!("wrote {count} files to `{folder}`\n")),
    }

    let hosts = report.plan.hosts.iter();
    push_table(
        &mut text,
        hosts.map(|host| (host.name.clone(), describe_roles(host))),
    );

    for (index, note) in report.notes().iter().enumerate() {
        let gap = if index == 0 { "\n" } else { "" };
        text.push(format_args!("{gap}{note}"));
    }

    let steps = report.next_steps();
    if !steps.is_empty() {
        text.push("\nNext:");
    }

    for (number, step) in (1..).zip(steps) {
        text.push(format_args!("  {number}. {step}"));
    }

    text.push("\nThen take these offline. A later `candor ops init` needs them back:");
    push_table(&mut text, report.offline_paths());

    for (index, warning) in warnings.iter().enumerate() {
        let gap = if index == 0 { "\n" } else { "" };
        text.push(format_args!("{gap}warning: {warning}"));
    }
    text.into_text()
}

fn describe_roles(host: &Host) -> String {
    let describe = |role: &Role| match (role, host.node_id) {
        (Role::Node, Some(id)) => format!("node {id}"),
        _ => role.name().to_owned(),
    };
    let roles: Vec<_> = host.roles.iter().map(describe).collect();
    roles.join(", ")
}

fn push_table(text: &mut Lines, rows: impl Iterator<Item = (String, String)>) {
    let rows: Vec<_> = rows.collect();
    let width = rows.iter().map(|(label, _)| label.len()).max().unwrap_or(0);
    for (label, value) in rows {
        text.push(format_args!("  {label:width$}  {value}"));
    }
}
