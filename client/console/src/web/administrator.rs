//! Finds out whether the signed-in user may change the settings.

use candor_ledger::rules::roles::{NOW, Role};
use candor_records::settings::Section;

use super::Console;
use super::frame::Frame;
use super::status::Status;
use super::submission::Outcome;
use crate::retention::minimums::roles;
use crate::settings::Change;

impl Console {
    /// Decides only what a page offers, and where it saves: the nodes enforce the role.
    pub(super) async fn may_administer(&self) -> anyhow::Result<bool> {
        let frame = Frame::current();
        let Some(caller) = frame.caller().filter(|caller| caller.may("write")) else {
            return Ok(false);
        };
        if caller.may("admin") {
            return Ok(true);
        }

        let snapshot = self.replica.snapshot()?;
        let roles = roles(&self.replica, &snapshot).await?;
        Ok(roles.holds(&caller.actor, Role::Administer, NOW))
    }

    /// Returns whether a section comes from the ledger, and no longer from a file.
    pub(super) fn is_recorded(&self, section: Section) -> anyhow::Result<bool> {
        Ok(self.replica.settings()?.version(section).is_some())
    }
}

/// Saves a change with a user's client, and describes the result.
pub(super) async fn save(
    change: &Change,
    client: &candor_client::Client,
) -> anyhow::Result<Outcome> {
    let text = match change.save(client).await? {
        Some(seq) => format!("The settings are saved. Recorded in entry {seq}."),
        None => "Nothing has changed.".to_owned(),
    };
    Ok(Outcome::new(Status::Ok, text))
}
