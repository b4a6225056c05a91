//! A proxy between programs and the models that they call.
//!
//! A program that uses the client of `OpenAI` or Anthropic changes its `base_url` and nothing else. Each call gets a
//! number on disk before it is forwarded, and becomes a record of the ledger. What was answered before comes from the
//! verified cache, where a route allows it.
//!
//! The way of a call: `answer` takes it in, `asked` reads a copy of it, `cached` may answer it, `forward` sends it on,
//! `stream` passes a long answer back, `answered` reads a copy of it, `finish` and `journal` keep on disk what happened,
//! and `recorder` brings that to the ledger. `doors` takes in what other programs tell of their calls.

mod api_error;
mod cache;
mod config;
mod events;
mod gateway;
mod ingest;
mod journal;
mod json;
mod metrics;
mod price;
mod providers;
mod proxy;
mod repeat;
mod server;
mod trace;

pub use config::{CacheMode, Config, ConfigError, EXAMPLE, Recording, Route};
pub use gateway::GatewayError;
pub use journal::{Journal, Left};
pub use price::{ModelPrice, Money, Price};
pub use repeat::{Repeated, repeat};
pub use server::serve;
