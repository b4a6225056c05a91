//! Proves what the customer said, and then forges it.

use std::fs;

use anyhow::{Context as _, ensure};
use candor_client::Client;
use candor_ledger::evidence::EvidenceFile;
use candor_ledger::internal::cipher::ValueKey;
use candor_records::transcript::role;

use super::chat::{Chat, SECOND_TURN};
use super::context::Demo;
use super::proof::Proof;
use super::tenant::TENANT;

const SAID: &str = SECOND_TURN.0;
const FORGED: &str = "I accept the decision.";

impl Demo<'_> {
    pub(super) async fn prove_chat(&self, client: &Client, chat: &Chat) -> anyhow::Result<Proof> {
        let proof = Proof {
            file: "chat.json",
            policy: "policy",
            tenant: TENANT.to_owned(),
            subject: format!("decision:{}", chat.id),
        };
        let file = Box::pin(client.evidence_with_contents(&proof.subject, None)).await?;
        ensure!(!file.contents.is_empty(), "the evidence has no contents");

        let path = self.folder.path(proof.file);
        fs::write(&path, file.render())?;
        self.expect_proved(&proof).await?;
        self.line(
            "PROVED",
            format!("{} has the words of the chat, unchanged", path.display()),
        )?;
        Ok(proof)
    }

    pub(super) async fn forge_words(&self, proof: &Proof) -> anyhow::Result<()> {
        let mut file = EvidenceFile::parse(&fs::read(self.folder.path(proof.file))?)?;
        replace_words(&mut file).context("no request has the customer's words")?;

        let run = self.verify_offline(proof, &file.render()).await?;
        if run.exit_code != Some(1) {
            return Err(run.unexpected("the auditor did not reject the forged words"));
        }
        self.line(
            "TAMPERED",
            format!(
                "a copy of {} in which she says \"{FORGED}\" is rejected",
                proof.file
            ),
        )
    }
}

/// Encrypts other words with the record's own key, as anybody can who has the file.
fn replace_words(file: &mut EvidenceFile) -> Option<()> {
    for record in &mut file.contents {
        let key = ValueKey::new(&record.key, TENANT);
        let stored = record.stored.get_mut(role::REQUEST)?;
        let (media_type, request) = key.decrypt(stored)?;
        let request = String::from_utf8_lossy(&request);
        if request.contains(SAID) {
            *stored = key.encrypt(&media_type, request.replace(SAID, FORGED).as_bytes())?;
            return Some(());
        }
    }
    None
}
