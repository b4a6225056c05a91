//! The part of a directory's trial restore that checks that its keys open the stored contents.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use candor_client::internal::ClientExt as _;
use candor_client::{Client, RecordContent};
use candor_ledger::entry::{Body, Entry};
use candor_ledger::internal::packing::KEY_ROLE;

use super::encoding::decode_values;
use super::expiry::parse_entry;
use super::location::{EntryReader, Location};
use super::manifest::{Manifest, ValueFile};

/// Decrypts one value for each key that the client's tenant has used. A media type names the key.
pub(super) async fn check(
    client: &Client,
    location: &Location,
    manifest: &Manifest,
    files: &[ValueFile],
) -> anyhow::Result<()> {
    let mut opened = BTreeSet::new();
    for stored in files {
        let mut candidates = BTreeMap::new();
        let mut reader = EntryReader::new(location, &manifest.entries, stored.entries.clone());
        while let Some(lines) = reader.next().await? {
            for line in lines {
                if let Some(entry) = parse_entry(&line)?
                    && entry.tenant == client.tenant()
                    && let Some((digest, media_type)) = under_tenant_key(&entry)
                    && !opened.contains(media_type)
                {
                    candidates.insert(digest, (entry.seq, media_type.to_owned()));
                }
            }
        }
        if candidates.is_empty() {
            continue;
        }

        for value in decode_values(&location.load(&stored.file).await?)? {
            if let Some((seq, media_type)) = candidates.remove(&value.name.1)
                && opened.insert(media_type.clone())
            {
                let content = RecordContent {
                    media_type,
                    value: value.bytes,
                };
                client
                    .check_opens(seq, content)
                    .context("the directory's keys do not decrypt all contents")?;
            }
        }
    }
    Ok(())
}

/// Returns a value that the tenant's key encrypts. A record's own key encrypts its other contents.
fn under_tenant_key(entry: &Entry) -> Option<([u8; 32], &str)> {
    match &entry.body {
        Body::Write(write) => Some((write.output_hash, &write.media_type)),
        Body::RecordAdd(record) => {
            let content = record
                .content
                .get(KEY_ROLE)
                .or(record.content.values().next())?;
            Some((content.digest, &content.media_type))
        }
        _ => None,
    }
}
