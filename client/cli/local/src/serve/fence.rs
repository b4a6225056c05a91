//! Keeps a directory from signing once a restore has replaced it.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use candor_admin::doctor::describe_rival;
use candor_client::internal::LedgerDirectory;
use candor_client::{Config, Connection, Environment, LocalLedger, Source};
use candor_macros::compiled_once;
use candor_services::backup::{Location, Rival, Standing};
use candor_storage::file;
use tokio::time::Instant;

use super::backup::backup_location;
use super::node::Node;
use super::{layout, original};

/// The time between two looks at the backup. A bucket charges for each.
const DIRECTORY_POLL_INTERVAL: Duration = Duration::from_secs(3);
const BUCKET_POLL_INTERVAL: Duration = Duration::from_mins(1);

/// Looks for the working directory's rival.
#[derive(Default)]
pub(super) struct Fence {
    standing: Option<Standing>,
    next_poll: Option<Instant>,
}

impl Fence {
    pub(super) fn is_due(&self) -> bool {
        self.next_poll.is_none_or(|time| time <= Instant::now())
    }

    /// Asks the backup, and keeps its answer in the directory for when it cannot be reached.
    #[compiled_once]
    pub(super) async fn poll(&mut self, node: &Node) -> anyhow::Result<Option<Rival>> {
        self.next_poll = Some(Instant::now() + BUCKET_POLL_INTERVAL);
        let Some(location) = backup_location(Path::new("."))? else {
            return Ok(None);
        };
        if !location.contains("://") {
            self.next_poll = Some(Instant::now() + DIRECTORY_POLL_INTERVAL);
        }

        let standing = if let Some(standing) = &self.standing {
            standing
        } else {
            let root = Location::open(&location, None, false)?;
            let found = Standing::find(root, &node.cluster.source()?).await?;
            self.standing.insert(found)
        };

        let rival = standing.poll().await?;
        let must_stop = matches!(rival, Some(Rival::Chosen | Rival::Successor(_)));
        let directory = std::env::current_dir()?;
        let message = rival
            .as_ref()
            .map(|rival| describe_rival(rival, &directory));
        store(LedgerDirectory::RIVAL, message.as_deref())?;
        store(layout::FENCED, must_stop.then_some(""))?;
        Ok(rival)
    }
}

/// Returns why the working directory must not sign, by the last poll.
pub(super) fn refusal() -> Option<String> {
    let message = fs::read_to_string(LedgerDirectory::RIVAL).ok()?;
    let is_fenced = Path::new(layout::FENCED).exists();
    is_fenced.then(|| format!("this directory records nothing, because {message}"))
}

/// Makes a directory the one that continues its ledger. Returns the rivals that this ends.
#[compiled_once]
pub async fn choose(directory: &Path, program: &Path) -> anyhow::Result<Vec<String>> {
    anyhow::ensure!(
        LedgerDirectory::exists(directory),
        "`{}` is not a ledger's directory",
        directory.display()
    );
    let mut ended = Vec::new();
    if let Some(original) = original::of_copy(directory) {
        original::replace(directory, &original)?;
        ended.push(format!(
            "the original, which was in `{}`",
            original.path.display()
        ));
    }
    let Some(location) = backup_location(directory)? else {
        anyhow::ensure!(
            !ended.is_empty(),
            "the directory is no copy, and has no backup"
        );
        return Ok(ended);
    };

    let ledger = LocalLedger::open_with(directory, program).await?;
    let chosen = async {
        let file = directory.join(layout::OPERATOR_CLIENT);
        let config = Config::read(&file)?;
        let tls = Connection::read(&file)?
            .tls
            .context("`ca_file` is not set")?;
        let environment = Environment::real().with_tls(tls)?;
        let token = config.token.as_deref();
        let timeout = candor_admin::cluster::CALL_TIMEOUT;
        let source = Source::with_endpoints(environment, &config.endpoints, token, timeout)?;

        let root = Location::open(&location, None, false)?;
        Standing::find(root, &source).await?.choose().await
    };
    let rivals = chosen.await;
    ledger.close().await;
    ended.extend(rivals?);

    for name in [layout::FENCED, LedgerDirectory::RIVAL] {
        drop(fs::remove_file(directory.join(name)));
    }
    if directory.join(layout::RESTORED).exists() {
        file::replace(&directory.join(layout::RESTORED), "")?;
    }
    // Its next server then copies again what the others have erased from its branch.
    file::replace(&directory.join(layout::UNFINISHED), "")?;
    Ok(ended)
}

/// Makes a file have this text, or not exist.
fn store(name: &str, text: Option<&str>) -> std::io::Result<()> {
    if fs::read_to_string(name).ok().as_deref() == text {
        return Ok(());
    }
    match text {
        Some(text) => file::replace(Path::new(name), text),
        None => fs::remove_file(name),
    }
}
