//! Files a chat's strays in it, as stated afterwards.
//!
//! A copy has the stray's permanent fields and its time. It is marked as passed on by its writer, so
//! it can show a violation, but never gives a plain yes. The note stays with the stray.

use anyhow::{Context as _, ensure};
use candor_client::internal::typed_id_key;
use candor_client::{Client, NewRecord};
use candor_ledger::canonical::Value;
use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::internal::ValueExt as _;
use candor_records::case::Case;
use candor_records::judge::findings::violations;
use candor_records::judge::mandate::Question;
use candor_records::record::names;
use candor_records::record::privacy::{Storage, storage_in_entry};
use candor_records::record::schema::{CaptureMethod, field};
use candor_records::record::view::Record;
use candor_runtime::now;

use super::effect::Effect;
use crate::governance::Judge;

/// Returns the copies that `actor` would add.
///
/// # Errors
/// If a review under that actor's name would itself be a violation.
pub(crate) fn copies(
    effect: &Effect,
    client: &Client,
    judge: &Judge,
    actor: &str,
    next: Seq,
) -> anyhow::Result<Vec<NewRecord>> {
    let mut records = Vec::new();
    let mut entries = Vec::new();
    for (seq, stray) in (next.0..).zip(effect.unfiled.iter().filter_map(Record::of)) {
        let record = copy(stray, client, &effect.chat)?;
        let mut body = stray.body.clone();
        body.record = record.record.clone();
        entries.push(Entry {
            seq: Seq(seq),
            time: now(),
            actor: actor.to_owned(),
            body: Body::RecordAdd(Box::new(body)),
            ..stray.entry.clone()
        });
        records.push(record);
    }

    let judgement = judge.verdict(&Case::new(effect.entries.iter().chain(&entries)));
    let mut own = violations(&judgement).filter(|finding| finding.entry >= next);
    let objection = own.find(|finding| finding.question == Question::Authorised);
    ensure!(
        objection.is_none(),
        "Nothing was filed, because the copy would be your own review, and you may not review this \
         case. Ask a reviewer to file it."
    );
    Ok(records)
}

fn copy(stray: Record<'_>, client: &Client, chat: &str) -> anyhow::Result<NewRecord> {
    let Subject::Decision(id) = &stray.entry.subject else {
        anyhow::bail!("entry {} is in no case", stray.entry.seq);
    };
    let case = Subject::Decision(chat.to_owned());
    let mut record = NewRecord::new(case, &stray.body.kind, &stray.body.schema, "{}")
        .with_context(|| format!("cannot copy entry {}", stray.entry.seq))?;

    // Pseudonyms would be keyed a second time, and the others describe the stray's own way in.
    for (name, value) in stray.body.record.iter() {
        let is_bookkeeping = name.starts_with("candor_")
            || name.starts_with("source")
            || name == field::GATEWAY_CALLER.name();
        if !is_bookkeeping && storage_in_entry(name) == Storage::Permanent {
            record.record.insert(name.to_owned(), value.clone());
        }
    }

    let key = typed_id_key(client, &names::display(id));
    for (name, value) in [
        (field::CANDOR_STRAY.name(), Value::number(stray.entry.seq.0)),
        (field::CANDOR_TYPED_ID.name(), key.into()),
        (field::CAPTURE.name(), CaptureMethod::Shipped.name().into()),
        (field::OCCURRED.name(), stray.occurred().to_string().into()),
    ] {
        record.record.insert(name.to_owned(), value);
    }
    Ok(record)
}
