//! Runs the semantic cache's background work, and makes the model calls that it needs.

use std::sync::Arc;

use axum::http::request::Parts;
use axum::http::{HeaderValue, Request, header};
use bytes::Bytes;
use candor_macros::compiled_once;
use serde_json::Value;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::capacity::CallPermit;
use crate::followup::{FollowUp, ModelResponse};
use crate::gateway::Gateway;
use crate::headers::set_persons;
use crate::providers::{Api, Ending, ParsedResponse};
use crate::proxy::call::{Admission, Call, SemanticRole};
use crate::proxy::capture::MAX_CAPTURE_BYTES;
use crate::proxy::handler::serve;
use crate::route::ActiveRoute;
use crate::semantic::{CallOrigin, Chat, Learner};

/// The number of follow-ups that run at once.
const CONCURRENCY: usize = 16;

const JUDGE_PATH: &str = "/v1/chat/completions";

/// Makes calls on behalf of the call that a follow-up belongs to. They are recorded and priced like
/// any other.
struct InternalCaller<'a> {
    gateway: &'a Arc<Gateway>,
    actor: Option<String>,
    origin: &'a CallOrigin,
    judge_route: Option<Arc<ActiveRoute>>,
}

/// Works through the queue for ever, always with the latest settings.
#[compiled_once]
pub(crate) async fn run_follow_ups(
    latest: watch::Receiver<Arc<Gateway>>,
    mut queue: mpsc::Receiver<FollowUp>,
) {
    let mut running = JoinSet::new();
    while let Some(follow_up) = queue.recv().await {
        if running.len() >= CONCURRENCY {
            running.join_next().await;
        }

        let gateway = Arc::clone(&latest.borrow());
        running.spawn(async move {
            learn_from_call(&gateway, follow_up).await;
            gateway.metrics.semantic_pending.dec();
        });
    }
}

/// Passes the model's own response to the learner. After a semantic hit, it is requested first.
async fn learn_from_call(gateway: &Arc<Gateway>, follow_up: FollowUp) {
    let FollowUp {
        route,
        actor,
        origin,
        attempt,
        response,
    } = follow_up;
    let Some(matcher) = &route.matcher else {
        return;
    };

    let judge_route = matcher.settings.judge_route.as_deref();
    let caller = InternalCaller {
        judge_route: judge_route
            .and_then(|name| gateway.route_named(name))
            .cloned(),
        origin: &origin,
        gateway,
        actor,
    };

    let (text, written) = match response {
        ModelResponse::Known { text, written } => (text, written.map(|written| *written)),
        ModelResponse::Missing {
            path,
            request,
            body,
        } => {
            let check = caller.call(
                Arc::clone(&route),
                SemanticRole::Check,
                path,
                *request,
                body,
            );
            let Some(text) = check.await else {
                return;
            };
            (text, None)
        }
    };

    let learner = Learner {
        matcher,
        client: &gateway.client,
        journal: &gateway.journal,
        judge: &caller,
        origin: &origin,
        attempt: &attempt,
    };
    learner.learn(&text, written).await;
}

impl InternalCaller<'_> {
    /// Returns the text of the response, or `None` unless it is complete.
    async fn call(
        &self,
        route: Arc<ActiveRoute>,
        role: SemanticRole,
        path: String,
        mut request: Parts,
        body: Bytes,
    ) -> Option<String> {
        let CallOrigin {
            decision,
            trace_id,
            span_id,
            persons,
            ..
        } = self.origin;
        let headers = &mut request.headers;

        // These name the caller's own request.
        for name in ["idempotency-key", "x-client-request-id", "x-request-id"] {
            headers.remove(name);
        }
        let traceparent = format!("00-{trace_id}-{span_id}-01");
        for (name, value) in [
            ("cache-control", "no-store"),
            ("traceparent", &traceparent),
            ("x-candor-decision", decision),
        ] {
            headers.insert(name, HeaderValue::try_from(value).ok()?);
        }
        set_persons(headers, persons);

        let api = Api::detect(&request.method, &path, &request.headers);
        let permit = Arc::clone(&self.gateway.permits).acquire_owned().await;
        let admission = Admission {
            route,
            path,
            api,
            actor: self.actor.clone(),
            semantic_role: Some(role),
            permit: CallPermit::new(permit.ok()?, None),
        };
        let call = Call::new(
            self.gateway,
            admission,
            request,
            body,
            CancellationToken::new(),
        );

        let response = serve(Arc::clone(self.gateway), Box::new(call)).await.ok()?;
        let (parts, body) = response.into_parts();
        let body = axum::body::to_bytes(body, MAX_CAPTURE_BYTES).await.ok()?;
        let media_type = parts.headers.get(header::CONTENT_TYPE)?.to_str().ok()?;
        let parsed = ParsedResponse::parse(api, media_type, &body);
        if !parts.status.is_success() || parsed.ending() != Ending::Complete {
            return None;
        }
        parsed.comparable_text()
    }
}

impl Chat for InternalCaller<'_> {
    async fn complete(&self, request: Value) -> Option<String> {
        let (head, ()) = Request::post(JUDGE_PATH)
            .header(header::CONTENT_TYPE, "application/json")
            .body(())
            .ok()?
            .into_parts();
        let route = self.judge_route.clone()?;
        let body = request.to_string().into();
        self.call(
            route,
            SemanticRole::Judge,
            JUDGE_PATH.to_owned(),
            head,
            body,
        )
        .await
    }
}
