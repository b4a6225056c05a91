//! Decodes a text file to UTF-8. Invalid bytes are an error, never a replacement character.
//!
//! `encoding_rs_io` always replaces them, and a row with U+FFFD may be an honest one.

use std::io::{self, BufRead, BufReader, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding};

use super::{BUFFER_BYTES, invalid};

/// Returns a reader that decodes from the encoding named `label`, or else from UTF-8. A byte
/// order mark takes precedence over `label`.
pub(super) fn utf8_reader(bytes: impl Read, label: Option<&str>) -> io::Result<impl Read> {
    let label = label.unwrap_or("utf-8");
    let encoding = Encoding::for_label_no_replacement(label.as_bytes()).ok_or_else(|| {
        invalid(format!(
            "unknown encoding `{label}`: expected one such as windows-1252"
        ))
    })?;

    let decoded = io::Cursor::new(Vec::new());
    Ok(Utf8Reader {
        bytes: BufReader::with_capacity(BUFFER_BYTES, bytes),
        decoder: encoding.new_decoder(),
        decoded,
        line: 1,
        is_finished: false,
    })
}

struct Utf8Reader<R> {
    bytes: R,
    decoder: Decoder,
    decoded: io::Cursor<Vec<u8>>,
    line: usize,
    is_finished: bool,
}

impl<R: BufRead> Utf8Reader<R> {
    fn refill(&mut self) -> io::Result<()> {
        let bytes = self.bytes.fill_buf()?;
        self.is_finished = bytes.is_empty();

        // One byte becomes at most three in UTF-8. The margin is for a character that began in the
        // previous buffer.
        let mut text = String::with_capacity(3 * bytes.len() + 16);
        let (result, read) =
            self.decoder
                .decode_to_string_without_replacement(bytes, &mut text, self.is_finished);
        self.bytes.consume(read);

        // UTF-16 without a byte order mark is mostly valid UTF-8, and would be imported as gibberish.
        if self.line == 1 && text.lines().next().is_some_and(|line| line.contains('\0')) {
            return Err(invalid(
                "line 1 has zero bytes, as text in UTF-16 does: save the file as UTF-8, or pass its `--encoding`, `utf-16le` or `utf-16be`",
            ));
        }
        self.line += text.matches('\n').count();

        if matches!(result, DecoderResult::Malformed(..)) {
            let line = self.line;
            let name = self.decoder.encoding().name();
            return Err(invalid(format!(
                "line {line} is not {name}: save the file as UTF-8, or pass its encoding, such as `--encoding windows-1252`"
            )));
        }

        self.decoded = io::Cursor::new(text.into_bytes());
        Ok(())
    }
}

impl<R: BufRead> Read for Utf8Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.decoded.fill_buf()?.is_empty() && !self.is_finished {
            self.refill()?;
        }
        self.decoded.read(buffer)
    }
}
