//! Lookups that are asked for at once travel together.
//!
//! A call of its own costs both ends several times what one more lookup in a call does. So lookups of one
//! moment leave as one batch; and while a few calls of a client are on their way, further lookups wait for the
//! first of them to return. There is no timer: whoever asks alone never waits.

use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::batch::ITEMS_MAX;
use crate::client::Client;
use crate::request::options::GetOptions;
use crate::transport::lookup_queue::{GetOne, Outcome, Reply};

/// A call on its way. When it ends, however it does, those who wait leave.
pub(super) struct Departed(pub(super) Client);

impl Departed {
    /// Takes along who asks in the same moment, as all do whom one reply has woken; or gives the call back to
    /// a lookup that is alone.
    pub(super) async fn with_others(self, one: &GetOne) -> Result<Outcome, Self> {
        tokio::task::yield_now().await;
        let mut lookups = self.0.inner.gathering.along(ITEMS_MAX - 1);
        if lookups.is_empty() {
            return Err(self);
        }
        let (reply, outcome) = oneshot::channel();
        lookups.push((one.clone(), reply));
        // A task of its own, for whoever asked first may leave first.
        tokio::spawn(async move { self.0.look_up_all(lookups).await });
        Ok(outcome)
    }
}

impl Client {
    async fn look_up_all(&self, lookups: Vec<(GetOne, Reply)>) {
        let (lookups, replies): (Vec<_>, Vec<_>) = lookups.into_iter().unzip();
        let outcomes = self.get_some(&lookups, GetOptions::default()).await;
        for (reply, outcome) in replies.into_iter().zip(outcomes) {
            // Whoever asked may have gone.
            let _ = reply.send(outcome);
        }
    }
}

impl Drop for Departed {
    fn drop(&mut self) {
        while let Some(lookups) = self.0.inner.gathering.next(ITEMS_MAX) {
            // Without a runtime nobody waits any more: their replies are dropped.
            if let Ok(runtime) = Handle::try_current() {
                let departed = Self(self.0.clone());
                runtime.spawn(async move { departed.0.look_up_all(lookups).await });
                return;
            }
        }
    }
}
