//! Warns whoever exports a proof that the ledger has since overturned what it shows. The recipient
//! verifies offline, and cannot find that out.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::path::Path;

use candor_audit::later_change_warning;
use candor_client::internal::ClientExt as _;
use candor_client::{Client, Error, Search};
use candor_ledger::entry::{Entry, Subject, tenant};
use candor_ledger::export::ENTRIES_FILE;
use candor_ledger::ids::Seq;
use candor_ledger::index::is_indexed;
use candor_records::record::schema::RecordKind;

/// Beyond this many cases, only those with a further review or retraction are read.
const READ_ALL_MAX: usize = 100;

/// The search stops after this many warnings.
const WARNINGS_MAX: usize = 10;

/// The entries that a file shows of each case and model, by tenant.
#[derive(Default)]
pub(crate) struct ShownEntries(BTreeMap<String, BySubject>);

type BySubject = BTreeMap<Subject, BTreeSet<Seq>>;

impl ShownEntries {
    pub(crate) fn from_lines(lines: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        let mut shown = Self::default();
        for line in lines {
            shown.add(line.as_ref());
        }
        shown
    }

    pub(crate) fn from_export(dir: &Path) -> io::Result<Self> {
        let mut shown = Self::default();
        for line in BufReader::new(File::open(dir.join(ENTRIES_FILE))?).split(b'\n') {
            shown.add(&line?);
        }
        Ok(shown)
    }

    /// Prints the warnings. The file is valid anyway, so a failure to look is a warning too.
    pub(crate) async fn warn_of_later_changes(mut self, client: &Client) {
        let unchecked = "warning: cannot tell whether later entries changed what the file shows";
        let own = self.0.remove(client.tenant()).unwrap_or_default();
        if let Err(error) = print_warnings(client, own).await {
            eprintln!("{unchecked}: {error}");
        }
        if !self.0.is_empty() {
            eprintln!("{unchecked} of other tenants");
        }
    }

    fn add(&mut self, line: &[u8]) {
        // Any other line is the hash of a hidden entry.
        let Ok(entry) = Entry::parse(line) else {
            return;
        };

        let can_change = matches!(entry.subject, Subject::Decision(_) | Subject::Model(_));
        if can_change && is_indexed(&entry.tenant) && !tenant::is_register(&entry) {
            let subjects = self.0.entry(entry.tenant).or_default();
            subjects.entry(entry.subject).or_default().insert(entry.seq);
        }
    }
}

async fn print_warnings(client: &Client, mut shown: BySubject) -> Result<(), Error> {
    if shown.len() > READ_ALL_MAX {
        let candidates = with_further_records(client, &shown).await?;
        shown.retain(|subject, _| {
            matches!(subject, Subject::Model(_)) || candidates.contains(subject)
        });
    }

    let mut printed = 0;
    for (subject, seqs) in &shown {
        let trail = client.auditlog(&subject.to_string()).await?;
        let entries: Vec<_> = trail.entries.iter().map(|event| &event.entry).collect();
        let Some(warning) = later_change_warning(&entries, seqs) else {
            continue;
        };

        if printed == WARNINGS_MAX {
            eprintln!("warning: further cases or models in the file have changed too");
            break;
        }
        eprintln!("warning: {warning}");
        printed += 1;
    }
    Ok(())
}

/// Returns the cases that have a review or a retraction which the file lacks.
async fn with_further_records(
    client: &Client,
    shown: &BySubject,
) -> Result<BTreeSet<Subject>, Error> {
    let mut subjects = BTreeSet::new();
    for kind in [RecordKind::Review, RecordKind::ImportRetraction] {
        let search = Search {
            kind: Some(kind.to_string()),
            ..Search::default()
        };
        for found in client.find_all(&search).await? {
            let entry = found.entry;
            if shown
                .get(&entry.subject)
                .is_some_and(|seqs| !seqs.contains(&entry.seq))
            {
                subjects.insert(entry.subject);
            }
        }
    }
    Ok(subjects)
}
