//! Figures that can take longer to compute than a page may take to load.

use std::sync::Arc;
use std::time::Duration;

use candor_ledger::time::Micros;
use candor_runtime::now;
use parking_lot::Mutex;

/// How long a page waits for current figures if it has earlier ones.
const WAIT: Duration = Duration::from_millis(500);

/// The age up to which earlier figures are shown.
const AGE_MAX_MICROS: u64 = 15 * 60 * 1_000_000;

/// The latest result of a computation.
pub(super) struct Cached<T>(Arc<Slot<T>>);

struct Slot<T> {
    /// The result, after the key of its inputs.
    last: Mutex<Option<(String, Dated<T>)>>,
    computing: tokio::sync::Mutex<()>,
}

/// A result, and the time at which its computation started.
pub(super) struct Dated<T> {
    pub(super) value: Arc<T>,
    pub(super) time: Micros,
    /// Whether a newer result is still being computed.
    pub(super) is_earlier: bool,
}

impl<T: Send + Sync + 'static> Cached<T> {
    pub(super) fn new() -> Self {
        Self(Arc::new(Slot {
            last: Mutex::default(),
            computing: tokio::sync::Mutex::default(),
        }))
    }

    /// Returns a new result if it arrives soon, and otherwise a recent one with the same key. The
    /// computation then continues for the next request. An error discards the earlier result.
    pub(super) async fn get(
        &self,
        key: String,
        compute: impl Future<Output = anyhow::Result<T>> + Send + 'static,
    ) -> anyhow::Result<Dated<T>> {
        let requested_at = now();
        let slot = Arc::clone(&self.0);
        let task_key = key.clone();
        let mut task = tokio::spawn(async move {
            let _computing = slot.computing.lock().await;
            // Requests that waited together share one computation.
            if let Some(shared) = slot.result_since(&task_key, requested_at, false) {
                return Ok(shared);
            }

            let time = now();
            let result = compute.await.map(Arc::new);
            let dated = |value| Dated {
                value,
                time,
                is_earlier: false,
            };
            let stored = result.as_ref().ok().cloned();
            *slot.last.lock() = stored.map(|value| (task_key, dated(value)));
            result.map(dated)
        });

        if let Ok(result) = tokio::time::timeout(WAIT, &mut task).await {
            return result?;
        }

        let oldest = Micros(requested_at.0.saturating_sub(AGE_MAX_MICROS));
        match self.0.result_since(&key, oldest, true) {
            Some(earlier) => Ok(earlier),
            None => task.await?,
        }
    }
}

impl<T> Slot<T> {
    /// Returns the last result if it has this key, and its computation started at `time` or later.
    /// `is_earlier` becomes [`Dated::is_earlier`].
    fn result_since(&self, key: &str, time: Micros, is_earlier: bool) -> Option<Dated<T>> {
        let last = self.last.lock();
        let (last_key, last) = last.as_ref()?;
        if last_key != key || last.time < time {
            return None;
        }

        Some(Dated {
            value: Arc::clone(&last.value),
            time: last.time,
            is_earlier,
        })
    }
}

impl<T> Dated<T> {
    /// Returns the time of the result if it is not current.
    pub(super) fn earlier(&self) -> Option<Micros> {
        self.is_earlier.then_some(self.time)
    }
}
