//! Puts spans, logs and MCP calls into the case of the proxied call that they belong to.
//!
//! The observers of a call may be different processes, so they meet in the ledger. Such a *report*
//! waits in the journal for a few seconds, until other gateways' calls can be seen there. A proxied
//! call never waits: if its report came first, a link record joins the two.

use std::pin::Pin;

use candor_client::{Client, Error};
use candor_journal::{Resolver, Unresolved};
use candor_runtime::now;
use tokio_util::sync::CancellationToken;

use self::lookup::Lookup;
use self::placer::Placer;

mod index;
mod lookup;
pub(crate) mod marks;
mod model_call;
mod placement;
mod placer;
mod sighting;
mod span_tree;
#[cfg(test)]
mod tests;
mod tool_call;

/// The step between a journal and the ledger that does this.
pub(crate) struct CopyResolver {
    client: Client,
    lookup: Lookup,
    placer: Placer,
    exiting: CancellationToken,
}

impl CopyResolver {
    /// Once `exiting` is cancelled, reports wait only briefly.
    pub(crate) fn new(client: Client, exiting: CancellationToken) -> Self {
        Self {
            lookup: Lookup::new(client.clone()),
            placer: Placer::default(),
            client,
            exiting,
        }
    }

    async fn place(&mut self, batches: &mut [Unresolved]) -> Result<(), Error> {
        self.placer.has_one_person = !self.lookup.allows_several_persons().await?;
        self.placer.is_exiting = self.exiting.is_cancelled();

        // The wait is measured up to here, because the searches show nothing later for certain.
        let time = now();
        let round = self.placer.note(batches, &self.client, time);
        if round.may_repeat {
            self.lookup.catch_up().await?;
        }
        self.lookup
            .load(&round.ids(), &mut self.placer.index, time)
            .await?;
        self.placer.place(&round, batches, &self.client, time);
        Ok(())
    }
}

impl Resolver for CopyResolver {
    fn resolve<'a>(
        &'a mut self,
        batches: &'a mut [Unresolved],
    ) -> Pin<Box<dyn Future<Output = Result<(), Error>> + Send + 'a>> {
        Box::pin(self.place(batches))
    }
}
