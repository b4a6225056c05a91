//! Applies the forms of the settings page. Each changes a part of one section.

use std::sync::Arc;

use anyhow::bail;
use axum::extract::{Path, State};
use axum::response::Redirect;
use candor_client::Client;
use candor_client::internal::ClientExt as _;
use candor_records::judge::settings::{
    Alerts, AlwaysLimited, Duties, Exemption, Group, MessageFormat, Organisation, SectionValue,
    Settings, SignIn, Webhook, parse,
};

use crate::settings::{Change, from_files};
use crate::web::access::administrator::save;
use crate::web::access::submission::{Outcome, Submission};
use crate::web::page::error::PageError;
use crate::web::page::form::Fields;
use crate::web::{Action, Console, Shared};

/// A posted form, with the settings that it applies to.
struct Edit<'a> {
    console: &'a Console,
    settings: &'a Settings,
    form: &'a Fields,
}

pub(in crate::web) async fn change(
    State(console): Shared,
    Path(part): Path<String>,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let client = submission.user.client.clone();
    let change = apply(
        Arc::clone(&console),
        client,
        part,
        submission.fields.clone(),
    );
    submission
        .once(&console, Action::Configure, "/settings", change)
        .await
}

async fn apply(
    console: Arc<Console>,
    client: Client,
    part: String,
    form: Fields,
) -> anyhow::Result<Outcome> {
    // The replica may lack another console's change, which this one would then undo.
    let settings = Box::pin(client.settings()).await?;
    let edit = Edit {
        console: &console,
        settings: &settings,
        form: &form,
    };
    let change = match part.as_str() {
        "organisation" => edit.change(set_organisation),
        "laws" => edit.change(set_laws),
        "exemption" => edit.change(set_exemption),
        "alerts" => edit.change(set_alerts),
        "webhook" => edit.change(set_webhook),
        "group" => edit.change(set_group),
        _ => bail!("There are no such settings."),
    };
    save(&change?, &client).await
}

impl Edit<'_> {
    /// Applies the form to a section's value in force, which may still be that of a file.
    fn change<T: SectionValue>(&self, set: fn(&mut T, &Fields)) -> anyhow::Result<Change> {
        let base = self.settings.revision(T::SECTION);

        let current = match self.settings.version(T::SECTION) {
            Some(version) => Some(version.value.clone()),
            None => from_files(T::SECTION, &self.console.folder)?,
        };
        self.form
            .require_seen_values(base, "these settings", &current)?;

        let mut value = parse(current.unwrap_or_default()).map_err(anyhow::Error::msg)?;
        set(&mut value, self.form);
        Change::of(base, &value)
    }
}

fn set_organisation(organisation: &mut Organisation, form: &Fields) {
    organisation.name = form.optional("name");
    organisation.contact = form.optional("contact");
    organisation.time_zone = form.optional("zone");
}

fn set_laws(duties: &mut Duties, form: &Fields) {
    duties.laws = form.all("law").to_vec();
}

fn set_exemption(duties: &mut Duties, form: &Fields) {
    let key = |exemption: &Exemption| format!("{} {}", exemption.law, exemption.section);
    let (law, section) = form.get("duty").split_once(' ').unwrap_or_default();
    let exemption = Exemption {
        law: law.to_owned(),
        section: section.to_owned(),
        reason: form.get("reason").to_owned(),
    };
    put_or_remove(&mut duties.exemptions, exemption, key, form);
}

fn set_alerts(alerts: &mut Alerts, form: &Fields) {
    alerts.address = form.optional("address");
    alerts.review_notice = form.optional("notice");
}

fn set_webhook(alerts: &mut Alerts, form: &Fields) {
    let webhook = Webhook {
        name: form.get("name").to_owned(),
        format: if form.has("slack") {
            MessageFormat::Slack
        } else {
            MessageFormat::Standard
        },
        kinds: form.all("kind").to_vec(),
        case_ids: form.has("case-ids"),
    };
    let key = |webhook: &Webhook| webhook.name.clone();
    put_or_remove(&mut alerts.webhooks, webhook, key, form);
}

fn set_group(sign_in: &mut SignIn, form: &Fields) {
    let group = Group {
        name: form.get("name").to_owned(),
        roles: form.all("role").to_vec(),
        contents: form.has("contents"),
        limited: AlwaysLimited,
        erases: form.has("erases"),
    };
    put_or_remove(&mut sign_in.groups, group, |group| group.name.clone(), form);
}

/// Removes the item that the form's `remove` names. Without that, `new` replaces the item that
/// `replaces` names, or is added. Saving refuses a name that is then listed twice.
fn put_or_remove<T>(items: &mut Vec<T>, new: T, key: impl Fn(&T) -> String, form: &Fields) {
    if form.has("remove") {
        items.retain(|item| key(item).trim() != form.get("remove"));
        return;
    }

    let replaced = items
        .iter_mut()
        .find(|item| key(item).trim() == form.get("replaces"));
    match replaced {
        Some(item) => *item = new,
        None => items.push(new),
    }
}
