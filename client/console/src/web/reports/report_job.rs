//! Makes a report in the background, because one with a case file takes minutes.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use askama::Template;
use axum::body::Body;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Redirect, Response};
use candor_client::Client;
use futures::FutureExt as _;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::handover;
use crate::reports::case_file::CaseOutput;
use crate::reports::{Report, ReportArgs, Sources};
use crate::web::access::session::User;
use crate::web::monitoring::queries::file;
use crate::web::page::error::{PageError, render};
use crate::web::{Console, Shared};

/// How long a finished report waits for its download. No erasure or expiry reaches it meanwhile.
const KEPT_FOR: Duration = Duration::from_hours(1);

const CHUNK_BYTES: usize = 1 << 20;

/// The large report of each session, by the session's form token.
#[derive(Default)]
pub(in crate::web) struct ReportJobs(Mutex<BTreeMap<String, Job>>);

struct Job {
    /// The entries that are written, and all.
    progress: watch::Receiver<(usize, usize)>,
    result: Option<Result<Report, String>>,
    /// It has no name, so it goes with the job or the process.
    cases: Arc<File>,
    /// Dropping it stops the work.
    _task: JoinSet<()>,
}

#[derive(Template)]
#[template(path = "report-progress.html")]
struct ProgressPage {
    done: usize,
    all: usize,
}

impl ReportJobs {
    pub(in crate::web) fn end(&self, form_token: &str) {
        self.0.lock().remove(form_token);
    }
}

/// Responds with the report, or with the way to its progress once it turns out to be large.
pub(in crate::web) async fn start(
    console: Arc<Console>,
    user: User,
    args: ReportArgs,
) -> Result<Response, PageError> {
    let cases = Arc::new(tempfile::tempfile_in(&console.folder).or_else(|_| tempfile::tempfile())?);
    let (sender, mut progress) = watch::channel((0, 0));
    let mut making = make(
        Arc::clone(&console),
        user.client,
        args,
        Arc::clone(&cases),
        sender,
    )
    .boxed();
    tokio::select! {
        biased;
        Ok(()) = progress.changed() => {}
        report = &mut making => return Ok(handover::page(report?)?.into_response()),
    }

    let mut jobs = console.reports.0.lock();
    let owner = Arc::clone(&console);
    let session = user.form_token.clone();
    let mut task = JoinSet::new();
    task.spawn(async move {
        let result = making.await.map_err(|error| format!("{error:#}"));
        if let Some(job) = owner.reports.0.lock().get_mut(&session) {
            job.result = Some(result);
        }
        tokio::time::sleep(KEPT_FOR).await;
        owner.reports.end(&session);
    });
    jobs.insert(
        user.form_token,
        Job {
            progress,
            result: None,
            cases,
            _task: task,
        },
    );
    Ok(Redirect::to("/reports/large").into_response())
}

async fn make(
    console: Arc<Console>,
    client: Client,
    args: ReportArgs,
    mut cases: Arc<File>,
    progress: watch::Sender<(usize, usize)>,
) -> anyhow::Result<Report> {
    let sources = Sources {
        client: &client,
        engine: &console.engine.with_time_limit(crate::REPORT_LIMITS.time),
        snapshot: &console.replica.snapshot()?,
        folder: &console.folder,
        config: &console.config,
    };
    let output = CaseOutput {
        file: &mut cases,
        progress: &|done, all| {
            progress.send_replace((done, all));
        },
    };
    args.report(&sources, Some(output)).await
}

pub(in crate::web) async fn page(
    State(console): Shared,
    user: User,
) -> Result<Response, PageError> {
    let jobs = console.reports.0.lock();
    let job = jobs.get(&user.form_token).ok_or_else(gone)?;
    if let Some(result) = job.result.clone() {
        let report = result.map_err(|error| anyhow!(error))?;
        return Ok(handover::page(report)?.into_response());
    }

    let (done, all) = *job.progress.borrow();
    Ok((
        [(header::REFRESH, "3")],
        render(&ProgressPage { done, all })?,
    )
        .into_response())
}

pub(in crate::web) async fn case_file(
    State(console): Shared,
    user: User,
) -> Result<Response, PageError> {
    let (cases, name) = match console.reports.0.lock().get(&user.form_token) {
        Some(job) if let Some(Ok(report)) = &job.result => (
            Arc::clone(&job.cases),
            format!("{}.cases", report.file_stem),
        ),
        _ => return Err(gone()),
    };
    let len = cases.metadata()?.len();
    let chunks = (0..len).step_by(CHUNK_BYTES).map(move |offset| {
        let rest = usize::try_from(len - offset).unwrap_or(usize::MAX);
        let mut chunk = vec![0; rest.min(CHUNK_BYTES)];
        cases.read_exact_at(&mut chunk, offset).map(|()| chunk)
    });

    let mut response = file(Vec::new(), "application/octet-stream", &name);
    response
        .headers_mut()
        .insert(header::CONTENT_LENGTH, len.into());
    *response.body_mut() = Body::from_stream(futures::stream::iter(chunks));
    Ok(response)
}

fn gone() -> PageError {
    let message = "A report is kept for an hour, for the session that made it. Generate it again.";
    PageError::Status(StatusCode::NOT_FOUND, message.to_owned())
}
