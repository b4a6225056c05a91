//! Lists the outputs that the ledger's writes name. The state forgets a version when the next one
//! is written, so only the ledger has them all.

use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::time::Micros;

use crate::data::store::{LedgerReader, StoreError};
use crate::env::Disk;

/// Bytes of entries to read before yielding to other tasks.
const PAGE_BYTES: u64 = 1 << 20;
/// Number of entries to read at once.
const PAGE_LEN: u64 = 1_024;

/// An output that a write names.
pub(crate) struct WrittenOutput {
    /// The tenant, and the hash of the value.
    pub(crate) name: (String, [u8; 32]),
    pub(crate) expires: Micros,
}

/// A `cache.write`.
pub(crate) struct WriteEntry {
    pub(crate) output: WrittenOutput,
    pub(crate) entry: Entry,
    pub(crate) line: Vec<u8>,
}

/// Returns the outputs of the next page of entries, or of the archived file that contains `from`,
/// and where they end. It reads nothing from the archive.
pub(crate) async fn next<D: Disk>(
    reader: &LedgerReader<D>,
    from: TreeSize,
    size: TreeSize,
) -> Result<(Vec<WrittenOutput>, TreeSize), StoreError> {
    let first = Seq(from.0);
    if !reader.archived_size().covers(first) {
        let (writes, end) = next_writes(reader, from, size).await?;
        return Ok((writes.into_iter().map(|write| write.output).collect(), end));
    }

    tokio::task::yield_now().await;
    let (outputs, end) = reader.archived_outputs(first)?;
    let outputs = outputs.into_iter().map(|output| WrittenOutput {
        name: (output.tenant, output.hash),
        expires: output.expires,
    });
    Ok((outputs.collect(), TreeSize(end.0)))
}

/// Returns the writes of the next page of entries that have not expired, and where the page ends.
pub(crate) async fn next_writes<D: Disk>(
    reader: &LedgerReader<D>,
    from: TreeSize,
    size: TreeSize,
) -> Result<(Vec<WriteEntry>, TreeSize), StoreError> {
    tokio::task::yield_now().await;

    // A substring search saves parsing the entries that cannot be writes.
    let write_op = memchr::memmem::Finder::new(br#""op":"cache.write""#);
    let page = Seq(from.0)..Seq(size.0.min(from.0 + PAGE_LEN));
    let mut writes = Vec::new();
    let mut end = from;
    for line in reader.fetch_entries(page, PAGE_BYTES).await? {
        end.0 += 1;
        if write_op.find(&line).is_some()
            && let Ok(entry) = Entry::parse(&line)
            && let Body::Write(write) = &entry.body
            && reader.expired().expiry_of(entry.seq).is_none()
        {
            let output = WrittenOutput {
                name: (entry.tenant.clone(), write.output_hash),
                expires: entry.time.plus_millis(write.ttl_ms),
            };
            writes.push(WriteEntry {
                output,
                entry,
                line,
            });
        }
    }
    Ok((writes, end))
}
