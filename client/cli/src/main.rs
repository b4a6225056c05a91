//! `candor`: the node, the gateway, the auditor and the client commands in one program.

use std::process::ExitCode;

mod audit;
mod backup;
mod batch;
mod cache;
mod certs;
mod cluster;
mod commands;
#[cfg(feature = "server")]
mod config;
#[cfg(feature = "server")]
mod dev;
mod export;
mod failure;
mod fields;
#[cfg(feature = "server")]
mod gateway;
#[cfg(feature = "server")]
mod health;
mod keys;
mod lifecycle;
#[cfg(feature = "server")]
mod node;
mod output;
mod past;
mod record;
mod recorded;
mod replay;
mod session;
mod span;
mod story;
mod trace;

#[cfg(feature = "server")]
#[global_allocator]
static ALLOCATOR: candor_node::process::Allocator = candor_node::process::Allocator;

fn main() -> ExitCode {
    let arguments = commands::read();
    let output = arguments.output;
    match commands::run(arguments) {
        Ok(code) => code,
        Err(problem) => failure::report(&problem, output),
    }
}
