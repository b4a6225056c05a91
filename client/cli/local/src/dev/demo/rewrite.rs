//! Rewrites history as only the operator could: one record is changed, and everything after it is
//! chained and signed again with the cluster's own keys.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context as _, bail};
use candor_ledger::checkpoint::{Checkpoint, assemble_note};
use candor_ledger::digest::ChainHash;
use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::Seq;
use candor_ledger::rules::{AddRecord, Operation, Request};
use candor_ledger::signing::{CosignerKey, SigningKeys};
use candor_ledger::tree::{Frontier, NodeHash, leaf_hash};
use candor_services::secrets::{fill_random, read_secret};

use crate::Cluster;

/// Writes a copy of a node's ledger to the directory `to`, in which the record `seq` has another
/// value in one field. The copy ends with the first seal after that record.
pub(super) fn forge(
    cluster: &Cluster,
    seq: Seq,
    field: &str,
    value: &str,
    to: &Path,
) -> anyhow::Result<()> {
    let mut lines = cluster.lines(1)?;
    let later = lines.split_off(usize::try_from(seq.0)?.min(lines.len()));

    for line in later {
        let mut entry = Entry::parse(&line)?;
        if entry.seq == seq {
            change_record(&mut entry, field, value)?;
        }

        entry.prev = ChainHash::of(lines.last().context("the ledger has no genesis")?);
        lines.push(entry.encode());
        if matches!(entry.body, Body::Seal(_)) {
            let root = write_entries_and_tree(&lines, to)?;
            copy_checkpoints(&cluster.folder(1).join("ledger"), seq, to)?;
            return write_checkpoint(cluster, &entry, root, to);
        }
    }
    bail!("entry {seq} is not sealed on node 1")
}

/// Sets a field of a record, and recomputes the request digest that covers it.
fn change_record(entry: &mut Entry, field: &str, value: &str) -> anyhow::Result<()> {
    let (Body::RecordAdd(body), Some(request_id)) = (&mut entry.body, entry.request_id) else {
        bail!("entry {} is not a record", entry.seq);
    };

    body.record.insert(field.to_owned(), value.into());

    let request = Request {
        tenant: entry.tenant.clone(),
        actor: entry.actor.clone(),
        request_id,
        operation: Operation::AddRecord(Box::new(AddRecord {
            subject: entry.subject.clone(),
            kind: body.kind.clone(),
            schema: body.schema.clone(),
            record: body.record.clone(),
            content: body.content.clone(),
        })),
    };
    body.request = request.digest().context("a record has a request digest")?;
    Ok(())
}

/// Writes the files of a `ledger` directory other than checkpoints, and returns the tree's root.
fn write_entries_and_tree(lines: &[Vec<u8>], to: &Path) -> anyhow::Result<NodeHash> {
    let Some(Body::Genesis(genesis)) = lines
        .first()
        .and_then(|line| Entry::parse(line).ok())
        .map(|entry| entry.body)
    else {
        bail!("the ledger has no genesis");
    };

    let per_file = usize::try_from(genesis.params.entries_per_file)?;
    for folder in ["entries", "tree", "checkpoints"] {
        fs::create_dir_all(to.join(folder))?;
    }

    for (first, chunk) in (0..).step_by(per_file).zip(lines.chunks(per_file)) {
        let mut entries = Vec::new();
        let mut offsets = Vec::new();
        for line in chunk {
            entries.extend_from_slice(line);
            entries.push(b'\n');
            offsets.extend(u64::try_from(entries.len())?.to_le_bytes());
        }
        fs::write(to.join(format!("entries/{first:012}.jsonl")), entries)?;
        fs::write(to.join(format!("entries/{first:012}.offsets")), offsets)?;
    }

    let mut tree = Frontier::new();
    let levels = tree.extend(lines.iter().map(|line| leaf_hash(line)).collect());
    for (level, (_, nodes)) in levels.iter().enumerate() {
        for (first, chunk) in (0..).step_by(per_file).zip(nodes.chunks(per_file)) {
            let hashes: Vec<u8> = chunk.iter().flat_map(|node| node.0).collect();
            fs::write(to.join(format!("tree/{level:02}-{first:012}")), hashes)?;
        }
    }
    Ok(tree.root())
}

/// Copies the checkpoints from before the changed entry, which are still valid.
fn copy_checkpoints(ledger: &Path, changed: Seq, to: &Path) -> anyhow::Result<()> {
    let from = ledger.join("checkpoints");
    for file in fs::read_dir(&from)? {
        let name = file?.file_name();
        let size = name.to_str().and_then(|name| name.parse::<u64>().ok());
        if size.is_some_and(|size| size <= changed.0) {
            fs::copy(from.join(&name), to.join("checkpoints").join(&name))?;
        }
    }
    Ok(())
}

/// Signs a checkpoint for the forged seal, with the log keys and every node's cosigner key.
fn write_checkpoint(
    cluster: &Cluster,
    seal: &Entry,
    root: NodeHash,
    to: &Path,
) -> anyhow::Result<()> {
    let key_file = |node, name| read_secret(&cluster.folder(node).join("keys").join(name));
    let keys = SigningKeys::parse_secret_text(&key_file(1, "log.key")?)?;
    let checkpoint = Checkpoint {
        origin: keys.key_set().origin().to_owned(),
        size: seal.seq.size_including().context("the ledger is full")?,
        root,
        chain: ChainHash::of(&seal.encode()),
        keyset: keys.key_set().id(),
        sealed: seal.time,
    };
    let text = checkpoint.text();

    let mut cosignatures = BTreeMap::new();
    for node in cluster.nodes() {
        let key = CosignerKey::parse_secret_text(&key_file(node, "cosigner.key")?)?;
        let line = key.sign(text.as_bytes(), seal.time.as_seconds())?;
        cosignatures.insert(key.public().node, line);
    }

    let signatures = keys.sign(text.as_bytes(), &mut fill_random)?;
    let note = assemble_note(&text, &signatures, &cosignatures);
    let name = format!("checkpoints/{:016}", checkpoint.size.0);
    Ok(fs::write(to.join(name), note.encode())?)
}
