//! The copy of the ledger: what is sealed is read from the nodes, proved, and kept.

use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Context as _;
use candor_client::{Client, RangeItem, VerifiedCheckpoint};
use candor_ledger::export::check::{ExportCheck, ExportQuestion};
use candor_ledger::export::{CHECKPOINT_FILE, Export, GENESIS_FILE, hidden_line};
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::compute::concat_batches;
use rustix::process::setpriority_process;
use tokio::task::block_in_place;

pub(crate) mod rows;
pub(crate) mod store;

use crate::replica::rows::{Row, first_of, schema, table};
use crate::replica::store::Store;

/// How often it is asked what is new.
pub(crate) const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The lowest priority of a thread.
const PATIENT: i32 = 19;

/// Segments on disk, and in memory the entries after them.
pub(crate) struct Copy {
    pub(crate) client: Client,
    store: Store,
    newest: Mutex<Newest>,
    /// Held by the one who reads from the nodes, while others ask what there is.
    refreshing: tokio::sync::Mutex<()>,
}

/// The entries that no segment has yet.
#[derive(Clone)]
struct Newest {
    first: Seq,
    batches: Vec<RecordBatch>,
    under: Option<Arc<VerifiedCheckpoint>>,
}

/// What the copy holds at one moment.
pub(crate) struct Seen {
    /// The first entry: not 0 where older ones were removed.
    pub(crate) first: Seq,
    /// The files, each with as many entries.
    pub(crate) segments: Vec<String>,
    pub(crate) newest: Vec<RecordBatch>,
    pub(crate) under: Arc<VerifiedCheckpoint>,
}

/// What came out when the copy was held against the ledger.
#[derive(Clone)]
pub(crate) enum Checked {
    Same(String),
    Differs(String),
}

impl Copy {
    pub(crate) fn open(client: Client, folder: &Path, entries: u64) -> anyhow::Result<Self> {
        let store = Store::open(folder, &ledger(&client), entries)?;
        Ok(Self {
            newest: Mutex::new(Newest::at(store.end())),
            client,
            store,
            refreshing: tokio::sync::Mutex::default(),
        })
    }

    /// Takes all that is sealed by now. Killed at any moment, it goes on where the segments end.
    pub(crate) async fn refresh(&self) -> anyhow::Result<()> {
        let _only = self.refreshing.lock().await;
        let under = self.client.checkpoint(None).await?;
        let mut newest = locked(&self.newest).clone();
        // Somebody may have deleted a damaged file, or another program written more.
        let end = self.store.end();
        if end != newest.first {
            newest = Newest::at(end);
        }
        while under.size().covers(newest.next()) {
            let (first, next) = (newest.first, newest.next());
            let end = first.0 + self.store.entries - 1;
            let last = under.size().last().map_or(end, |last| last.0.min(end));
            let rows = read(&self.client, next, Seq(last), &under).await?;
            newest.batches.push(table(next, &rows)?);
            if last == end {
                let whole = concat_batches(&schema(), &newest.batches)?;
                self.store.add(first, &whole)?;
                newest = Newest::at(self.store.end());
                eprintln!("{} of {} entries", end + 1, under.size());
            }
        }
        newest.under = Some(under);
        // All at once: no figure rests on more than the checkpoint that it names.
        *locked(&self.newest) = newest;
        Ok(())
    }

    /// What there is since the last refresh. Each file is checked first: no figure comes from a damaged one.
    pub(crate) fn seen(&self) -> anyhow::Result<Seen> {
        let (end, newest, under) = {
            let newest = locked(&self.newest);
            let under = newest.under.clone().context("nothing was read yet")?;
            (newest.first, newest.batches.clone(), under)
        };
        // It reads whole files.
        block_in_place(|| self.store.check_digests(end))?;
        Ok(Seen {
            first: self.store.start(),
            segments: self.store.files(end),
            newest,
            under,
        })
    }

