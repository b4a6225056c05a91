//! The page on which a user chooses the time zone. Until then, a script reports the browser's.

use askama::Template;
use axum::Form;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse as _, Redirect, Response};
use candor_records::value::zone::Zone;
use serde::Deserialize;

use super::session::User;
use crate::web::page::error::{PageError, PageResult, render};
use crate::web::page::form::invalid;
use crate::web::page::frame::ZONE_COOKIE;
use crate::web::page::origin::secure_attribute;
use crate::web::page::return_to;

const LIFETIME_SECONDS: u32 = 365 * 86_400;

#[derive(Template)]
#[template(path = "time-zone.html")]
struct ZonePage {
    names: Vec<String>,
}

#[derive(Deserialize)]
pub(in crate::web) struct ZoneForm {
    zone: String,
    #[serde(default)]
    back: String,
}

pub(in crate::web) async fn page(_: User) -> PageResult {
    render(&ZonePage {
        names: Zone::names(),
    })
}

pub(in crate::web) async fn choose(
    _: User,
    headers: HeaderMap,
    Form(form): Form<ZoneForm>,
) -> Result<Response, PageError> {
    let zone = Zone::named(form.zone.trim());
    let name = zone.as_ref().and_then(Zone::name);
    let name = name.ok_or_else(|| {
        invalid(
            "zone",
            "Choose a zone from the list, such as Europe/Berlin.",
        )
    })?;

    // Not `HttpOnly`: the script must see that a zone was chosen.
    let secure = secure_attribute(&headers);
    let cookie =
        format!("{ZONE_COOKIE}={name}; Max-Age={LIFETIME_SECONDS}; SameSite=Lax; Path=/{secure}");
    let back = if return_to::is_allowed(&form.back) {
        &form.back
    } else {
        "/"
    };
    Ok(([(header::SET_COOKIE, cookie)], Redirect::to(back)).into_response())
}
