//! Finds out whether the signed-in user may change the settings.

use anyhow::ensure;
use candor_client::Client;
use candor_ledger::rules::roles::{NOW, Role, RoleChange};
use candor_records::settings::Section;

use super::submission::Outcome;
use crate::retention::minimums::roles;
use crate::settings::Change;
use crate::web::Console;
use crate::web::page::frame::Frame;
use crate::web::page::status::Status;

impl Console {
    /// Decides only what a page offers, and where it saves: the nodes enforce the role.
    pub(in crate::web) async fn may_administer(&self) -> anyhow::Result<bool> {
        let frame = Frame::current();
        let Some(caller) = frame.caller().filter(|caller| caller.may("write")) else {
            return Ok(false);
        };
        if caller.may("admin") {
            return Ok(true);
        }

        let snapshot = self.replica.snapshot()?;
        let roles = roles(&self.replica.client, &snapshot).await?;
        Ok(roles.holds(&caller.actor, Role::Administer, NOW))
    }

    pub(in crate::web) async fn require_administrator(&self) -> anyhow::Result<()> {
        ensure!(
            self.may_administer().await?,
            "Nothing was changed: this needs an administrator. The page People lists them."
        );
        Ok(())
    }

    /// Returns whether anybody can save settings in this console. It then starts no file of its own.
    pub(in crate::web) async fn has_administrator(&self) -> anyhow::Result<bool> {
        let has_link = self.link_client.lock().is_some();
        if has_link || self.may_administer().await? {
            return Ok(true);
        }
        let roles = roles(&self.replica.client, &self.replica.snapshot()?).await?;
        Ok(roles.names_anybody(Role::Administer))
    }

    /// Makes an administrator the first approver, unless approvers are named. It happens when they
    /// first approve, because from then on no program's approval counts without the role.
    pub(in crate::web) async fn claim_first_roles(&self, client: &Client) -> anyhow::Result<()> {
        let Some(caller) = client.caller().await? else {
            return Ok(());
        };
        let roles = client.roles().await?;
        let holds_role = roles.holds(&caller.actor, Role::Administer, NOW);
        let is_administrator = caller.may("write")
            && (holds_role || caller.may("admin"))
            && !roles.holds(&caller.actor, Role::Invited, NOW);
        if !is_administrator
            || roles.is_reserved(Role::Approve, NOW)
            || !self.approvers()?.is_empty()
        {
            return Ok(());
        }

        if !holds_role {
            client
                .change_role(&RoleChange::grant(Role::Administer, &caller.actor))
                .await?;
        }
        client
            .change_role(&RoleChange::grant(Role::Approve, &caller.actor))
            .await?;
        Ok(())
    }

    /// Returns whether a section comes from the ledger, and no longer from a file.
    pub(in crate::web) fn is_recorded(&self, section: Section) -> anyhow::Result<bool> {
        Ok(self.replica.settings()?.version(section).is_some())
    }
}

/// Saves a change with a user's client, and describes the result.
pub(in crate::web) async fn save(change: &Change, client: &Client) -> anyhow::Result<Outcome> {
    let text = match change.save(client).await? {
        Some(seq) => format!("The settings are saved. Recorded in entry {seq}."),
        None => "Nothing has changed.".to_owned(),
    };
    Ok(Outcome::new(Status::Ok, text))
}
