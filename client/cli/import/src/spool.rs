//! Keeps the batches of the preflight for the upload, so that each row is mapped once.
//!
//! They have personal data in clear, so the temporary file is encrypted with a key that exists only
//! in this process.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, Write as _};

use anyhow::Context as _;
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use candor_client::NewRecord;
use candor_client::internal::{NewRecordExt as _, Position, StoredForm};
use candor_ledger::codec::{Malformed, Reader, Writer};
use candor_records::import::file::PackedRow;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::batch::{Batch, Batches, Kept, KeptRow, QUEUED_BATCHES_MAX, RowSource};
use crate::changed_cases::ChangedCases;

/// An encrypted sequence of frames. The file has no name, so it disappears with this process.
pub(crate) struct Spool {
    file: File,
    key: LessSafeKey,
    frames: u64,
    len: u64,
}

/// Writes batches to a spool, in a thread of its own.
pub(crate) struct SpoolWriter {
    sender: mpsc::Sender<Batch>,
    thread: JoinHandle<io::Result<Spool>>,
}

impl SpoolWriter {
    pub(crate) fn start() -> Self {
        let (sender, mut batches) = mpsc::channel(QUEUED_BATCHES_MAX);
        let thread = tokio::task::spawn_blocking(move || {
            let mut spool = Spool::create()?;
            while let Some(batch) = batches.blocking_recv() {
                spool.append(encode(&batch))?;
            }
            Ok(spool)
        });
        Self { sender, thread }
    }

    pub(crate) async fn push(&self, batch: Batch) {
        // If the thread has failed, `finish` says why.
        let _ = self.sender.send(batch).await;
    }

    pub(crate) async fn finish(self) -> io::Result<Spool> {
        drop(self.sender);
        self.thread.await?
    }
}

impl Spool {
    fn create() -> io::Result<Self> {
        let key = UnboundKey::new(&AES_256_GCM, &rand::random::<[u8; 32]>());
        Ok(Self {
            file: tempfile::tempfile()?,
            key: LessSafeKey::new(key.map_err(io::Error::other)?),
            frames: 0,
            len: 0,
        })
    }

    fn append(&mut self, mut frame: Vec<u8>) -> io::Result<()> {
        // A node may share this disk.
        let disk = rustix::fs::fstatvfs(&self.file)?;
        if self.len > disk.f_bavail.saturating_mul(disk.f_frsize) {
            return Err(io::Error::other(
                "it would take over half of the free space",
            ));
        }

        self.key
            .seal_in_place_append_tag(nonce(self.frames), Aad::empty(), &mut frame)
            .map_err(io::Error::other)?;
        let len = u32::try_from(frame.len()).map_err(io::Error::other)?;
        self.file.write_all(&len.to_be_bytes())?;
        self.file.write_all(&frame)?;

        self.frames += 1;
        self.len += u64::from(len);
        Ok(())
    }

    fn into_frames(mut self) -> io::Result<impl Iterator<Item = io::Result<Vec<u8>>>> {
        self.file.rewind()?;
        Ok((0..self.frames).map(move |number| self.read_frame(number)))
    }

    fn read_frame(&mut self, number: u64) -> io::Result<Vec<u8>> {
        let mut len = [0; 4];
        self.file.read_exact(&mut len)?;
        let mut frame = Vec::new();
        (&self.file)
            .take(u32::from_be_bytes(len).into())
            .read_to_end(&mut frame)?;

        let plain_len = self
            .key
            .open_in_place(nonce(number), Aad::empty(), &mut frame)
            .map_err(|_| io::Error::other("it is damaged"))?
            .len();
        frame.truncate(plain_len);
        Ok(frame)
    }

    /// Starts a pass over the batches, without the records that need no second lookup. The thread
    /// ends with the last batch, or when the receiver is dropped.
    pub(crate) fn start_reading(self, changed: ChangedCases) -> Batches {
        let (sender, batches) = mpsc::channel(QUEUED_BATCHES_MAX);
        let read = move || -> anyhow::Result<()> {
            for frame in self.into_frames()? {
                let batch = decode(&frame?, &changed)?;
                if sender.blocking_send(batch).is_err() {
                    break;
                }
            }
            Ok(())
        };

        let reader = tokio::task::spawn_blocking(move || {
            read().context("cannot read the import's temporary file: run it again to resume")
        });
        (batches, reader)
    }
}

