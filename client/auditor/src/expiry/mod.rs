//! What a full audit and the watcher both need for a ledger with expiries.
//!
//! The rules need the entries of an expiry all as lines, or all as stubs. A mix always fails, but
//! arises only during a removal. So a replay takes what it gets, and only after a failure reads the
//! declarations that its stubs name. It then starts again, and makes the other stubs itself.

mod audit;
mod blocks;
mod report;

use std::collections::BTreeSet;

use candor_ledger::entry::{Body, Entry};
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry::{Count, Declared, ExpiredSet, Expiring, Stub};
use candor_ledger::verify::Finding;
use candor_records::judge::expiry::{Miscount, find_miscount};

use crate::pages::{Lines, Page};

pub(crate) use audit::ExpiryAudit;
pub(crate) use report::{describe, to_json};

/// An honest source needs one or two. A false one could name a new declaration each time.
const REPEATS_MAX: u32 = 20;

/// The expiries that failed replays have met.
#[derive(Default)]
pub(crate) struct KnownExpiries {
    pub(crate) expired: ExpiredSet,
    /// The declarations that stubs named, whether or not they exist.
    named: BTreeSet<Seq>,
    repeats: u32,
}

/// The entries that a declaration lists, read once more.
pub(crate) struct DeclaredEntries {
    pub(crate) expiring: Expiring,
    /// Each subject's first entry, and its records, erasures and writes.
    pub(crate) counted: Vec<Entry>,
    /// The declaration that a stub among them names.
    pub(crate) expired_by: Option<Seq>,
}

impl KnownExpiries {
    /// Reads the declarations whose stubs a failed replay could not account for. Returns whether
    /// another replay may end differently, with their positions or with a newer checkpoint.
    pub(crate) fn learn<E>(
        &mut self,
        declarations: &BTreeSet<Seq>,
        read_page: impl FnMut(Seq) -> Result<Page, E>,
    ) -> Result<bool, E> {
        let mut lines = Lines::new(read_page);
        let mut is_new = false;
        for &seq in declarations {
            if !self.expired.declarations().contains(&seq)
                && let Some(declared) = read_declaration(&mut lines, seq)?
            {
                is_new |= self.expired.insert(seq, declared.positions());
            }
        }

        is_new |= !declarations.is_subset(&self.named);
        self.named.extend(declarations);
        self.repeats += 1;
        Ok(is_new && self.repeats <= REPEATS_MAX)
    }
}

/// Reads a declaration and its lists. They need no proof here: the replay reaches them later.
fn read_declaration<E>(
    lines: &mut Lines<impl FnMut(Seq) -> Result<Page, E>>,
    seq: Seq,
) -> Result<Option<Declared>, E> {
    let parse = |line: &[u8]| Entry::parse(line).ok();
    let entry = lines.get(seq)?.and_then(parse);
    let Some(mut declared) = entry.as_ref().and_then(Declared::of) else {
        return Ok(None);
    };

    while let Some(seq) = declared.next_list() {
        let list = lines.get(seq)?.and_then(parse);
        if list.is_none_or(|list| declared.push_list(&list).is_err()) {
            return Ok(None);
        }
    }
    Ok(Some(declared))
}

impl DeclaredEntries {
    pub(crate) fn new(tenant: &str) -> Self {
        Self {
            expiring: Expiring::new(tenant),
            counted: Vec::new(),
            expired_by: None,
        }
    }

    /// Takes the next line, which the caller has verified. Returns `false` if the rest cannot matter.
    pub(crate) fn push(&mut self, line: &[u8]) -> bool {
        self.expiring.push(line);
        if let Some(stub) = Stub::parse(line) {
            self.expired_by = Some(stub.expiry);
        } else if let Ok(entry) = Entry::parse(line) {
            let is_counted = matches!(
                entry.body,
                Body::Erase(_) | Body::RecordAdd(_) | Body::Write(_)
            );
            if is_counted || entry.n == 1 {
                self.counted.push(entry);
            }
        }
        self.expiring.subjects().is_ok()
    }
}

/// Compares a declaration's counts with its entries. `context` has the earlier entries that
/// [`candor_records::judge::expiry::is_context`] selects.
pub(crate) fn check_counts(
    declared: &Declared,
    counted: &[Entry],
    context: &[Entry],
) -> Option<Finding> {
    let context = context
        .iter()
        .filter(|entry| entry.tenant == declared.tenant);
    let declaration = (&declared.declaration, declared.seq);
    let Miscount { stated, actual, .. } =
        find_miscount(&context.collect::<Vec<_>>(), declaration, counted)?;

    let problem = "the declaration misstates the models, months or verdicts of what is to expire";
    let finding = Finding::tampered("expiry-counts-false", declared.seq, problem);
    Some(finding.diff(list_others(&actual, &stated), list_others(&stated, &actual)))
}

/// Lists those of `counts` that `common` lacks.
fn list_others(counts: &[Count], common: &[Count]) -> String {
    let others = counts.iter().filter(|count| !common.contains(count));
    let others: Vec<_> = others
        .map(|count| {
            let model = escaped(&count.model);
            format!(
                "{} `{}` of `{model}` in {}",
                count.subjects, count.verdict, count.month
            )
        })
        .collect();
    others.join(", ")
}
