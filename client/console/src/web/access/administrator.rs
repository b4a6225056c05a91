//! Saves settings, and gives an administrator the roles for their first approval.

use candor_client::Client;
use candor_client::internal::ClientExt as _;
use candor_ledger::rules::roles::{NOW, Role, RoleChange};
use candor_records::judge::settings::Section;

use super::submission::Outcome;
use crate::settings::{Change, import_files};
use crate::web::Console;
use crate::web::page::status::Status;

impl Console {
    /// Moves the settings in files into the ledger, with the administrator's token if it has that.
    pub(in crate::web) async fn import_settings(&self) -> anyhow::Result<()> {
        let administrator = self.link_client.lock().clone();
        let client = administrator.as_ref().unwrap_or(&self.replica.client);
        let settings = self.replica.settings()?;
        import_files(client, &self.folder, &settings).await;
        Ok(())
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