    /// Whether the segments are what the ledger's signed checkpoint commits to.
    ///
    /// # Errors
    /// When the ledger cannot be asked.
    pub(crate) async fn check(&self) -> anyhow::Result<Checked> {
        let (end, under) = {
            let newest = locked(&self.newest);
            let under = newest.under.clone().context("nothing was read yet")?;
            (newest.first, under)
        };
        let tree = loop {
            let start = self.store.start();
            let tree = patiently(|| {
                self.store.read_again(end)?;
                self.store.tree(end)
            });
            match tree {
                Ok(tree) => break tree,
                // Another program has removed old files meanwhile.
                Err(_) if self.store.start() != start => {}
                Err(damage) => return Ok(Checked::Differs(format!("{damage:#}"))),
            }
        };
        let is_same = if end.0 == under.size().0 {
            tree.root() == under.checkpoint().root
        } else {
            // The nodes prove each page by the tree before it.
            let mut range = self.client.range(end, end, Arc::clone(&under))?;
            range.page().await?;
            range.frontier() == tree.nodes()
        };
        Ok(if is_same {
            let as_of = as_of(&under, self.store.start());
            Checked::Same(format!(
                "the {end} entries in files are those of the ledger, {as_of}"
            ))
        } else {
            let folder = self.store.folder().display();
            Checked::Differs(format!(
                "the files in `{folder}` are not what the ledger has: delete them, and they are fetched again"
            ))
        })
    }

    /// Whether the entries in files keep the ledger's rules, as an auditor checks it: their chain, lifecycles, times and
    /// signatures. It takes seconds for each million.
    ///
    /// # Errors
    /// When the ledger cannot be asked.
    pub(crate) async fn audit(&self) -> anyhow::Result<Checked> {
        let (end, under) = {
            let newest = locked(&self.newest);
            let under = newest.under.clone().context("nothing was read yet")?;
            (newest.first, under)
        };
        let (client, removed) = (&self.client, self.store.removed());
        let Some(last) = end
            .0
            .checked_sub(1)
            .filter(|last| *last >= removed.size().0)
        else {
            return Ok(Checked::Same("no file has entries yet".to_owned()));
        };
        let genesis = client.receipt_under(Seq(0), &under).await?;
        let genesis = genesis.receipt().context("the first entry is not sealed")?;
        let mut range = client.range(Seq(last), Seq(last), Arc::clone(&under))?;
        while range.page().await?.is_some() {}
        let path = range.path().to_vec();
        let policy = client.present_policy();
        let report = patiently(|| {
            let mut hides = false;
            self.store.each(end, |row| {
                hides = matches!(row, Row::Hidden(_));
                !hides
            })?;
            let export = Export {
                origin: client.origin().to_owned(),
                tenant: if hides {
                    client.tenant().to_owned()
                } else {
                    String::new()
                },
                from: Seq(removed.size().0),
                to: Seq(last),
                size: under.size(),
                frontier: removed.nodes().to_vec(),
                path,
                files: BTreeMap::new(),
            };
            let mut check = ExportCheck::new(export, &policy);
            check.push_file(CHECKPOINT_FILE, under.note().encode().as_bytes());
            check.push_file(GENESIS_FILE, &genesis.encode());
            self.store.each(end, |row| match row {
                Row::Shown(_, line) => check.push_line(line.as_bytes()),
                Row::Hidden(leaf) => check.push_line(hidden_line(*leaf).as_bytes()),
            })?;
            anyhow::Ok(check.finish(&ExportQuestion::default()))
        })?;
        Ok(match report.findings.first() {
            None => Checked::Same("they keep the ledger's rules".to_owned()),
            Some(found) => Checked::Differs(format!("the ledger breaks its own rules: {found}")),
        })
    }

    /// Whose copy it is.
    pub(crate) fn ledger(&self) -> String {
        ledger(&self.client)
    }

    /// The first entry that is in no file, as far as was looked.
    pub(crate) fn end(&self) -> Seq {
        locked(&self.newest).first
    }

