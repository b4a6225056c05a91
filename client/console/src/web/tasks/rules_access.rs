//! Says where the retention rules are saved, and whether the user may save them.

use std::path::Path;

use anyhow::Context as _;
use candor_records::settings::Section;

use crate::retention::FILE;
use crate::web::Action;
use crate::web::Console;
use crate::web::page::frame::Frame;

pub(super) struct RulesAccess {
    /// Otherwise the editor rewrites the file, which needs only the right `write`.
    pub(super) saves_to_ledger: bool,
    pub(super) may_save: bool,
}

impl RulesAccess {
    pub(super) async fn of(console: &Console) -> anyhow::Result<Self> {
        let is_recorded = console.is_recorded(Section::Retention)?;
        // Only `settings import` moves a file's rules into the ledger.
        let has_file = !read_rules_file(&console.folder)?.is_empty();
        let saves_to_ledger = is_recorded || (!has_file && console.has_administrator().await?);

        Ok(Self {
            saves_to_ledger,
            may_save: Frame::current().may(Action::to_save(saves_to_ledger)),
        })
    }
}

pub(super) fn read_rules_file(folder: &Path) -> anyhow::Result<Vec<u8>> {
    let path = folder.join(FILE);
    match std::fs::read(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        bytes => bytes.with_context(|| format!("cannot read `{}`", path.display())),
    }
}
