//! Parsers for the `OpenAI` and Anthropic APIs.
//!
//! They read a copy of each request and response. The proxy forwards the original bytes.

pub(crate) mod request;
pub(crate) mod response;
