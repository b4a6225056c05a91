//! The erasures of persons that have left candidates undecided.
//!
//! Finding candidates reads contents, so nobody can look for them on a schedule. An erasure therefore
//! notes how many it has left, whenever that number changes. The note names the person only by a
//! place in one of their entries, which ends when that entry expires.

use std::collections::BTreeMap;

use candor_ledger::canonical::Value;
use candor_ledger::entry::tenant;
use candor_ledger::ids::Seq;
use candor_ledger::internal::ValueExt as _;
use candor_ledger::time::Micros;
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use candor_records::record::names;
use candor_records::record::view::Record;

use super::outcome::Erasure;
use crate::client::Client;
use crate::error::Error;
use crate::record::person::Gap;
use crate::response::recorded::Recorded;
use crate::scope::notes;

/// All these notes are filed under this name, so that one search finds them.
const TOPIC: &str = "undecided";

const NAMED_IN: &str = "candor_named_in";
const REASON: &str = "erasure_reason";
const UNDECIDED: &str = "candor_undecided";

/// An erasure that is incomplete until somebody has reviewed its candidates.
#[derive(Clone, Debug)]
pub struct UndecidedErasure {
    /// The entry of its note.
    pub seq: Seq,
    /// The time of that entry.
    pub time: Micros,
    /// The person's pseudonym.
    pub person: String,
    /// The erasure's reason.
    pub reason: String,
    /// The number of candidates.
    pub candidates: u64,
}

/// An entry, and the position of a person among those that it names.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Mention(Seq, u64);

struct Note {
    seq: Seq,
    time: Micros,
    reason: String,
    candidates: u64,
}

/// Returns the undecided erasures, oldest first.
///
/// # Errors
/// See [`Error`].
#[compiled_once]
pub async fn undecided_erasures(client: &Client) -> Result<Vec<UndecidedErasure>, Error> {
    let mut erasures = Vec::new();
    for (Mention(seq, position), note) in open_notes(client).await? {
        let named = match client.entry(seq).await {
            Err(error) if error.error_code() == Some(ErrorCode::EntryNotFound) => continue,
            named => named?,
        };

        let mut persons = (0..).zip(tenant::persons(&named.entry));
        if let Some((_, person)) = persons.find(|(at, _)| *at == position) {
            erasures.push(UndecidedErasure {
                seq: note.seq,
                time: note.time,
                person,
                reason: note.reason,
                candidates: note.candidates,
            });
        }
    }
    erasures.sort_by_key(|erasure| erasure.seq);
    Ok(erasures)
}

/// Returns the places where these entries have one of a person's names.
pub(super) fn mentions(found: &[Recorded], pseudonyms: &[String]) -> Vec<Mention> {
    let mut mentions = Vec::new();
    for recorded in found {
        for (position, person) in (0..).zip(tenant::persons(&recorded.entry)) {
            if pseudonyms.contains(&person) {
                mentions.push(Mention(recorded.seq(), position));
            }
        }
    }
    mentions
}

/// Notes how many candidates an erasure has left, unless the ledger has that number.
pub(super) async fn note(
    client: &Client,
    erasure: &Erasure,
    mentions: &[Mention],
    reason: &str,
    approver: &str,
) -> Result<(), Error> {
    let open = open_notes(client).await?;
    let earlier = mentions.iter().find(|mention| open.contains_key(mention));
    let Some(mention @ Mention(seq, position)) = earlier.or(mentions.iter().max()) else {
        return Ok(());
    };

    let noted = open.get(mention).map_or(0, |note| note.candidates);
    let left = u64::try_from(erasure.candidates.len()).unwrap_or(u64::MAX);
    // A pseudonym does not lead to the candidates that were found under another key.
    let may_have_missed = left < noted && erasure.not_covered.contains(&Gap::OtherKeys);
    if left == noted || may_have_missed {
        return Ok(());
    }

    let place = [seq.0, *position].map(Value::number);
    let fields = [
        (NAMED_IN, Value::Array(place.into())),
        (REASON, names::name(reason).into()),
        (UNDECIDED, Value::number(left)),
    ];
    notes::record(client, &notes::key_of(TOPIC), approver, &fields).await
}

/// Returns the latest note on each person, unless it says that no candidate is left.
async fn open_notes(client: &Client) -> Result<BTreeMap<Mention, Note>, Error> {
    let mut found = notes::find(client, &[notes::key_of(TOPIC)]).await?;
    found.sort_by_key(Recorded::seq);

    let records = found.iter().filter_map(|item| Record::of(&item.entry));
    let mut latest: BTreeMap<_, _> = records.filter_map(read_note).collect();
    latest.retain(|_, note| note.candidates > 0);
    Ok(latest)
}

fn read_note(record: Record<'_>) -> Option<(Mention, Note)> {
    let [seq, position] = record.field(NAMED_IN)?.as_array()? else {
        return None;
    };
    let note = Note {
        seq: record.entry.seq,
        time: record.entry.time,
        reason: names::display(record.field(REASON)?.as_str()?).into_owned(),
        candidates: record.field(UNDECIDED)?.as_u64()?,
    };
    Some((Mention(Seq(seq.as_u64()?), position.as_u64()?), note))
}
