//! Forms that change something: their checks, and their results.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use askama::Template;
use axum::Form;
use axum::extract::{FromRequest, FromRequestParts as _, Request};
use axum::http::StatusCode;
use axum::response::Redirect;
use candor_client::{ChangeOptions, Client, ErrorCode};
use candor_ledger::digest::sha256_parts;
use candor_ledger::entry::Subject;
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::sync::OnceCell;

use super::session::{User, new_secret};
use crate::task_log::TASKS_CASE;
use crate::web::Console;
use crate::web::page::error::PageError;
use crate::web::page::form::Fields;
use crate::web::page::frame::Frame;
use crate::web::page::refusal::{SubmittedFields, is_upload};
use crate::web::page::status::Status;
use crate::web::page::upload::{self, Upload};

/// How long a result is remembered. No session lasts longer.
const LIFETIME: Duration = Duration::from_hours(12);

/// How long a change waits for the replica, so that the next page shows its effect.
const REPLICATION_WAIT: Duration = Duration::from_secs(3);

const REPLICATION_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A posted form whose sender and token were checked.
pub(in crate::web) struct Submission {
    pub(in crate::web) user: User,
    pub(in crate::web) fields: Fields,
    pub(in crate::web) upload: Option<Upload>,
    /// A digest of the session, the form's ID and its values. A duplicate has the same.
    pub(in crate::web) key: String,
}

/// The hidden inputs that every such form has.
#[derive(Template)]
#[template(
    source = r#"<input type="hidden" name="token" value="{{ token }}"><input type="hidden" name="form" value="{{ id }}"><input type="hidden" name="page" value="{{ page }}">"#,
    ext = "html"
)]
pub(in crate::web) struct HiddenFields {
    token: String,
    id: String,
    /// The page that is shown again if the form is refused.
    page: String,
}

/// The result of a change, shown on the page that follows it.
#[derive(Clone, Template)]
#[template(path = "tasks/outcome.html")]
pub(in crate::web) struct Outcome {
    pub(in crate::web) status: Status,
    pub(in crate::web) text: String,
    /// Headings, each with its lines.
    pub(in crate::web) details: Vec<(&'static str, Vec<String>)>,
    /// The person whose page shows it. An address cannot say so, because proxies log those.
    pub(in crate::web) person: Option<String>,
}

/// The URL parameter that names a result.
#[derive(Deserialize)]
pub(in crate::web) struct OutcomeParams {
    #[serde(default)]
    done: String,
}

/// The recent submissions, by key.
#[derive(Default)]
pub(in crate::web) struct Submissions(Mutex<BTreeMap<String, Arc<SubmissionState>>>);

struct SubmissionState {
    since: Instant,
    /// The form token of the session that may see the result.
    owner: String,
    outcome: OnceCell<Outcome>,
    /// Whether the replica lacked the change when its result was first shown.
    is_behind: AtomicBool,
}

impl FromRequest<Arc<Console>> for Submission {
    type Rejection = PageError;

    async fn from_request(request: Request, console: &Arc<Console>) -> Result<Self, PageError> {
        let (mut parts, body) = request.into_parts();
        let user = User::from_request_parts(&mut parts, console).await?;
        let (mut fields, upload) = if is_upload(&parts) {
            let (fields, upload) = upload::read(&parts, body).await?;
            if let Some(SubmittedFields(sent)) = parts.extensions.get::<SubmittedFields>() {
                sent.get_or_init(|| fields.clone());
            }
            (fields, upload)
        } else {
            let form = Form::from_request(Request::from_parts(parts, body), console).await;
            let Form(pairs): Form<Vec<(String, String)>> =
                form.map_err(|error| PageError::Status(error.status(), error.body_text()))?;
            (Fields::from_iter(pairs), None)
        };
        user.check_form(fields.get("token"))?;

        // Scripts send no ID, and mean each of their requests.
        if !fields.has("form") {
            fields.add("form".to_owned(), new_secret());
        }

        let file = upload.as_ref().and_then(|file| file.bytes.as_deref());
        let texts = serde_json::to_vec(&fields)?;
        Ok(Self {
            key: hex::encode(sha256_parts(&[&texts, file.unwrap_or_default()])),
            user,
            fields,
            upload,
        })
    }
}

impl Submission {
    /// Makes a change once, and redirects to the page that shows its result. The change completes
    /// even if the browser disconnects. A duplicate waits for it, and repeats it only if it failed.
    pub(in crate::web) async fn once(
        &self,
        console: &Arc<Console>,
        page: &str,
        change: impl Future<Output = anyhow::Result<Outcome>> + Send + 'static,
    ) -> Result<Redirect, PageError> {
        let submitted = console.submissions.find_or_add(self);
        let console = Arc::clone(console);
        let client = self.user.client.clone();
        let task = tokio::spawn(async move {
            let change = async {
                let mut outcome = change.await?;
                if let Some(warning) = client.backup_warning() {
                    outcome.details.push(("Backup", vec![warning.to_owned()]));
                }
                anyhow::Ok(outcome)
            };
            submitted.outcome.get_or_try_init(|| change).await?;
            let wait = tokio::time::timeout(REPLICATION_WAIT, wait_for_replica(console, client));
            let is_behind = !matches!(wait.await, Ok(Ok(())));
            submitted.is_behind.store(is_behind, Ordering::Relaxed);
            anyhow::Ok(())
        });
        task.await?.map_err(explain)?;

        let separator = if page.contains('?') { '&' } else { '?' };
        let key = &self.key;
        Ok(Redirect::to(&format!("{page}{separator}done={key}")))
    }
}

/// Waits until the replica has every entry that the client has seen sealed.
pub(in crate::web) async fn wait_for_replica(
    console: Arc<Console>,
    client: Client,
) -> anyhow::Result<()> {
    let size = client.checkpoint(None).await?.size();
    loop {
        console.replica.refresh().await?;
        if console.replica.snapshot()?.checkpoint.size() >= size {
            return Ok(());
        }
        tokio::time::sleep(REPLICATION_POLL_INTERVAL).await;
    }
}

/// Turns a node's refusal of a token into a message for its holder.
pub(in crate::web) fn explain(error: anyhow::Error) -> PageError {
    let message = match error.downcast_ref() {
        Some(rejection @ candor_client::Error::Rejected { message, .. })
            if rejection.error_code() == Some(ErrorCode::PermissionDenied) =>
        {
            // A change can take several requests, and this need not have been the first.
            format!("Your token may not do this: {message}. Any earlier step of it stays in effect")
        }
        _ if error.is::<MissingRight>() => {
            format!("Your token may not do this, and nothing was changed: {error}")
        }
        _ => return error.into(),
    };

    let text =
        format!("{message}. Ask an operator for a token with that right, and sign in with it.");
    PageError::Status(StatusCode::FORBIDDEN, text)
}

/// The error of an actor that may not erase.
#[derive(Debug)]
struct MissingRight(String);

impl fmt::Display for MissingRight {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "this requires the right `write`, which `{}` lacks: an administrator can tick the task on the page People",
            self.0
        )
    }
}

