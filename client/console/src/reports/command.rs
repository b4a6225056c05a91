//! The command `report`.

use std::fs::Permissions;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use anyhow::Context as _;
use candor_report::case_file::CASE_FILE_EXTENSION;
use indicatif::{ProgressBar, ProgressStyle};
use tempfile::NamedTempFile;

use super::case_file::CaseOutput;
use super::{ReportArgs, Sources};
use crate::REPORT_LIMITS;
use crate::replica::Replica;
use crate::sql::Engine;
use crate::sql::output::Format;

/// A temporary file that the first write creates. Most reports need none.
struct LazyFile<'p> {
    beside: &'p Path,
    file: Option<NamedTempFile>,
}

pub(crate) async fn run(
    replica: &Replica,
    folder: &Path,
    config: &Path,
    mut args: ReportArgs,
    out: &Path,
    format: Format,
) -> anyhow::Result<()> {
    replica.refresh().await?;
    args.catch_up(replica).await?;
    let sources = Sources {
        client: &replica.client,
        engine: &Engine::new(REPORT_LIMITS)?,
        snapshot: &replica.snapshot()?,
        folder,
        config,
    };
    let case_file = out.with_extension(CASE_FILE_EXTENSION);
    let mut cases = LazyFile {
        beside: out,
        file: None,
    };
    let bar = ProgressBar::no_length().with_style(ProgressStyle::with_template(
        "{bar:40} {pos}/{len} entries, {eta} left",
    )?);
    let progress = |done: usize, all: usize| {
        bar.set_length(all.try_into().unwrap_or(u64::MAX));
        bar.set_position(done.try_into().unwrap_or(u64::MAX));
    };
    let output = CaseOutput {
        file: &mut cases,
        progress: &progress,
    };
    let report = args.report(&sources, Some(output)).await?;
    bar.finish_and_clear();

    for warning in &report.warnings {
        eprintln!("warning: {warning}");
    }

    std::fs::write(out, report.html)
        .with_context(|| format!("cannot write `{}`", out.display()))?;
    eprintln!("wrote `{}`: open it in a browser", out.display());
    if let Some(file) = cases.file {
        file.persist(&case_file)
            .with_context(|| format!("cannot write `{}`", case_file.display()))?;
        eprintln!(
            "wrote `{}`, which has the cases: send both files",
            case_file.display()
        );
    }
    eprintln!("{}", report.verdict.for_author());

    if matches!(format, Format::Json) {
        let fields = serde_json::json!({
            "file": out.to_string_lossy(),
            "case_file": report.has_case_file.then(|| case_file.to_string_lossy()),
            "outcome": report.verdict.outcome.as_str(),
            "answer": report.verdict.answer,
            "warnings": report.warnings,
        });
        format.print(&fields, "");
    }
    Ok(())
}

impl Write for LazyFile<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(file) = &mut self.file {
            return file.write(bytes);
        }

        // As for the page, the user's umask decides who can read it.
        let file = tempfile::Builder::new()
            .prefix("unfinished-cases-")
            .permissions(Permissions::from_mode(0o666))
            .tempfile_in(candor_storage::file::parent(self.beside))?;
        self.file.insert(file).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
