//! While the cluster serves, whatever dies is started again.

use std::convert::Infallible;
use std::time::Duration;

use candor_local::{Cluster, NotServing, PATIENCE, Process, Service};
use tokio::time::Instant;

use crate::common::error::{self, WithLines};
use crate::common::output::Took;

const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Lines of a log that are shown when its program ends by itself.
const LOG_LINES: usize = 8;
/// What died is started again after this long; twice as long each time that it dies soon after.
const RESTART_AFTER: Duration = Duration::from_secs(1);
const RESTART_AFTER_MAX: Duration = Duration::from_mins(1);
/// What ran this long has recovered.
const RUNS_WELL: Duration = Duration::from_mins(1);

/// Starts each node that ends again, for as long as this is waited for.
///
/// # Errors
/// What the system says when it cannot tell how one ended.
pub(crate) async fn keep_running(cluster: &mut Cluster) -> anyhow::Result<Infallible> {
    let kept = cluster.processes().map(|process| Box::pin(keep(process)));
    let (problem, ..) = futures::future::select_all(kept).await;
    problem
}

/// The same for one program; says so on standard error.
async fn keep(process: &mut Process<impl Service>) -> anyhow::Result<Infallible> {
    let name = process.service().name();
    let mut pause = RESTART_AFTER;
    loop {
        let running_since = Instant::now();
        let mut who = name.clone();
        while process.pid().is_some() {
            match process.ended()? {
                Some(status) => who = format!("{name} ended ({status}); it"),
                None => tokio::time::sleep(LOOK_EVERY).await,
            }
        }
        if running_since.elapsed() >= RUNS_WELL {
            pause = RESTART_AFTER;
        }
        eprintln!("{who} is started again in {} s", pause.as_secs());
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(RESTART_AFTER_MAX);
        match process.start(PATIENCE).await {
            Ok(took) => eprintln!("{name} answers again after {}", Took(took)),
            // One that ended again is seen above; one that lives may still come to answer.
            Err(problem) => error::say(&explained(problem)),
        }
    }
}

/// With the end of its log, where a program did not serve.
pub(crate) fn explained(problem: anyhow::Error) -> anyhow::Error {
    match problem.downcast::<NotServing>() {
        Ok(NotServing { problem, lines }) => {
            let end = lines.len().saturating_sub(LOG_LINES);
            WithLines {
                message: format!("{problem}; its log ends so"),
                lines: lines.into_iter().skip(end).collect(),
            }
            .into()
        }
        Err(other) => other,
    }
}