    /// Whether a client's tenant has an entry. Until then nobody can tell who may read its first one.
    pub(crate) fn has_any_of(&self, client: &Client) -> bool {
        let newest = locked(&self.newest).first_shown(client.tenant());
        newest.is_some() || matches!(self.store.first_shown(client.tenant()), Ok(Some(_)))
    }

    /// Where the last file ends that has nothing from `seq` on.
    pub(crate) fn whole_files_before(&self, seq: Seq) -> Option<Seq> {
        self.store.whole_before(seq)
    }

    /// Removes the files with the entries before `until`.
    pub(crate) fn remove(&self, until: Seq) -> anyhow::Result<()> {
        block_in_place(|| self.store.remove(until))
    }

    /// Whether a client may read what this copy shows: entries of its tenant.
    pub(crate) async fn is_open_to(&self, client: &Client) -> anyhow::Result<bool> {
        let (own, under) = {
            let newest = locked(&self.newest);
            (newest.first_shown(client.tenant()), newest.under.clone())
        };
        let under = under.context("nothing was read yet")?;
        let seq = match own {
            Some(seq) => seq,
            None => self.store.first_shown(client.tenant())?.unwrap_or_default(),
        };
        let mut range = client.range(seq, seq, under)?;
        let page = range.page().await?.unwrap_or_default();
        Ok(matches!(page.first(), Some(RangeItem::Entry(_))))
    }
}

impl Newest {
    fn at(first: Seq) -> Self {
        Self {
            first,
            batches: Vec::new(),
            under: None,
        }
    }

    /// An entry of a tenant, if there is one.
    fn first_shown(&self, tenant: &str) -> Option<Seq> {
        self.batches
            .iter()
            .find_map(|batch| first_of(batch, tenant))
    }

    /// The next entry to read.
    fn next(&self) -> Seq {
        let rows: usize = self.batches.iter().map(RecordBatch::num_rows).sum();
        Seq(self.first.0 + u64::try_from(rows).unwrap_or(u64::MAX))
    }
}

impl Seen {
    /// What figures rest on.
    pub(crate) fn as_of(&self) -> String {
        as_of(&self.under, self.first)
    }
}

fn ledger(client: &Client) -> String {
    format!("{} of {}", client.origin(), client.tenant())
}

fn locked(newest: &Mutex<Newest>) -> MutexGuard<'_, Newest> {
    newest.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Does long work in turns in which nobody waits for an answer.
fn patiently<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let patient = || {
        // Without it the work takes its share from answers.
        let _ = setpriority_process(None, PATIENT);
        work()
    };
    block_in_place(|| {
        let done = thread::scope(|scope| scope.spawn(patient).join());
        done.unwrap_or_else(|panic| resume_unwind(panic))
    })
}

/// The time of this machine.
pub(crate) fn now() -> Micros {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    Micros(u64::try_from(since.as_micros()).unwrap_or(u64::MAX))
}

/// A time to read, to the second.
pub(crate) fn in_words(time: Micros) -> String {
    let text = time.to_string().replace('T', " ");
    format!("{} UTC", text.get(..19).unwrap_or(&text))
}

/// What figures rest on: all entries of a checkpoint from `first` on.
pub(crate) fn as_of(under: &VerifiedCheckpoint, first: Seq) -> String {
    let (size, sealed) = (under.size(), in_words(under.sealed()));
    let removed = match first {
        Seq(0) => String::new(),
        first => format!(", without the first {first}, which were removed here"),
    };
    format!("as of the checkpoint of {size} entries, sealed {sealed}{removed}")
}

async fn read(
    client: &Client,
    first: Seq,
    last: Seq,
    under: &Arc<VerifiedCheckpoint>,
) -> anyhow::Result<Vec<Row>> {
    let mut range = client.range(first, last, Arc::clone(under))?;
    let mut rows = Vec::new();
    while let Some(page) = range.page().await? {
        for item in &page {
            rows.push(Row::of(item)?);
        }
    }
    Ok(rows)
}
