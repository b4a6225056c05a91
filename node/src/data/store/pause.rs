//! Lets other tasks run during long work.

use std::task::Poll;

/// Like Tokio's `yield_now`, which would never wake a future that startup blocks on.
pub(super) async fn yield_now() {
    let mut has_yielded = false;
    std::future::poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
