//! The private parsers, for the fuzz targets.

use axum::http::{HeaderMap, Method};
use bytes::Bytes;
use candor_journal::PendingRecord;
pub use candor_records::transcript::wire::multipart::text_fields as form_fields;

use crate::providers::{Api, Ending, StreamParser};

/// The result of relaying a stream.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Relayed {
    /// Each frame, and whether it is held back until the call is in the journal.
    pub frames: Vec<(Bytes, bool)>,
    /// Everything that was parsed, as debug text.
    pub parsed: String,
    pub is_complete: bool,
}

/// Parses the response to a request for `path`. Returns `None` unless its type is that of a stream.
pub fn relay<'a>(
    path: &str,
    media_type: &str,
    chunks: impl Iterator<Item = &'a [u8]>,
) -> Option<Relayed> {
    let api = Api::detect(&Method::POST, path, &HeaderMap::new());
    let mut parser = StreamParser::new(api, media_type, false)?;
    let frames: Vec<_> = chunks.flat_map(|chunk| parser.push(chunk)).collect();
    let (last, response) = parser.finish();

    let frames = frames.into_iter().chain(last);
    Some(Relayed {
        frames: frames
            .map(|frame| (frame.bytes, frame.is_terminal))
            .collect(),
        parsed: format!("{response:?}"),
        is_complete: response.ending() == Ending::Complete,
    })
}

/// Converts the body of a request to `/v1/ingest/records`.
pub fn ingested_records(body: &[u8]) -> Result<Vec<PendingRecord>, String> {
    let policy = candor_client::PrivacyPolicy::default();
    let lines = crate::ingest::lines::Lines::read(body)?;
    let lines: Vec<_> = lines.iter().collect();
    crate::ingest::records::Converter::new(&policy).convert(&lines)
}