/// The key encrypts one file, so a frame's number is unique. It also fixes the order of the frames.
fn nonce(frame: u64) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    for (byte, value) in bytes.iter_mut().zip(frame.to_le_bytes()) {
        *byte = value;
    }
    Nonce::assume_unique_for_key(bytes)
}

/// Leaves out the notes, which the preflight has reported.
fn encode(batch: &Batch) -> Vec<u8> {
    let stats = &batch.stats;
    let mut writer = Writer::with_capacity(1 << 18);
    writer
        .u64(batch.number)
        .u64(stats.rows)
        .u64(stats.skipped)
        .count(stats.rejected.len());
    for (position, error) in &stats.rejected {
        writer.count(position.file).u64(position.line).text(error);
    }

    writer.count(batch.records.len());
    for (record, source) in batch.records.iter().zip(&batch.sources) {
        record
            .write(&mut writer)
            .option(source.form.as_ref(), |writer, form| {
                writer.bytes(&form.to_bytes())
            })
            .count(source.position.file)
            .u64(source.position.line)
            .option(source.kept.row.as_ref(), |writer, row| match row {
                KeptRow::Parsed(row) => writer.bytes(&PackedRow::new(row).0),
                KeptRow::Packed(row) => writer.bytes(&row.0),
            })
            .flag(source.kept.lacks_earlier_form)
            .flag(source.kept.is_present);
    }
    writer.finish()
}

fn decode(frame: &[u8], changed: &ChangedCases) -> Result<Batch, Malformed> {
    let mut reader = Reader::new("batch", frame);
    let mut batch = Batch::numbered(reader.u64()?);
    batch.stats.rows = reader.u64()?;
    batch.stats.skipped = reader.u64()?;
    batch.stats.rejected = reader.list(|reader| Ok((read_position(reader)?, reader.text()?)))?;

    for _ in 0..reader.u32()? {
        let record = NewRecord::read(&mut reader)?;
        let form = reader.option(Reader::bytes)?;
        let position = read_position(&mut reader)?;
        let row = reader.option(Reader::bytes)?;
        let lacks_earlier_form = reader.flag()?;
        let is_present = reader.flag()?;
        if is_present && !changed.may_have(&record.subject) {
            batch.stats.existing += 1;
            continue;
        }

        let row = row.map(|bytes| KeptRow::Packed(PackedRow(bytes.to_vec())));
        let mut source = RowSource::new(position, row.is_some(), Kept::new(row));
        source.form = form.and_then(StoredForm::from_bytes);
        source.kept.lacks_earlier_form = lacks_earlier_form;
        batch.push(record, source);
    }
    reader.finish()?;
    Ok(batch)
}

fn read_position(reader: &mut Reader<'_>) -> Result<Position, Malformed> {
    let file = usize::try_from(reader.u32()?).map_err(|_| reader.refused("too many files"))?;
    let line = reader.u64()?;
    Ok(Position { file, line })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use std::os::unix::fs::FileExt as _;

    use super::*;

    const FRAME: &[u8] = b"anna@example.com was declined";

    fn spool_of_two_frames() -> Spool {
        let mut spool = Spool::create().unwrap();
        spool.append(FRAME.to_vec()).unwrap();
        spool.append(FRAME.to_vec()).unwrap();
        spool
    }

    #[test]
    fn the_file_has_nothing_in_clear_and_yields_its_frames() {
        let mut spool = spool_of_two_frames();
        let mut stored = Vec::new();
        spool.file.rewind().unwrap();
        spool.file.read_to_end(&mut stored).unwrap();

        assert!(!stored.windows(4).any(|bytes| bytes == b"anna"));
        let (first, second) = stored.split_at(stored.len() / 2);
        assert_ne!(first, second);

        let frames: io::Result<Vec<_>> = spool.into_frames().unwrap().collect();
        assert_eq!(frames.unwrap(), [FRAME, FRAME]);
    }

    #[test]
    fn a_changed_or_shortened_file_is_an_error() {
        let changed = spool_of_two_frames();
        changed.file.write_all_at(b"changed!", 4).unwrap();
        let shortened = spool_of_two_frames();
        shortened.file.set_len(shortened.len / 2 + 4).unwrap();

        for spool in [changed, shortened] {
            let frames: io::Result<Vec<_>> = spool.into_frames().unwrap().collect();
            assert!(frames.is_err());
        }
    }
}
