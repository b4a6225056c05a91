//! The frame around every page: tenant, user, navigation, search and time range.
//!
//! It is a task-local of the request, so that a page needs no field for it.

use std::sync::Arc;

use axum::extract::{Query, Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use candor_client::Caller;
use candor_ledger::escape::escaped;
use candor_ledger::rules::roles::{NOW, Roles};
use candor_records::judge::settings::People;
use candor_records::value::zone::Zone;

use super::error::PageError;
use super::form::{FormState, InvalidInput, RejectedForm};
use super::navigation;
use super::origin::cookie;
use super::range::{ALL_TIME_KEY, Range};
use crate::sql::saved::{self, ParameterError};
use crate::web::{Action, Shared};

/// The URL parameters that select the time range.
pub(in crate::web) const RANGE_PARAMS: [&str; 3] = ["range", "since", "until"];

/// The pages to which the time range applies, besides the dashboards and most saved queries.
const TIMED: [&str; 9] = [
    "/",
    "/cache",
    "/cases",
    "/drift",
    "/entries",
    "/fairness",
    "/findings",
    "/models",
    "/search/api-key",
];

/// The pages that read every entry of their range. On a large ledger, they open on its newest days.
const SCANNING: [&str; 3] = ["/cache", "/dashboards/calls", "/models"];

/// The cookie with the IANA name of the time zone that the user has chosen.
pub(in crate::web) const ZONE_COOKIE: &str = "candor-console-zone";

/// The same for the browser's zone, which applies only while the settings have none.
const BROWSER_ZONE_COOKIE: &str = "candor-console-browser-zone";

tokio::task_local! {
    static FRAME: Arc<Frame>;
}

/// The context of the request that is being answered.
#[derive(Clone, Default)]
pub(crate) struct Frame {
    /// `None` if nobody is signed in.
    pub(crate) identity: Option<Identity>,
    pub(crate) path: String,
    params: Vec<(String, String)>,
    /// The selected range. Pages on which time has no meaning only pass it on in their links.
    pub(crate) range: Range,
    /// The zone in which times are shown and days are chosen.
    pub(crate) zone: Zone,
    /// Whether the settings have a zone, which then applies in place of the browser's.
    pub(crate) has_shared_zone: bool,
    /// The form that this page is shown again for.
    refused: Option<RejectedForm>,
}

#[derive(Clone)]
pub(crate) struct Identity {
    pub(crate) tenant: String,
    pub(crate) user: String,
    /// `None` if the nodes do not tell a token its rights.
    caller: Option<Caller>,
    roles: Arc<Roles>,
    people: People,
}

/// The middleware that provides [`Frame::current`].
pub(in crate::web) async fn provide(
    State(console): Shared,
    request: Request,
    next: Next,
) -> Response {
    let params = Query::<Vec<(String, String)>>::try_from_uri(request.uri());
    let settings = console.replica.settings().unwrap_or_default();
    let shared_zone = settings.organisation().zone();
    let [chosen_zone, browser_zone] = [ZONE_COOKIE, BROWSER_ZONE_COOKIE]
        .map(|name| cookie(request.headers(), name).and_then(|zone| Zone::named(&zone)));

    let mut identity = None;
    if let Some((user, caller)) = console.sessions.holder(request.headers()) {
        identity = Some(Identity {
            tenant: console.replica.client.tenant().to_owned(),
            user,
            caller,
            roles: console.roles.current(&console.replica).await,
            people: settings.get().ok().flatten().unwrap_or_default(),
        });
    }

    let mut frame = Frame {
        identity,
        path: request.uri().path().to_owned(),
        params: params.map(|params| params.0).unwrap_or_default(),
        range: Range::default(),
        has_shared_zone: shared_zone.is_some(),
        zone: chosen_zone
            .or(shared_zone)
            .or(browser_zone)
            .unwrap_or_default(),
        refused: request.extensions().get().cloned(),
    };

    let error = match frame.requested_range() {
        Ok(range) => {
            frame.range = frame.recent_range(&console).unwrap_or(range);
            None
        }
        Err(error) if frame.has_range() => Some(error),
        Err(_) => None,
    };
    let Some(error) = error else {
        return FRAME.scope(Arc::new(frame), next.run(request)).await;
    };

    // Only a page can say that it shows all time instead.
    let is_page = request.method().is_safe() && frame.param("format").is_empty();
    let status = StatusCode::UNPROCESSABLE_ENTITY;

    frame.refused = if is_page {
        Some(frame.refuse_range(&error))
    } else {
        None
    };

    let respond = async move {
        if is_page {
            let page = next.run(request).await;
            if page.status() == StatusCode::OK {
                return (status, page).into_response();
            }
            return page;
        }
        PageError::Status(status, format!("{error:#}")).into_response()
    };
    FRAME.scope(Arc::new(frame), respond).await
}

impl Frame {
    /// Returns the frame of this task's request, or an empty one outside a request.
    pub(crate) fn current() -> Arc<Self> {
        FRAME.try_with(Arc::clone).unwrap_or_default()
    }

    /// Makes this the current frame while a page is rendered.
    pub(in crate::web) async fn scope<F: Future>(self: Arc<Self>, page: F) -> F::Output {
        FRAME.scope(self, page).await
    }

    pub(in crate::web) fn has_chosen_range(&self) -> bool {
        RANGE_PARAMS.iter().any(|name| !self.param(name).is_empty())
    }

    /// Returns the frame of a page that opens on another range than all time.
    pub(in crate::web) fn with_default_range(&self, range: Range) -> Arc<Self> {
        Arc::new(Self {
            range,
            ..self.clone()
        })
    }

    /// Returns the value of a URL parameter, which is empty if it is absent.
    pub(crate) fn param(&self, name: &str) -> &str {
        self.params
            .iter()
            .find(|(key, _)| key == name)
            .map_or("", |(_, value)| value)
    }

    pub(crate) fn zone_name(&self) -> String {
        self.zone.name().unwrap_or_default().replace('_', " ")
    }

    /// Returns whether the time range applies to this page.
    pub(crate) fn has_range(&self) -> bool {
        let is_timed = match self.path.strip_prefix("/queries/") {
            Some(name) => saved::find(name).is_ok_and(|query| query.has_range()),
            None => self.path.starts_with("/dashboards/") || TIMED.contains(&self.path.as_str()),
        };
        is_timed && self.identity.is_some()
    }

    /// Returns whether this page belongs to the navigation item with this path.
    pub(crate) fn is_at(&self, item: &str) -> bool {
        navigation::item_path(&self.path) == item
    }

    pub(crate) fn tabs(&self) -> &'static [navigation::Tab] {
        navigation::tabs_for(&self.path)
    }

    /// Returns the URL of another tab, with this page's time range and filter.
    pub(crate) fn tab_link(&self, path: &str) -> String {
        let filter = ["model", "environment"].map(|name| (name, self.param(name)));
        self.link(&url(path, &filter))
    }

    /// Returns the name that the settings give an actor, which is empty if they give none.
    pub(crate) fn displayed_name(&self, actor: &str) -> &str {
        let people = self.identity.iter().flat_map(|own| &own.people.persons);
        let mut names = people.filter(|person| person.actor == actor);
        names.next().map_or("", |person| &person.name)
    }

    /// Names an actor for people.
    pub(crate) fn person(&self, actor: &str) -> String {
        let name = Some(self.displayed_name(actor)).filter(|name| !name.is_empty());
        escaped(name.unwrap_or(actor)).to_string()
    }

    /// Names several actors for people.
    pub(crate) fn persons(&self, actors: &[String]) -> String {
        let names: Vec<_> = actors.iter().map(|actor| self.person(actor)).collect();
        names.join(", ")
    }

    /// Returns the actor of the user's token, which is empty if it is unknown.
    pub(crate) fn actor(&self) -> &str {
        self.caller().map_or("", |caller| &caller.actor)
    }

    /// Returns whether this actor is the user, under any of their names.
    pub(crate) fn is_user(&self, actor: &str) -> bool {
        self.identity.as_ref().is_some_and(|identity| {
            let first_name = |actor| identity.roles.first_name(actor, NOW);
            first_name(actor) == first_name(self.actor())
        })
    }

    /// Returns whether a page offers an action.
    pub(crate) fn may(&self, action: Action) -> bool {
        self.caller()
            .is_some_and(|caller| self.allows(caller, action))
    }

    /// Like [`Self::may`], for the holder of another token.
    pub(in crate::web) fn allows(&self, caller: &Caller, action: Action) -> bool {
        let identity = self.identity.as_ref();
        identity.is_some_and(|identity| action.is_allowed(caller, &identity.roles))
    }

    pub(in crate::web) fn caller(&self) -> Option<&Caller> {
        self.identity.as_ref()?.caller.as_ref()
    }

    /// Returns the state of the form that is sent to a path.
    pub(crate) fn form(&self, action: &str) -> FormState<'_> {
        FormState(
            self.refused
                .as_ref()
                .filter(|refused| refused.action == action),
        )
    }

    /// Returns the error of the form that was refused, if there is one.
    pub(crate) fn refusal(&self) -> Option<&str> {
        Some(&self.refused.as_ref()?.invalid.message)
    }

    /// Drops an invalid range from the parameters, and returns it as a refused form.
    fn refuse_range(&mut self, error: &anyhow::Error) -> RejectedForm {
        let fields = self.params.iter().cloned().collect();
        self.params
            .retain(|(name, _)| !RANGE_PARAMS.contains(&name.as_str()));

        // An error about the range as a whole is shown beside its end.
        let field = ParameterError::parameter_name(error).unwrap_or("until");
        RejectedForm {
            action: "range".to_owned(),
            fields,
            invalid: InvalidInput {
                field: field.to_owned(),
                message: format!("{error:#}"),
            },
        }
    }

    /// Returns the URL of this page, without the result of an earlier change.
    pub(crate) fn here(&self) -> String {
        self.without("done")
    }

    /// Returns the URL of this page without a parameter.
    pub(crate) fn without(&self, param: &str) -> String {
        url(&self.path, &self.params_except(|name| name == param))
    }

    /// Adds the time range that the user chose to a URL of the console.
    pub(crate) fn link(&self, url: &str) -> String {
        if self.range.key.is_empty() || !self.has_chosen_range() {
            return url.to_owned();
        }
        let separator = if url.contains('?') { '&' } else { '?' };
        format!("{url}{separator}range={}", encode(&self.range.key))
    }

    /// Returns the URL of this page for another range.
    pub(crate) fn with_range(&self, key: &str) -> String {
        let mut params = self.without_range();
        // These pages have another default.
        let is_explicit =
            key.is_empty() && (self.path == "/" || SCANNING.contains(&self.path.as_str()));
        params.push(("range", if is_explicit { ALL_TIME_KEY } else { key }));
        url(&self.path, &params)
    }

    /// Returns the URL parameters that stay when the range changes.
    pub(crate) fn without_range(&self) -> Vec<(&str, &str)> {
        self.params_except(|name| RANGE_PARAMS.contains(&name) || name.ends_with("-page"))
    }

    pub(crate) fn params_except(&self, is_dropped: impl Fn(&str) -> bool) -> Vec<(&str, &str)> {
        self.params
            .iter()
            .filter(|(name, _)| !is_dropped(name))
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .collect()
    }

    fn recent_range(&self, console: &crate::web::Console) -> Option<Range> {
        if !SCANNING.contains(&self.path.as_str())
            || self.has_chosen_range()
            || !self.param("format").is_empty()
        {
            return None;
        }
        let since = Some(super::recent::start(&console.replica.snapshot().ok()?)?);
        let day = Range {
            since,
            ..Range::default()
        }
        .first_day(&self.zone);
        Range::requested("", &day, "", &self.zone).ok()
    }

    fn requested_range(&self) -> anyhow::Result<Range> {
        let since = self.param("since");
        let until = self.param("until");
        // On other pages, such as the drill, these names have a meaning of their own.
        if self.has_range() {
            return Range::requested(self.param("range"), since, until, &self.zone);
        }
        Range::parse(self.param("range"), &self.zone)
    }
}

/// Builds a URL from a path and the parameters that are not empty.
pub(crate) fn url(path: &str, params: &[(&str, &str)]) -> String {
    let pairs: Vec<_> = params
        .iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| format!("{}={}", encode(name), encode(value)))
        .collect();

    if pairs.is_empty() {
        path.to_owned()
    } else {
        format!("{path}?{}", pairs.join("&"))
    }
}

fn encode(text: &str) -> String {
    let Ok(encoded) = askama::filters::urlencode(text);
    encoded.to_string()
}
