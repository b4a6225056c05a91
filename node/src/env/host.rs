//! The services that the server of a ledger's directory gives its node, in place of peers.

use std::fmt;

use candor_ledger::time::Micros;
use futures::future::BoxFuture;

/// The server around a single node. What it reads from the backup is not verified, and is empty if
/// there is no backup or that cannot be read.
pub trait Host: fmt::Debug + Send + Sync {
    /// Reads the wall clock.
    fn now(&self) -> Micros;

    /// Reads some of the backup's entries, from the position `first` on.
    fn entries(&self, first: u64) -> BoxFuture<'static, Vec<Vec<u8>>>;

    /// Reads the backup's checkpoint of this size.
    fn note(&self, size: u64) -> BoxFuture<'static, Option<String>>;

    /// Reads those of these values that the backup has, each with its tenant.
    fn values(&self, names: Vec<(String, [u8; 32])>) -> BoxFuture<'static, Vec<(String, Vec<u8>)>>;

    /// Takes the outcome of a pass of the verifier.
    fn report_damage(&self, remains: bool);

    /// Returns what the owner must do about damage that the node cannot repair.
    fn remedy(&self) -> String;
}
