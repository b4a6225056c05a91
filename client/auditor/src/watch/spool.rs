//! Entries that were downloaded but not yet replayed. They wait on disk until a signed checkpoint
//! covers them, so that nothing unsigned ever reaches the state.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read as _, Write as _};
use std::path::Path;

use candor_ledger::ids::Seq;

/// Writes the first entry's position, and then each entry after its length.
pub(super) struct SpoolWriter(BufWriter<File>);

/// Reads the entries in order.
pub(super) struct SpoolReader {
    file: BufReader<File>,
    pub(super) next: Seq,
}

impl SpoolWriter {
    pub(super) fn create(path: &Path, first: Seq) -> io::Result<Self> {
        let mut file = BufWriter::new(File::create(path)?);
        file.write_all(&first.0.to_be_bytes())?;
        Ok(Self(file))
    }

    pub(super) fn push(&mut self, line: &[u8]) -> io::Result<()> {
        let len = u32::try_from(line.len()).map_err(io::Error::other)?;
        self.0.write_all(&len.to_be_bytes())?;
        self.0.write_all(line)
    }

    /// Makes the entries durable.
    pub(super) fn finish(mut self) -> io::Result<()> {
        self.0.flush()?;
        self.0.get_ref().sync_data()
    }
}

impl SpoolReader {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let mut file = BufReader::new(File::open(path)?);
        let mut first = [0; 8];
        file.read_exact(&mut first)?;
        let next = Seq(u64::from_be_bytes(first));
        Ok(Self { file, next })
    }

    /// Reads the next entry into `line`, and returns its position.
    pub(super) fn read(&mut self, line: &mut Vec<u8>) -> io::Result<Seq> {
        let mut len = [0; 4];
        self.file.read_exact(&mut len)?;
        line.clear();
        let len = u64::from(u32::from_be_bytes(len));
        (&mut self.file).take(len).read_to_end(line)?;

        let seq = self.next;
        self.next = Seq(seq.0 + 1);
        Ok(seq)
    }
}
