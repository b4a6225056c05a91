//! Gives the node its clock, and the backup in place of peers.

use std::fs;
use std::path::Path;

use anyhow::Context as _;
use candor_admin::doctor::damage_remedy;
use candor_ledger::policy::Policy;
use candor_ledger::time::Micros;
use candor_node::env::host::Host;
use candor_services::backup::{Branches, Location, Spare};
use candor_services::files::read_text;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::runtime::Handle;

use super::backup::backup_location;
use super::layout;

/// The server in the working directory. The node calls it from runtimes that do no network I/O.
#[derive(Debug)]
pub(super) struct DirectoryHost(pub(super) Handle);

/// Reads something from a branch.
type Read<T> = Box<dyn for<'a> FnOnce(&'a Spare<'a>) -> BoxFuture<'a, anyhow::Result<T>> + Send>;

impl DirectoryHost {
    fn read<T: Default + Send + 'static>(&self, read: Read<T>) -> BoxFuture<'static, T> {
        let task = self.0.spawn(async move {
            let Some(location) = backup_location(Path::new("."))? else {
                return Ok(T::default());
            };

            let branches = Branches::read(&Location::open(&location, None, false)?).await?;
            let policy = Policy::parse(&read_text(Path::new(layout::POLICY))?)?;
            let spare = Spare::open(&branches.of_policy(&policy).location).await?;
            read(&spare).await
        });

        let outcome = async move {
            let outcome = task.await.context("it has stopped").flatten();
            outcome.unwrap_or_else(|error| {
                tracing::warn!("cannot repair from the backup: {error:#}");
                T::default()
            })
        };
        outcome.boxed()
    }
}

impl Host for DirectoryHost {
    fn now(&self) -> Micros {
        candor_runtime::now()
    }

    fn entries(&self, first: u64) -> BoxFuture<'static, Vec<Vec<u8>>> {
        self.read(Box::new(move |spare| spare.entries(first).boxed()))
    }

    fn note(&self, size: u64) -> BoxFuture<'static, Option<String>> {
        self.read(Box::new(move |spare| spare.note(size).boxed()))
    }

    fn values(&self, names: Vec<(String, [u8; 32])>) -> BoxFuture<'static, Vec<(String, Vec<u8>)>> {
        self.read(Box::new(|spare| {
            async move { spare.values(&names).await }.boxed()
        }))
    }

    fn report_damage(&self, remains: bool) {
        note_damage(remains);
    }

    fn remedy(&self) -> String {
        remedy()
    }
}

/// Without the note, `candor restore LOCATION DIR` only asks for its shorter form.
pub(super) fn note_damage(remains: bool) {
    if remains {
        drop(fs::write(layout::DAMAGED, ""));
    } else {
        drop(fs::remove_file(layout::DAMAGED));
    }
}

pub(super) fn remedy() -> String {
    damage_remedy(&std::env::current_dir().unwrap_or_default())
}
