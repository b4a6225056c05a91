//! The encodings of a backup's files.

use bytes::Bytes;
use candor_ledger::codec::{Malformed, Reader, Writer};
use candor_ledger::digest::sha3_256;

/// The length of a digest's prefix in a file of digests. A false match only costs a read.
const PREFIX_BYTES: usize = 8;

/// A value's tenant and SHA3-256.
pub type ValueName = (String, [u8; 32]);

/// An output or record content that an entry refers to.
pub struct Reference {
    pub name: ValueName,
    pub len: u64,
}

/// An output or record content.
pub struct Value {
    pub name: ValueName,
    pub bytes: Bytes,
}

/// Splits an entry file into lines.
pub fn lines(bytes: &Bytes) -> impl Iterator<Item = Bytes> {
    let lines = bytes.split_inclusive(|byte| *byte == b'\n');
    lines.map(|line| bytes.slice_ref(line.strip_suffix(b"\n").unwrap_or(line)))
}

/// Appends a line to an entry file.
pub fn push_line(file: &mut Vec<u8>, line: &[u8]) {
    file.extend_from_slice(line);
    file.push(b'\n');
}

/// Encodes a file of checkpoint notes.
pub fn encode_notes<'a>(notes: impl ExactSizeIterator<Item = &'a Bytes>) -> Vec<u8> {
    let mut file = Writer::default();
    file.varint_count(notes.len());
    for note in notes {
        file.varint_bytes(note);
    }
    file.finish()
}

pub fn decode_notes(bytes: &Bytes) -> Result<Vec<Bytes>, Malformed> {
    decode_list("notes", bytes, |reader| {
        Ok(bytes.slice_ref(reader.varint_bytes()?))
    })
}

/// Encodes a file of values, each with its tenant.
pub fn encode_values(values: &[Value]) -> Vec<u8> {
    let mut file = Writer::default();
    file.varint_count(values.len());
    for value in values {
        file.varint_bytes(value.name.0.as_bytes())
            .varint_bytes(&value.bytes);
    }
    file.finish()
}

pub fn decode_values(bytes: &Bytes) -> Result<Vec<Value>, Malformed> {
    decode_list("outputs", bytes, |reader| read_value(reader, bytes))
}

/// Reads a damaged file as far as its lengths allow. A changed value gets a name that no entry has.
pub fn salvage_values(bytes: &Bytes) -> Vec<Value> {
    let mut reader = Reader::new("outputs", bytes);
    let _count = reader.varint();
    std::iter::from_fn(|| read_value(&mut reader, bytes).ok()).collect()
}

fn read_value(reader: &mut Reader<'_>, file: &Bytes) -> Result<Value, Malformed> {
    let tenant = reader.varint_text()?;
    let value = reader.varint_bytes()?;
    Ok(Value {
        name: (tenant, sha3_256(value)),
        bytes: file.slice_ref(value),
    })
}

/// Returns the part of a value's digest that a file of digests stores.
pub fn digest_prefix(name: &ValueName) -> &[u8] {
    name.1.split_at(PREFIX_BYTES).0
}

pub fn encode_prefixes(values: &[Value]) -> Vec<u8> {
    values
        .iter()
        .flat_map(|value| digest_prefix(&value.name))
        .copied()
        .collect()
}

pub fn decode_prefixes(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    bytes.chunks(PREFIX_BYTES)
}

/// Encodes a list of values that no node had.
pub fn encode_references(references: &[Reference]) -> Vec<u8> {
    let mut file = Writer::default();
    file.varint_count(references.len());
    for Reference { name, len } in references {
        file.varint_bytes(name.0.as_bytes()).raw(&name.1).u64(*len);
    }
    file.finish()
}

pub fn decode_references(bytes: &[u8]) -> Result<Vec<Reference>, Malformed> {
    decode_list("absent outputs", bytes, |reader| {
        Ok(Reference {
            name: (reader.varint_text()?, reader.array()?),
            len: reader.u64()?,
        })
    })
}

fn decode_list<'a, T>(
    what: &'static str,
    bytes: &'a [u8],
    item: impl Fn(&mut Reader<'a>) -> Result<T, Malformed>,
) -> Result<Vec<T>, Malformed> {
    let mut reader = Reader::new(what, bytes);
    let count = reader.varint()?;
    let items = (0..count)
        .map(|_| item(&mut reader))
        .collect::<Result<_, _>>()?;
    reader.finish()?;
    Ok(items)
}
