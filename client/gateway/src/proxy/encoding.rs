//! Decoders for the values of `Content-Encoding`.

use std::io::{self, Read};

use axum::http::HeaderValue;

/// The decoder allocates the window that a frame names. RFC 9659 allows 8 MiB; this is 32.
const ZSTD_WINDOW_LOG_MAX: u32 = 25;

const BROTLI_BUFFER_BYTES: usize = 16 << 10;

/// The first byte of Brotli's non-standard variant, whose window can be 1 GiB.
const BROTLI_LARGE_WINDOW: u8 = 0x11;

/// The compression of a request body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encoding {
    Brotli,
    Deflate,
    Gzip,
    Identity,
    Zstd,
}

impl Encoding {
    /// Returns `None` for an unknown encoding, and for a list of several.
    pub(super) fn parse(value: &HeaderValue) -> Option<Self> {
        match value.to_str().ok()?.trim().to_ascii_lowercase().as_str() {
            "" | "identity" => Some(Self::Identity),
            "br" => Some(Self::Brotli),
            "deflate" => Some(Self::Deflate),
            "gzip" | "x-gzip" => Some(Self::Gzip),
            "zstd" => Some(Self::Zstd),
            _ => None,
        }
    }

    pub(super) fn decoder(self, body: &[u8]) -> io::Result<Box<dyn Read + '_>> {
        Ok(match self {
            Self::Brotli if body.first() == Some(&BROTLI_LARGE_WINDOW) => {
                return Err(io::Error::other("its window is too large"));
            }
            Self::Brotli => Box::new(brotli_decompressor::Decompressor::new(
                body,
                BROTLI_BUFFER_BYTES,
            )),
            Self::Deflate => Box::new(flate2::read::ZlibDecoder::new(body)),
            Self::Gzip => Box::new(flate2::read::MultiGzDecoder::new(body)),
            Self::Identity => Box::new(body),
            Self::Zstd => {
                let mut decoder = zstd::Decoder::with_buffer(body)?;
                decoder.window_log_max(ZSTD_WINDOW_LOG_MAX)?;
                Box::new(decoder)
            }
        })
    }
}
