//! `candor-jepsen check`: runs the checkers on stored runs.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use candor_jepsen::check::{self, CheckResult, RegisterOp, Run, Verdict};
use candor_jepsen::history::Term;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Directories of stored runs.
    #[arg(required = true, value_name = "DIR")]
    folders: Vec<PathBuf>,
    /// Also write two files to each directory: `results.edn` with the verdicts, and
    /// `porcupine.jsonl`, which models each key as a plain register for other linearizability
    /// checkers.
    #[arg(long)]
    write: bool,
}

pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let mut invalid = Vec::new();
    for folder in &arguments.folders {
        let run = Run::read(folder)?;
        let check_results = check::check_all(&run);

        println!(
            "{}: {} events, {} operations, seed {}",
            folder.display(),
            run.history.events.len(),
            run.all().len(),
            run.plan.seed
        );
        for check_result in &check_results {
            print(check_result);
        }

        if arguments.write {
            let register_ops = RegisterOp::to_jsonl(run.all());
            for (name, text) in [
                ("results.edn", results(&check_results)),
                ("porcupine.jsonl", register_ops),
            ] {
                let path = folder.join(name);
                fs::write(&path, text).with_context(|| format!("`{}`", path.display()))?;
            }
        }

        let is_valid = check_results
            .iter()
            .all(|result| result.verdict == Verdict::True);
        if !is_valid {
            invalid.push(folder.display().to_string());
        }
    }

    ensure!(invalid.is_empty(), "invalid runs: {}", invalid.join(", "));
    Ok(())
}

pub(super) fn print(check_result: &CheckResult) {
    let CheckResult {
        checker,
        verdict,
        seen,
        ..
    } = check_result;
    println!("  {verdict:<8} {checker:<15} {seen}");
    for finding in &check_result.findings {
        println!("           - {finding}");
    }

    let hidden = check_result.finding_count - check_result.findings.len();
    if hidden > 0 {
        println!("           - and {hidden} more");
    }
}

/// Renders the results in Jepsen's format. A failed `:valid?` must be the boolean `false`, because
/// a keyword would be truthy.
fn results(check_results: &[CheckResult]) -> String {
    let word = |verdict| match verdict {
        Verdict::True => Term::Bool(true),
        Verdict::False => Term::Bool(false),
        Verdict::Unknown => Term::word(Verdict::Unknown.as_str()),
    };
    let entry = |check_result: &CheckResult| {
        let findings = check_result.findings.iter().map(|text| Term::text(text));
        let members = [
            ("valid?", word(check_result.verdict)),
            ("seen", Term::text(&check_result.seen)),
            ("findings", Term::List(findings.collect())),
        ];
        let members = members.map(|(key, value)| (key.to_owned(), value));
        (check_result.checker.to_owned(), Term::Map(members.into()))
    };

    let mut members: Vec<_> = check_results.iter().map(entry).collect();
    let verdicts = || check_results.iter().map(|result| result.verdict);
    let overall = match verdicts().find(|result| *result == Verdict::False) {
        None => verdicts().max().unwrap_or(Verdict::Unknown),
        Some(failed) => failed,
    };
    members.insert(0, ("valid?".to_owned(), word(overall)));
    Term::Map(members).to_edn() + "\n"
}
