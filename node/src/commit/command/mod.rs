//! The commands that Raft replicates: a batch of operations, or a checkpoint.
//!
//! ```text
//! command     u8 version = 1 || u8 kind || body
//! kind 1      batch: u64 time || 32 bytes seed || u32 rules || u8 closes || u32 count || items
//! kind 2      checkpoint: the signed note, UTF-8
//! item        u8 kind || fields || u8 has value [|| u32 length || value]
//! ```
//! Integers are big-endian. Strings and byte strings are a u32 length followed by the bytes. An
//! optional value is the byte 0, or the byte 1 followed by the value. This encoding is never
//! hashed; only ledger entries are.

mod operations;

use bytes::Bytes;
use candor_ledger::canonical::{self, Value};
use candor_ledger::codec::{Malformed, Reader, Writer};
use candor_ledger::entry::Genesis;
use candor_ledger::rules::{Item, Stamp};
use candor_ledger::time::Micros;

const VERSION: u8 = 1;
const BATCH: u8 = 1;
const CHECKPOINT: u8 = 2;

const ITEM_CLIENT: u8 = 1;
const ITEM_GENESIS: u8 = 2;
const ITEM_TICK: u8 = 3;
const ITEM_ADMIN: u8 = 4;

/// The maximum number of items in a decoded command. The proposer's own limit is far lower.
const ITEMS_MAX: u32 = 1 << 20;
/// Bounds the memory that a damaged count can reserve before any item is read.
const PREALLOCATED_ITEMS_MAX: usize = 4_096;

/// The payload of a normal Raft log entry.
#[derive(Clone, Debug)]
pub enum Command {
    /// Operations that are decided in order.
    Batch(Batch),
    /// A signed note. The first verified note for a size becomes its checkpoint.
    Checkpoint(String),
}

/// Operations that share one stamp.
#[derive(Clone, Debug)]
pub struct Batch {
    /// The time, secret seed and rules version, chosen by the leader.
    pub stamp: Stamp,
    /// Whether this command closes the seal group.
    pub closes: bool,
    /// The operations, in order.
    pub items: Vec<BatchItem>,
}

/// One operation and its value.
#[derive(Clone, Debug)]
pub struct BatchItem {
    /// The operation.
    pub item: Item,
    /// The bytes to store beside the ledger: the output of a set, or a record's contents.
    pub value: Option<Bytes>,
}

/// An error decoding a command.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// A newer version wrote the command.
    #[error("unsupported command version `{0}`")]
    Version(u8),
    /// The command is truncated, has trailing bytes, or has an invalid field.
    #[error(transparent)]
    Malformed(#[from] Malformed),
}

impl BatchItem {
    /// Creates an item without a value.
    pub fn without_value(item: Item) -> Self {
        Self { item, value: None }
    }

    /// Estimates the item's encoded size in bytes.
    pub fn cost(&self) -> u64 {
        let value = self.value.as_ref().map_or(0, Bytes::len);
        u64::try_from(value)
            .unwrap_or(u64::MAX)
            .saturating_add(operations::COST)
    }
}

impl Command {
    /// Encodes the command.
    pub fn encode(&self) -> Bytes {
        let mut out = Writer::default();
        out.u8(VERSION);

        match self {
            Self::Batch(batch) => {
                out.u8(BATCH).u64(batch.stamp.time.0);
                out.raw(&batch.stamp.seed).u32(batch.stamp.rules);
                out.flag(batch.closes).count(batch.items.len());
                for item in &batch.items {
                    write_item(&mut out, &item.item);
                    out.option(item.value.as_ref(), |out, value| out.bytes(value));
                }
            }
            Self::Checkpoint(note) => {
                out.u8(CHECKPOINT).raw(note.as_bytes());
            }
        }
        out.finish().into()
    }

    /// Decodes a command. Its values share the given buffer.
    ///
    /// # Errors
    /// [`CommandError`]. A node that cannot decode a command must not apply past it.
    pub fn decode(bytes: &Bytes) -> Result<Self, CommandError> {
        let mut input = Reader::new("command", bytes);
        match input.u8()? {
            VERSION => {}
            other => return Err(CommandError::Version(other)),
        }

        let command = match input.u8()? {
            BATCH => {
                let stamp = Stamp {
                    time: Micros(input.u64()?),
                    seed: input.array()?,
                    rules: input.u32()?,
                };
                let closes = input.flag()?;
                let count = input.u32()?;
                if count > ITEMS_MAX {
                    return Err(input.refused("too many items").into());
                }

                let capacity = usize::try_from(count)
                    .unwrap_or_default()
                    .min(PREALLOCATED_ITEMS_MAX);
                let mut items = Vec::with_capacity(capacity);
                for _ in 0..count {
                    let item = read_item(&mut input)?;
                    let value = input
                        .option(Reader::bytes)?
                        .map(|value| bytes.slice_ref(value));
                    items.push(BatchItem { item, value });
                }

                Self::Batch(Batch {
                    stamp,
                    closes,
                    items,
                })
            }
            CHECKPOINT => {
                let note = input.rest();
                Self::Checkpoint(input.utf8(note)?)
            }
            _ => return Err(input.refused("unknown command kind").into()),
        };

        input.finish()?;
        Ok(command)
    }
}

fn write_item(out: &mut Writer, item: &Item) {
    match item {
        Item::Client(request) => {
            operations::write(out.u8(ITEM_CLIENT), request);
        }
        Item::Genesis(genesis) => {
            let genesis = Value::Object(genesis.to_object());
            out.u8(ITEM_GENESIS).bytes(&genesis.to_bytes());
        }
        Item::Tick => {
            out.u8(ITEM_TICK);
        }
        Item::Admin(admin) => {
            operations::write_admin(out.u8(ITEM_ADMIN), admin);
        }
    }
}

fn read_item(input: &mut Reader<'_>) -> Result<Item, Malformed> {
    Ok(match input.u8()? {
        ITEM_CLIENT => Item::Client(operations::read(input)?),
        ITEM_GENESIS => {
            let bytes = input.bytes()?;
            let body = canonical::parse_canonical(bytes)
                .ok()
                .and_then(|value| match value {
                    Value::Object(object) => Genesis::from_object(object).ok(),
                    _ => None,
                })
                .ok_or_else(|| input.refused("invalid genesis"))?;
            Item::Genesis(Box::new(body))
        }
        ITEM_TICK => Item::Tick,
        ITEM_ADMIN => Item::Admin(Box::new(operations::read_admin(input)?)),
        _ => return Err(input.refused("unknown item kind")),
    })
}

#[cfg(test)]
mod tests;
