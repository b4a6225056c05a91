//! What a report says about the tenant itself: its settings, and the tokens of its actors.

use std::collections::BTreeSet;

use candor_client::Client;
use candor_client::access::messages::{Token, TokenStatus};
use candor_client::internal::ClientExt as _;
use candor_ledger::time::Micros;
use candor_records::judge::settings::Settings;
use candor_records::value::zone::Zone;
use candor_report::{Issuer, LocalZone, Table};

/// The most tokens that a report lists.
const TOKENS_MAX: usize = 500;

/// Names the organisation and the author. `until` is the latest time that the report can show.
pub(super) async fn describe(
    client: &Client,
    settings: &Settings,
    until: Micros,
) -> anyhow::Result<Issuer> {
    let organisation = settings.organisation();
    let mut issuer = Issuer::default();
    issuer.author = Some(client.whoami().await?.actor);
    if let (Some(name), Some(zone)) = (&organisation.time_zone, organisation.zone()) {
        issuer.zone = Some(LocalZone::new(name, &zone, until));
    }
    issuer.organisation = organisation.name;
    issuer.contact = organisation.contact;
    Ok(issuer)
}

/// Makes the dates of a period mean days of a time zone. A bound with a time of day stays as it is.
pub(super) fn localise_period(since: &mut Option<String>, until: &mut Option<String>, zone: &Zone) {
    let convert = |bound: &mut Option<String>,
                   to_instants: &dyn Fn(&str) -> Option<[Micros; 2]>| {
        let typed = bound.as_deref().unwrap_or_default().trim();
        if let Some([in_utc, in_zone]) = to_instants(typed)
            && in_utc != in_zone
            && !typed.contains(':')
        {
            *bound = Some(zone.rfc3339(in_zone));
        }
    };
    convert(since, &|typed| {
        let time = Micros::parse_typed(typed).ok()?;
        Some([time, zone.start(time)])
    });
    convert(until, &|typed| {
        let time = Micros::parse_typed_end(typed).ok()?;
        Some([time, zone.end(time)])
    });
}

/// Lists every token that was issued to these actors, with its issuer.
pub(super) async fn tokens(client: &Client, actors: &BTreeSet<String>) -> Table {
    let mut table = Table::default();
    "Tokens".clone_into(&mut table.title);
    table.columns = ["Name", "Token", "Rights", "Issued by", "Status"]
        .map(str::to_owned)
        .into();

    let tokens = match client.admin().tokens().await {
        Ok(tokens) => tokens,
        Err(error) => {
            tracing::warn!("the report does not say who issued the tokens: {error}");
            "The nodes did not list the tokens, so this report cannot say who issued them."
                .clone_into(&mut table.remark);
            return table;
        }
    };

    let row = |token: &Token| token_row(token, client.tenant(), actors);
    table.rows = tokens.iter().filter_map(row).collect();
    table.rows.sort();
    table.remark = format!(
        "Candor separates names, not people: whoever issues a token can act under its name. This \
         is the nodes' own list for the names in this report. It lacks any token that was removed \
         from a node's token file.{}",
        match table.rows.len() {
            total if total > TOKENS_MAX => format!(" Only {TOKENS_MAX} of {total} are shown."),
            _ => String::new(),
        }
    );
    table.rows.truncate(TOKENS_MAX);
    table
}

fn token_row(token: &Token, tenant: &str, actors: &BTreeSet<String>) -> Option<Vec<String>> {
    let grant = token.grant.as_ref()?;
    if grant.tenant != tenant || !actors.contains(&grant.actor) {
        return None;
    }

    let issuer = match token.seq {
        Some(seq) => format!("{}, in entry {seq}", token.created_by),
        None => "whoever edits the nodes' token file".to_owned(),
    };
    let status = match token.status() {
        TokenStatus::Active => "active",
        TokenStatus::Expired => "expired",
        TokenStatus::Revoked => "revoked",
        TokenStatus::Unspecified => "unknown",
    };
    Some(vec![
        grant.actor.clone(),
        token.id.clone(),
        grant.rights.join(", "),
        issuer,
        status.to_owned(),
    ])
}
