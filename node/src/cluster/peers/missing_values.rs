//! Fetches missing values from any peer that has them.

use super::client::{Peers, Source};
use super::files::{FETCH_TIMEOUT, ValueKey};
use crate::data::store::{HashedValue, Repairer, StoreError};
use crate::env::Env;

impl<E: Env> Peers<E> {
    /// Tries one node after another and stores the values that match their hashes. Returns the keys
    /// that no node had.
    pub(crate) async fn fetch_missing_values(
        &self,
        nodes: &[u64],
        mut missing: Vec<ValueKey>,
        repairer: &Repairer<E::Disk>,
    ) -> Result<Vec<ValueKey>, StoreError> {
        let epoch = repairer.erased_epoch();
        for node in nodes.iter().copied() {
            let mut still_missing = Vec::new();
            while !missing.is_empty() {
                let from = Source::member(node);
                let Ok(values) = self.values(from, &missing, FETCH_TIMEOUT).await else {
                    break;
                };
                if values.is_empty() {
                    break;
                }

                let count = values.len().min(missing.len());
                for (name, value) in missing.drain(..count).zip(values) {
                    let (tenant, hash) = &name;
                    match value.as_deref().map(HashedValue::of) {
                        // It may be among the erasures that the store has forgotten meanwhile.
                        Some(_) if repairer.erased_epoch() != epoch => still_missing.push(name),
                        Some(value) if value.hash() == *hash => {
                            repairer.put_value(tenant, value)?;
                        }
                        Some(_) => {
                            tracing::error!(
                                node,
                                "a peer sent a value that does not match the requested hash"
                            );
                            still_missing.push(name);
                        }
                        None => still_missing.push(name),
                    }
                }
            }
            missing.append(&mut still_missing);
        }
        Ok(missing)
    }
}
