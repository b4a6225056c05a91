//! Moves a program's records from a turn's ID to the case that it stands for.

use std::pin::Pin;

use candor_client::internal::ClientExt as _;
use candor_client::{Client, Error};

use crate::resolver::{Resolver, Unresolved};

/// The writer moves them too, but a dead letter must also be in the case that erasures name.
pub(super) struct TurnResolver(pub(super) Client);

impl TurnResolver {
    async fn move_to_cases(&self, batches: &mut [Unresolved]) -> Result<(), Error> {
        let turns = batches.iter().flat_map(Unresolved::turns).collect();
        let cases = self.0.wait_for_turn_cases(turns).await?;
        for batch in batches {
            batch.move_to_cases(&cases);
        }
        Ok(())
    }
}

impl Resolver for TurnResolver {
    fn resolve<'a>(
        &'a mut self,
        batches: &'a mut [Unresolved],
    ) -> Pin<Box<dyn Future<Output = Result<(), Error>> + Send + 'a>> {
        Box::pin(self.move_to_cases(batches))
    }
}
