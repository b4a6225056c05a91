//! The record of a call to `get_or_compute`, which says for whom the output was, and may keep it.

use bytes::Bytes;
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::Subject;
use candor_ledger::fingerprint::{FieldError, FingerprintFields};
use candor_ledger::internal::FieldErrorExt as _;
use candor_proto::ErrorCode;
use candor_records::record::privacy::PERSON_IDS_ROLE;
use candor_records::record::schema::{
    CaptureMethod, RecordFields, RecordKind, ServedFrom, Status, field,
};
use candor_records::transcript::role;
use serde_json::{Value, json};

use super::words::AnswerIds;
use crate::client::Client;
use crate::error::Error;
use crate::request::compute::ComputeOptions;
use crate::request::item::SetItem;
use crate::request::options::{ChangeOptions, WaitFor};
use crate::request::record::NewRecord;
use crate::response::answer::{Answer, AnswerSource};

/// What is known about a call before it has an answer.
pub(super) struct CallRecord {
    case: String,
    person: Option<String>,
    fields: RecordFields,
    request: FingerprintFields,
    served_from: ServedFrom,
}

impl CallRecord {
    /// Returns `None` if the caller names neither a case nor a person.
    ///
    /// # Errors
    /// Fails if the ledger would refuse the record, before the caller has paid for an output.
    pub(super) fn new(
        client: &Client,
        request: &SetItem,
        options: &ComputeOptions,
    ) -> Result<Option<Self>, FieldError> {
        let env = &client.inner.env;
        let case = match (&options.decision, &options.person) {
            (None, None) => return Ok(None),
            (None, Some(_)) => format!("call-{}", client.inner.ids.generate(env)),
            (Some(decision), _) => match candor_records::parse_subject(decision) {
                Ok(Subject::Decision(case)) => case,
                Ok(_) => return Err(FieldError::new("decision", "is not a decision ID")),
                Err(problem) => return Err(FieldError::new("decision", problem)),
            },
        };

        let (model, version, hardware) = match &request.fields {
            FingerprintFields::Exact(key) | FingerprintFields::Semantic(key) => {
                (&key.model_name, &key.model_version, &key.hardware_class)
            }
            FingerprintFields::ResultOnly(key) => (
                &key.computation_type,
                &key.model_version,
                &key.hardware_class,
            ),
        };
        let fields = RecordFields::new(RecordKind::Inference)
            .with(field::CAPTURE, CaptureMethod::Sdk)
            .with(field::HARDWARE_CLASS, hardware)
            .with(field::MODEL, model)
            .with(field::MODEL_VERSION, version)
            .with(field::OCCURRED, env.now())
            .with(field::STATUS, Status::Ok)
            .with_optional(field::PERSON, options.person.as_ref());
        NewRecord::typed(Subject::Decision(case.clone()), fields.clone())?;

        Ok(Some(Self {
            case,
            person: options.person.clone(),
            fields,
            request: request.fields.clone(),
            served_from: match request.semantic {
                Some(_) => ServedFrom::Semantic,
                None => ServedFrom::Exact,
            },
        }))
    }

    pub(super) fn case(&self) -> String {
        self.case.clone()
    }

    pub(super) async fn add(
        &self,
        client: &Client,
        answer: &mut Answer<Bytes>,
        wait_for: Option<WaitFor>,
    ) -> Result<(), Error> {
        let fingerprint = TaggedDigest::sha3(answer.fingerprint.0).to_string();
        let mut fields = self.fields.clone().with(field::FINGERPRINT, fingerprint);

        if let Some(ids) = AnswerIds::of(client, &self.request, &answer.media_type, &answer.value)?
        {
            fields.set(field::CANDOR_REQUEST, ids.request);
            fields.set(field::CANDOR_ANSWER, ids.answer);
        }

        let mut tokens_field = field::TOKENS;
        if let AnswerSource::Cache(provenance) = &answer.source {
            fields.set(field::READ_SEQ, provenance.read_seq.0);
            fields.set(field::SERVED_FROM, self.served_from);
            tokens_field = field::TOKENS_SAVED;
        }
        if let (Some(input), Some(output)) = token_counts(&answer.value) {
            fields.set(tokens_field, json!({ "input": input, "output": output }));
        }

        let mut record = NewRecord::typed(Subject::Decision(self.case()), fields)?;
        if let Some(person) = &self.person
            && client.keeps_person_ids()
        {
            let ids = json!([person]).to_string();
            record = record.with(PERSON_IDS_ROLE, "application/json", ids);
        }

        let options = ChangeOptions {
            wait_for: Some(wait_for.unwrap_or(WaitFor::Committed)),
            timeout: None,
        };
        if client.privacy.keeps_answers() {
            let whole = record
                .clone()
                .with(role::ANSWER, &answer.media_type, answer.value.clone());
            match client.add_decided(&whole, options).await {
                Err(error) if is_too_large(&error) => {
                    tracing::warn!(problem = %error, "a call is recorded without its answer");
                    answer.is_left_out = true;
                }
                added => return added.map(drop),
            }
        }
        client.add_decided(&record, options).await.map(drop)
    }
}

fn is_too_large(error: &Error) -> bool {
    matches!(
        error,
        Error::Field(FieldError {
            field: "contents",
            ..
        })
    ) || error.error_code() == Some(ErrorCode::TooLarge)
}

/// Returns the input and output tokens, if the output is a response of `OpenAI` or Anthropic.
pub(super) fn token_counts(output: &[u8]) -> (Option<u64>, Option<u64>) {
    #[derive(serde::Deserialize)]
    struct Response {
        usage: Value,
    }

    let Ok(Response { usage }) = serde_json::from_slice(output) else {
        return (None, None);
    };
    let count = |names: [&str; 2]| {
        let count = names.iter().find_map(|name| usage.get(name)?.as_u64())?;
        // The ledger would refuse the output for an absurd count.
        u32::try_from(count).ok().map(u64::from)
    };
    (
        count(["input_tokens", "prompt_tokens"]),
        count(["output_tokens", "completion_tokens"]),
    )
}
