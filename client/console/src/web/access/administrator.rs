//! Where the settings are saved, and what an administrator gets with their first approval.

use candor_client::Client;
use candor_ledger::rules::roles::{NOW, Role, RoleChange};
use candor_records::settings::Section;

use super::submission::Outcome;
use crate::retention::minimums::roles;
use crate::settings::Change;
use crate::web::page::frame::Frame;
use crate::web::page::status::Status;
use crate::web::{Action, Console};

impl Console {
    /// Returns whether anybody can save settings in this console. It then starts no file of its own.
    pub(in crate::web) async fn has_administrator(&self) -> anyhow::Result<bool> {
        let has_link = self.link_client.lock().is_some();
        if has_link || Frame::current().may(Action::Configure) {
            return Ok(true);
        }
        let roles = roles(&self.replica.client, &self.replica.snapshot()?).await?;
        Ok(roles.names_anybody(Role::Administer))
    }

    /// Makes an administrator the first approver, unless approvers are named. It happens when they
    /// first approve, because from then on no program's approval counts without the role.
    pub(in crate::web) async fn claim_first_roles(&self, client: &Client) -> anyhow::Result<()> {
        let caller = client.whoami().await?;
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
