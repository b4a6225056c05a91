//! The subject that a recipient types, which may be the bare ID that they asked the operator for.

use candor_ledger::contents::Contents;
use candor_ledger::entry::{Entry, Subject};
use candor_ledger::evidence::EvidenceFile;
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::internal::ContentsExt as _;
use candor_records::case::lineage::is_turn;
use candor_records::record::names;
use candor_records::record::schema::field;
use candor_records::record::view::Record;
use candor_records::transcript::role;

use crate::entries::own_entries;
use crate::scope::bare_id;

/// How a typed subject names a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Match {
    /// It is the file's subject.
    Exact,
    /// It is the ID of the session of the file's chat.
    Session,
}

/// Says how a typed subject names a file. That holds only if the file then verifies.
pub(crate) fn compare(typed: &str, file: &EvidenceFile) -> Option<Match> {
    let subject = &file.evidence.subject;
    let as_fingerprint = Fingerprint::parse(typed).map(|fingerprint| fingerprint.to_string());
    if typed == subject || as_fingerprint.is_ok_and(|fingerprint| fingerprint == *subject) {
        return Some(Match::Exact);
    }

    let id = bare_id(typed)?;
    if Subject::Decision(id.clone()).to_string() == *subject {
        return Some(Match::Exact);
    }

    let entries = own_entries(&file.evidence);
    let find = |seq| entries.iter().find(|entry| entry.seq == seq);
    let proved = Contents::open(&file.contents, find).ok()?;
    let is_of_session = |entry| session_of(entry, &proved).as_ref() == Some(&id);
    entries.iter().any(is_of_session).then_some(Match::Session)
}

/// Returns the ID of the session of a proxied call, as the ledger stores IDs. An ID that may be
/// personal is a content, and the entry has only its keyed digest.
pub(crate) fn session_of(entry: &Entry, proved: &Contents) -> Option<String> {
    let call = Record::of(entry).filter(|call| is_turn(*call))?;
    match proved.get(entry.seq, role::SESSION) {
        Some(content) => Some(names::name(str::from_utf8(&content.to_bytes()).ok()?)),
        None => call.get(field::CONVERSATION).map(str::to_owned),
    }
}
