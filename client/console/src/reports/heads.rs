//! Finds the witnessed heads that followed a report's entries. With only the newest head, every
//! older entry would look as if no outsider had seen it until today.

use std::collections::BTreeSet;
use std::sync::Arc;

use candor_client::{Client, ErrorCode, RangeItem, VerifiedCheckpoint};
use candor_ledger::anchoring::LinkedHead;
use candor_ledger::entry::{Body, Entry, reserved};
use candor_ledger::head::Head;
use candor_ledger::ids::Seq;
use candor_ledger::note::Note;
use candor_ledger::text::parse_base64;
use candor_ledger::verify::clock::is_well_before;

/// The entries after one in which its head is sought. The anchor stores one each minute.
const SEARCHED_MAX: u64 = 2_000;

/// Of those, the number of hidden ones that are requested, since heads look like other tenants' entries.
const PROBES_MAX: usize = 32;

/// Returns up to `limit` heads, each the first that covers one of these entries, evenly spread.
pub(super) async fn earliest(
    client: &Client,
    checkpoint: &Arc<VerifiedCheckpoint>,
    entries: &BTreeSet<Seq>,
    limit: usize,
) -> anyhow::Result<Vec<LinkedHead>> {
    let tree = Head::of(checkpoint.checkpoint());
    let step = entries.len().div_ceil(limit.max(1)).max(1);

    let mut heads = Vec::new();
    let mut covered = 0;
    for seq in entries.iter().step_by(step).take(limit) {
        if seq.0 < covered {
            continue;
        }
        // The newest head is early enough for this entry, and for all later ones.
        if !is_well_before(client.entry(*seq).await?.entry.time, checkpoint.sealed()) {
            break;
        }

        if let Some((head, note)) = first_covering(client, checkpoint, *seq).await? {
            covered = head.size.0;
            let path = client.link_trees(&tree, &head).await?;
            heads.push(LinkedHead::new(note.encode(), path));
        }
    }
    Ok(heads)
}

async fn first_covering(
    client: &Client,
    checkpoint: &Arc<VerifiedCheckpoint>,
    seq: Seq,
) -> anyhow::Result<Option<(Head, Note)>> {
    let last = checkpoint.size().last().unwrap_or_default();
    let last = last.min(Seq(seq.0 + SEARCHED_MAX));
    let mut reader = client.range(seq, last, Arc::clone(checkpoint))?;

    let mut positions = (seq.0..).map(Seq);
    let mut probes = 0;
    while let Some(page) = reader.page().await? {
        for (item, position) in page.into_iter().zip(&mut positions) {
            let entry = match item {
                RangeItem::Entry(line) => Entry::parse(&line)?,
                RangeItem::Hidden(_) if probes == PROBES_MAX => return Ok(None),
                RangeItem::Hidden(_) => {
                    probes += 1;
                    match client.entry(position).await {
                        Err(error) if error.error_code() == Some(ErrorCode::EntryNotFound) => {
                            continue;
                        }
                        read => read?.entry,
                    }
                }
            };
            if let Some(head) = cosigned_head(&entry).filter(|(head, _)| head.size.covers(seq)) {
                return Ok(Some(head));
            }
        }
    }
    Ok(None)
}

/// Returns the head that an entry stores, if it has a signature besides the head key's.
fn cosigned_head(entry: &Entry) -> Option<(Head, Note)> {
    let (Body::RecordAdd(add), Some(reserved::HEAD)) = (&entry.body, reserved::kind_of(entry))
    else {
        return None;
    };

    let note = Note::parse(&parse_base64(add.record.get("note")?.as_str()?)?).ok()?;
    let head = Head::parse(&note.text).ok()?;
    (note.signatures.len() > 1).then_some((head, note))
}
