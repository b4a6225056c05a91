//! Finds the calls that got a cached answer, and have it nowhere else.

use std::collections::{BTreeMap, HashMap};

use candor_client::internal::{Link, Verb, output_in};
use candor_ledger::entry::{Body, Entry};
use candor_records::record::schema::field;
use candor_records::record::view::Record;

use super::{Owner, with_owners};
use crate::replica::Snapshot;
use crate::replica::filter::{Filter, KeyColumn};
use crate::replica::segment::Segment;
use crate::retention::DAY_MICROS;

/// Returns those calls by output, for each output of these writes that has any.
pub(super) fn without_copy(
    snapshot: &Snapshot,
    writes: &[&Entry],
) -> anyhow::Result<BTreeMap<[u8; 32], Vec<Owner>>> {
    let mut waiting = BTreeMap::<_, Vec<_>>::new();
    if writes.is_empty()
        || Verb::Retention.rule(Link::Recipient) != candor_client::internal::Rule::Wait
    {
        return Ok(waiting);
    }

    let mut outputs = HashMap::<_, Vec<_>>::new();
    for write in writes {
        outputs
            .entry(write.subject.to_string())
            .or_default()
            .extend(output_in(write));
    }
    let filter = Filter::from_values(outputs.keys().map(String::as_str));
    let mut parts = snapshot.parts_with(KeyColumn::Subject, &filter, u64::MAX)?;

    // The same bytes may have been computed again, for another case.
    let mut all_writes = Vec::new();
    for part in &parts {
        all_writes.extend(uses(part, "cache.write", &outputs)?);
    }
    let last_served = all_writes
        .iter()
        .filter_map(expiry)
        .max()
        .unwrap_or_default();
    let owned = with_owners(snapshot, all_writes)?.into_iter();
    let mut recipients: Vec<_> = owned
        .flat_map(|(write, owners)| {
            owners
                .into_iter()
                .map(move |owner| (output_in(&write), owner))
        })
        .collect();

    let mut hits = BTreeMap::new();
    parts.retain(|part| {
        part.outline
            .recorded
            .is_some_and(|span| span.first <= last_served)
    });
    for part in &parts {
        let found = uses(part, "cache.read_hit", &outputs)?;
        hits.extend(found.iter().map(|hit| (hit.seq.0, output_in(hit))));
    }
    if let Some((first, _)) = hits.first_key_value() {
        // A call's record may wait in a journal, but it says when the call began, by its own clock.
        let began_by = last_served.saturating_add(DAY_MICROS);
        for part in snapshot.parts().filter(|part| part.seqs.end > *first) {
            if part
                .outline
                .occurred
                .is_some_and(|span| span.first <= began_by)
            {
                recipients.extend(served_calls(part, &hits)?);
            }
        }
    }

    for (output, recipient) in recipients {
        if let Some(output) = output
            && !recipient.has_copy
        {
            waiting.entry(output).or_default().push(recipient);
        }
    }
    Ok(waiting)
}

fn expiry(entry: &Entry) -> Option<u64> {
    match &entry.body {
        Body::Write(write) => Some(entry.time.plus_millis(write.ttl_ms).0),
        _ => None,
    }
}

/// Returns a part's writes or hits of the outputs, which are listed by their result.
fn uses(
    part: &Segment,
    op: &str,
    outputs: &HashMap<String, Vec<[u8; 32]>>,
) -> anyhow::Result<Vec<Entry>> {
    let rows = part.read_with_retracted(&["op", "subject"])?;
    let operations = rows.texts("op");
    let subjects = rows.texts("subject");
    let mut seqs = Vec::new();
    for (row, seq) in rows.seqs().iter().enumerate() {
        if operations.get(row) == Some(op)
            && subjects
                .get(row)
                .is_some_and(|result| outputs.contains_key(result))
        {
            seqs.push(*seq);
        }
    }

    let mut entries = entries_at(part, &seqs)?;
    entries.retain(|entry| {
        let wanted = outputs
            .get(&entry.subject.to_string())
            .zip(output_in(entry));
        wanted.is_some_and(|(digests, output)| digests.contains(&output))
    });
    Ok(entries)
}

/// Returns a part's calls that name one of these hits, each with the output of that.
fn served_calls(
    part: &Segment,
    hits: &BTreeMap<u64, Option<[u8; 32]>>,
) -> anyhow::Result<Vec<(Option<[u8; 32]>, Owner)>> {
    let rows = part.read_with_retracted(&["served_from"])?;
    let sources = rows.texts("served_from");
    let served = rows
        .seqs()
        .iter()
        .enumerate()
        .filter(|(row, _)| sources.get(*row).is_some());
    let seqs: Vec<_> = served.map(|(_, seq)| *seq).collect();

    let entries = entries_at(part, &seqs)?;
    let calls = entries.iter().filter_map(Record::of);
    Ok(calls
        .filter_map(|call| Some((*hits.get(&call.get(field::READ_SEQ)?)?, Owner::of(call))))
        .collect())
}

fn entries_at(part: &Segment, seqs: &[u64]) -> anyhow::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    if !seqs.is_empty() {
        for line in part.lines_at(seqs)?.texts("line").values() {
            entries.push(Entry::parse(line.as_bytes())?);
        }
    }
    Ok(entries)
}
