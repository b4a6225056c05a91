//! Verifies that the value of every result and record is present and matches its hash, and fetches
//! it otherwise.

use candor_ledger::rules::{Key, Prefix, Record, StateView as _, ViewError};

use super::{Pass, Verifier};
use crate::cluster::monitors::retention;
use crate::cluster::peers::ValueKey;
use crate::data::store::StoreError;
use crate::env::Env;

/// Number of results to scan while the state is locked.
const PAGE: usize = 256;
/// What the lookup of an archived value counts towards the rate limit.
const LOOKUP_BYTES: usize = 4_096;

impl<E: Env> Verifier<E> {
    pub(super) async fn verify_values(&self, pass: &mut Pass) -> Result<(), StoreError> {
        for prefix in [Prefix::all_results(), Prefix::contents()] {
            self.verify_prefix(pass, &prefix).await?;
        }
        Ok(())
    }

    async fn verify_prefix(&self, pass: &mut Pass, prefix: &Prefix) -> Result<(), StoreError> {
        let mut after = None;
        loop {
            let (names, last) = match self.scan_page(prefix, after.as_ref()) {
                Ok(page) => page,
                Err(error) => {
                    pass.unrepaired += 1;
                    tracing::error!(problem = %error, "cannot read the state");
                    return Ok(());
                }
            };

            let mut missing = Vec::new();
            for (tenant, hash) in names {
                match self.cluster.ledger.reader.value(&tenant, &hash) {
                    Ok(Some(value)) => pass.throttle(value.len()).await,
                    // Its key is intact. The archiver verifies the object.
                    Err(StoreError::Archive(_)) => pass.throttle(LOOKUP_BYTES).await,
                    Ok(None) | Err(StoreError::ValueDamaged { .. }) => missing.push((tenant, hash)),
                    Err(error) => return Err(error),
                }
            }

            self.fetch_values(pass, missing).await?;
            match last {
                Some(last) => after = Some(last),
                None => return Ok(()),
            }
        }
    }

    /// Scans one page of results or contents. Returns their values and the last key scanned, which
    /// is `None` at the end.
    fn scan_page(
        &self,
        prefix: &Prefix,
        after: Option<&Key>,
    ) -> Result<(Vec<ValueKey>, Option<Key>), ViewError> {
        let cutoff = retention::cutoff(&self.values, self.cluster.ledger.applying.borrow().time);
        let state = self.cluster.ledger.state.read();
        let mut names = Vec::new();
        let mut last = None::<Key>;
        for _ in 0..PAGE {
            let Some((key, record)) = state.next(prefix, last.as_ref().or(after))? else {
                return Ok((names, None));
            };

            match (&key, &record) {
                (Key::Result { tenant, .. }, Record::Result(result)) => {
                    for held in result.results() {
                        let is_retained = cutoff.is_none_or(|cutoff| held.deadline >= cutoff);
                        if is_retained && !state.is_erased(tenant, &held.output_hash)? {
                            names.push((tenant.clone(), held.output_hash));
                        }
                    }
                }
                (Key::Content { tenant, digest }, _) => names.push((tenant.clone(), *digest)),
                _ => {}
            }
            last = Some(key);
        }
        Ok((names, last))
    }

    /// Fetches the missing values, if repair is enabled.
    async fn fetch_values(
        &self,
        pass: &mut Pass,
        missing: Vec<ValueKey>,
    ) -> Result<(), StoreError> {
        let wanted = missing.len();
        let missing = if self.config.heal && wanted > 0 {
            let sources = self.sources();
            let peers = &self.cluster.peers;
            let missing = peers.fetch_missing_values(&sources, missing, &self.repairer);
            self.fetch_values_from_backup(missing.await?).await?
        } else {
            missing
        };

        for _ in missing.len()..wanted {
            self.count_repair(pass);
        }

        for (tenant, hash) in &missing {
            pass.unrepaired += 1;
            let hash = hex::encode(hash);
            tracing::error!(tenant, hash, "no peer has the value of a result");
        }
        Ok(())
    }
}
