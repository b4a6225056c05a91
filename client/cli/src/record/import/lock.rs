//! A lease that lets one import of a tenant run at a time.
//!
//! An import looks for existing records before it adds new ones, so two at once would both add
//! them. The lease is a cached result with a short TTL: while it is active, the cluster answers a
//! write of another output with a conflict. If its holder dies, it expires.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::bail;
use candor_client::{
    Client, Error, FieldsWithParameters, HARDWARE_UNDISCLOSED, SetOptions, WaitFor,
};
use candor_runtime::Backoff;

const TTL: Duration = Duration::from_secs(20);
const RENEW_EVERY: Duration = Duration::from_secs(4);
const RETRY_EVERY: Duration = Duration::from_secs(1);

pub(super) struct ImportLock<'c> {
    client: &'c Client,
    holder: String,
    /// A renewal keeps the version. A new one shows that the lease had expired in between.
    version: u64,
}

impl<'c> ImportLock<'c> {
    /// Waits until no other import runs.
    pub(super) async fn acquire(client: &'c Client) -> anyhow::Result<Self> {
        let holder = format!("{:032x}", rand::random::<u128>());
        let mut lock = Self {
            client,
            holder,
            version: 0,
        };
        // Every attempt is a ledger entry.
        let mut backoff = Backoff::new(RETRY_EVERY, TTL / 2);
        loop {
            match lock.write(TTL).await {
                Ok(version) => {
                    lock.version = version;
                    return Ok(lock);
                }
                Err(error) if error.code() == "CONFLICT" => {}
                Err(error) => return Err(error.into()),
            }
            let pause = backoff.next_delay();
            if pause == RETRY_EVERY {
                eprintln!("waiting for another import of this tenant to finish");
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Renews the lease until it is lost.
    pub(super) async fn keep(&self) -> anyhow::Result<Infallible> {
        loop {
            tokio::time::sleep(RENEW_EVERY).await;
            if self.write(TTL).await? != self.version {
                bail!(
                    "the import paused for so long that another could have started: run it again to resume"
                );
            }
        }
    }

    /// Ends the lease. It also waits for a seal, which covers every record added before.
    pub(super) async fn release(self) -> Result<(), Error> {
        self.set(Duration::from_millis(1), WaitFor::Sealed)
            .await
            .map(drop)
    }

    async fn write(&self, ttl: Duration) -> Result<u64, Error> {
        self.set(ttl, WaitFor::Committed).await
    }

    async fn set(&self, ttl: Duration, wait_for: WaitFor) -> Result<u64, Error> {
        let request = r#"{"model": "candor-import-lock", "prompt": ""}"#;
        let fields = FieldsWithParameters::of_request(request, "1", HARDWARE_UNDISCLOSED)?;
        let options = SetOptions {
            wait_for: Some(wait_for),
            ..SetOptions::default()
        };
        Ok(self
            .client
            .set(&fields, self.holder.as_str(), ttl, options)
            .await?
            .version)
    }
}