impl std::error::Error for MissingRight {}

/// Fails unless the client may erase. Call it before any change, because its error says so.
pub(in crate::web) async fn require_erase_right(client: &Client) -> anyhow::Result<()> {
    match client.caller().await? {
        Some(caller) if caller.may("write") => {
            anyhow::ensure!(
                client.roles().await?.may_erase(&caller.actor),
                "Nothing was erased: you were not invited to erase personal data."
            );
            Ok(())
        }
        Some(caller) => Err(MissingRight(caller.actor).into()),
        None => try_invalid_erasure(client).await,
    }
}

/// A node of release 0.1.0 tells no caller its rights, but checks them before the request. No valid
/// erasure has an empty reason.
async fn try_invalid_erasure(client: &Client) -> anyhow::Result<()> {
    let subject = Subject::Decision(TASKS_CASE.to_owned());
    let options = ChangeOptions::default();
    match client.erase(&subject, [0; 32], "", "", options).await {
        Err(error) if error.error_code() == Some(ErrorCode::InvalidField) => Ok(()),
        Err(error) => Err(error.into()),
        Ok(_) => anyhow::bail!("a node accepted an erasure without a reason"),
    }
}

impl HiddenFields {
    pub(in crate::web) fn new(user: &User) -> Self {
        Self {
            token: user.form_token.clone(),
            id: new_secret(),
            page: Frame::current().here(),
        }
    }
}

impl Outcome {
    pub(in crate::web) fn new(status: Status, text: String) -> Self {
        Self {
            status,
            text,
            details: Vec::new(),
            person: None,
        }
    }

    pub(in crate::web) fn about(self, person: String) -> Self {
        Self {
            person: Some(person),
            ..self
        }
    }
}

impl OutcomeParams {
    /// Returns the result that the URL names, if it belongs to this user's session.
    pub(in crate::web) fn outcome(&self, console: &Console, user: &User) -> Option<Outcome> {
        let submissions = console.submissions.0.lock();
        let submitted = submissions.get(&self.done)?;
        if submitted.owner != user.form_token {
            return None;
        }

        let mut outcome = submitted.outcome.get().cloned()?;
        if submitted.is_behind.swap(false, Ordering::Relaxed) {
            outcome.text += " The rest of this page may not show that yet: reload it in a moment.";
        }
        Some(outcome)
    }
}

impl Submissions {
    /// Returns the state that a submission shares with its duplicates, and drops expired ones.
    fn find_or_add(&self, submission: &Submission) -> Arc<SubmissionState> {
        let mut submissions = self.0.lock();
        submissions.retain(|_, submitted| submitted.since.elapsed() < LIFETIME);

        let submitted = submissions
            .entry(submission.key.clone())
            .or_insert_with(|| {
                Arc::new(SubmissionState {
                    since: Instant::now(),
                    owner: submission.user.form_token.clone(),
                    outcome: OnceCell::new(),
                    is_behind: AtomicBool::new(false),
                })
            });
        Arc::clone(submitted)
    }
}
