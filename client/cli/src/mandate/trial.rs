//! Finds out what an approval would do, before it is recorded.

use std::collections::BTreeSet;

use anyhow::bail;
use candor_client::internal::ClientExt as _;
use candor_client::{Client, Search};
use candor_ledger::entry::{Model, Subject};
use candor_ledger::escape::escaped;
use candor_ledger::rules::roles::{NOW, Role};
use candor_records::judge::mandate::{Mandate, Preview, Rating};
use candor_records::judge::settings::Approvers;
use serde_json::{Value, json};

pub(super) struct Trial {
    preview: Preview,
    /// Why the approval may not count.
    objection: Option<String>,
    /// Whether it surely does not.
    pub(super) is_void: bool,
}

impl Trial {
    pub(super) async fn run(
        client: &Client,
        subject: &Subject,
        mandate: Mandate,
        artifact: Option<String>,
    ) -> anyhow::Result<Self> {
        let Subject::Model(model) = subject else {
            bail!("only a model version can be approved");
        };
        let actor = client.whoami().await?.actor;

        let mut preview = Preview::new(model.clone(), mandate, artifact, &actor);
        for case in recent_cases(client, model).await? {
            let trail = client.auditlog(&case.to_string()).await?;
            let entries: Vec<_> = trail.entries.iter().map(|event| &event.entry).collect();
            preview.add(&entries, candor_runtime::now());
        }

        let is_approver = is_approver(client, &actor).await?;
        let is_programs_actor = client.local_ledger().is_some() && actor == "owner";
        let actor = escaped(&actor);
        let grant = if is_programs_actor {
            "first run `candor role grant approve administrator`, because your programs decide as `owner`".to_owned()
        } else {
            format!("an administrator must first run `candor role grant approve {actor}`")
        };
        let objection = match is_approver {
            Some(true) => None,
            Some(false) => Some(format!("an approval by `{actor}` does not count: {grant}")),
            None => Some(format!(
                "the ledger names no approver, so this counts only for readers who list `{actor}`. \
                 For all others, {grant}"
            )),
        };
        Ok(Self {
            preview,
            objection,
            is_void: is_approver == Some(false),
        })
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines = vec![self.preview.summary()];
        lines.extend(
            self.preview
                .examples()
                .iter()
                .map(|text| format!("  {text}")),
        );
        lines.extend(self.objection.iter().map(|text| format!("warning: {text}")));
        lines
    }

    /// Prints the lines beside an approval. That a new version has no cases goes without saying.
    pub(super) fn print_notes(&self) {
        let skipped = usize::from(self.preview.worst().is_none());
        for line in self.lines().iter().skip(skipped) {
            eprintln!("{line}");
        }
    }

    pub(super) fn to_json(&self) -> Value {
        json!({
            "worst": self.preview.worst().map(Rating::name),
            "summary": self.preview.summary(),
            "examples": self.preview.examples(),
            "warning": self.objection,
        })
    }
}

async fn recent_cases(client: &Client, model: &Model) -> anyhow::Result<BTreeSet<Subject>> {
    let search = Search {
        model: Some(model.name.clone()),
        model_version: Some(model.version.clone()),
        ..Search::default()
    };

    let mut cases = BTreeSet::new();
    for found in client.find_in_case(&search).await?.entries {
        if matches!(found.entry.subject, Subject::Decision(_)) && cases.len() < Preview::CASES_MAX {
            cases.insert(found.entry.subject);
        }
    }
    Ok(cases)
}

/// Returns `None` if neither the roles nor the settings name any approver.
pub(super) async fn is_approver(client: &Client, actor: &str) -> anyhow::Result<Option<bool>> {
    let roles = client.roles().await?;
    let has_role = roles.holds(actor, Role::Approve, NOW);
    if has_role || !roles.permits(actor, Role::Approve, NOW) {
        return Ok(Some(has_role));
    }

    let listed = client.settings().await?.get().map_err(anyhow::Error::msg)?;
    let Approvers { actors } = listed.unwrap_or_default();
    Ok((!actors.is_empty()).then(|| actors.iter().any(|listed| listed == actor)))
}
