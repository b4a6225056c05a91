//! The customer's loan: a decision that breaks its model's mandate, and the erasure of her data.

use anyhow::{Context as _, bail, ensure};
use candor_client::{
    ChangeOptions, Client, ErasureStatus, ErasureTarget, GetOptions, Lookup, NewRecord,
};
use candor_ledger::entry::{Model, Subject};
use candor_ledger::ids::Seq;
use candor_records::judge::mandate::{Answer, Question};
use candor_records::record::schema::{ModelEvent, RecordFields, RecordKind, field};
use serde_json::json;

use super::chat::Chat;
use super::context::Demo;
use super::tenant::{self, APPLICATION, APPROVER, CUSTOMER};

pub(super) const PREDICTION: &str = "declined";

const MODEL: &str = "credit-risk";
const VERSION: &str = "3.2";
const CONFIDENCE: f64 = 0.58;
const CONFIDENCE_MIN: f64 = 0.7;
const INPUT_ROLE: &str = "input";

pub(super) struct Loan {
    pub(super) id: String,
    /// The entry of the decision.
    pub(super) seq: Seq,
}

impl Loan {
    pub(super) fn subject(&self) -> Subject {
        Subject::Decision(self.id.clone())
    }
}

impl Demo<'_> {
    pub(super) async fn record_loan(&self, client: &Client) -> anyhow::Result<Loan> {
        // Each run in the same directory has its own case.
        let id = format!("loan-{}", self.approve_model().await?);
        let fields = RecordFields::new(RecordKind::Decision)
            .with(field::MODEL, MODEL)
            .with(field::MODEL_VERSION, VERSION)
            .with(field::PERSON, CUSTOMER)
            .with(field::PREDICTION, PREDICTION)
            .with(field::CONFIDENCE, CONFIDENCE);
        let record = NewRecord::typed(Subject::Decision(id.clone()), fields)?.with(
            INPUT_ROLE,
            "application/json",
            r#"{"income": 18000}"#,
        );
        let seq = client
            .add_record(record, ChangeOptions::default())
            .await?
            .seq();

        self.line(
            "decision",
            format!("{CUSTOMER}'s {id} is {PREDICTION}, with a confidence of {CONFIDENCE}"),
        )?;
        Ok(Loan { id, seq })
    }

    async fn approve_model(&self) -> anyhow::Result<Seq> {
        let approver = tenant::connect_as_approver(self.folder)?;
        let subject = Subject::Model(Model {
            name: MODEL.to_owned(),
            version: VERSION.to_owned(),
        });
        let event = |event: ModelEvent| {
            RecordFields::new(RecordKind::Model).with(field::MODEL_EVENT, event)
        };

        let evaluation = NewRecord::typed(subject.clone(), event(ModelEvent::EvaluationCompleted))?;
        approver
            .add_record(evaluation, ChangeOptions::default())
            .await?;

        let mandate = json!({
            "requires": { "fields": [field::PREDICTION.name()] },
            "bounds": [{ "field": field::CONFIDENCE.name(), "min": CONFIDENCE_MIN }],
            "authorities": [{ "name": "credit-desk", "decide": [APPLICATION] }],
        });
        let fields = event(ModelEvent::DeploymentApproved).with(field::MANDATE, mandate);
        let approval = approver
            .add_record(NewRecord::typed(subject, fields)?, ChangeOptions::default())
            .await?;

        self.line("approval", format!("the model {MODEL} {VERSION} may decide, if its confidence is at least {CONFIDENCE_MIN}"))?;
        Ok(approval.seq())
    }

    pub(super) async fn find_violation(&self, client: &Client, loan: &Loan) -> anyhow::Result<()> {
        let story = client.story(&loan.subject(), false).await?;
        let mut findings = story.judge(&[APPROVER.to_owned()]).findings;
        findings.retain(|finding| finding.answer == Answer::No);

        match findings.as_slice() {
            [finding] if finding.question == Question::WithinBounds => {
                self.line("violation", format!("{}: {}", loan.id, finding.reason))
            }
            _ => bail!("expected one broken bound, but found {findings:?}"),
        }
    }

    /// Erases by the customer's name alone, and then tries to read all that she had.
    pub(super) async fn erase_customer(
        &self,
        client: &Client,
        loan: &Loan,
        chat: &Chat,
    ) -> anyhow::Result<()> {
        client
            .read_content(loan.seq, INPUT_ROLE)
            .await
            .context("the application was not stored")?;

        let erasure = client
            .run_erasure(ErasureTarget::Person(CUSTOMER), "gdpr-17", APPROVER)
            .await?;
        ensure!(
            erasure.status() == ErasureStatus::Complete,
            "{}",
            erasure.summary()
        );

        for subject in [loan.subject(), Subject::Decision(chat.id.clone())] {
            let story = client.story(&subject, true).await?;
            ensure!(story.contents.is_empty(), "`{subject}` is still readable");
        }
        for found in chat.entries(client).await? {
            if let Subject::Fingerprint(fingerprint) = found.entry.subject {
                let lookup = client
                    .look_up(fingerprint, None, GetOptions::default())
                    .await?;
                ensure!(
                    matches!(lookup, Lookup::Miss(_)),
                    "an answer is still cached"
                );
            }
        }

        self.line(
            "erased",
            format!("{CUSTOMER}'s application, chat and cached answers can no longer be read"),
        )
    }
}
