//! The read barrier.

use candor_ledger::digest::sha3_256;
use candor_ledger::fingerprint::Fingerprint;

use crate::client::Client;
use crate::error::Error;
use crate::request::options::{GetOptions, WaitFor};

impl Client {
    /// Makes everything recorded before this call visible to this client's later searches, which
    /// then skip lagging nodes. Appends a lookup and waits until it is sealed, which needs the right
    /// `read` or `audit`.
    #[doc(hidden)]
    pub async fn read_barrier(&self) -> Result<(), Error> {
        let sentinel = Fingerprint(sha3_256(candor_proto::READ_BARRIER));

        // Asking first keeps a denial out of the access trail.
        let caller = self.caller().await?;
        if caller.is_some_and(|caller| caller.may("audit") && !caller.may("read")) {
            return Box::pin(self.record_past_lookup(sentinel)).await;
        }

        let options = GetOptions {
            wait_for: Some(WaitFor::Sealed),
            ..GetOptions::default()
        };
        self.look_up(sentinel, None, options).await.map(drop)
    }
}
