//! Tests of checkpoints, policies and receipts that need secret keys, which the trusted core lacks.

mod checkpoint;
mod fixture;
mod policy;
mod receipt;
mod signing;
