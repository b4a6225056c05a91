//! Retires and reinstates the versions of a model.
//!
//! A gateway retires a version when its provider answers with another. Providers alternate during a
//! rollout, so it then caches the answers of that version under a *generation*, such as `v1+2`.
//! What a person decides about a version holds for its generations too.

use std::collections::BTreeMap;

use bytes::Bytes;
use candor_ledger::entry::{Body, Entry, Model, ModelSupersede, Op, Subject};
use candor_ledger::fingerprint::FieldError;
use candor_ledger::ids::RequestId;
use candor_ledger::internal::FieldErrorExt as _;
use candor_macros::compiled_once;
use candor_proto::{ErrorCode, cache_v1 as wire};
use candor_records::record::privacy::encode_name;
use tokio::time::{Instant, timeout_at};

use crate::client::Client;
use crate::error::Error;
use crate::request::options::{ChangeOptions, acknowledgement};
use crate::response::recorded::Recorded;
use crate::transport::change::ChangeResponse;
use crate::transport::endpoint::NodeChannel;
use crate::verify::change;

/// The reason by which a gateway's own retirements are known.
pub const GATEWAY_REASON: &str = "the provider answers with another version";

/// The longest version that leaves room for a generation in a ledger name.
const VERSION_LEN_MAX: usize = 190;

/// What retiring a model version did.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Retirement {
    /// The `model.supersede` entry. If a gateway had retired the version already, it is that of the
    /// first generation that was left.
    pub recorded: Recorded,
    /// The entries of further generations, such as `v1+2`, under which gateways cache the version.
    pub generations: Vec<Recorded>,
    /// The number of cached results that it ended, as a node counted them just before. It is `None`
    /// if the token may not count them.
    pub ended: Option<u64>,
    /// If it ended none: the versions that have results, each with their number. They are those of
    /// the same model, or else of all models.
    pub alternatives: Vec<(Model, u64)>,
}

/// Returns the name of a version's generation. The first is the version itself.
pub fn generation(version: &str, number: u32) -> String {
    match number {
        0 | 1 => version.to_owned(),
        _ => format!("{version:.VERSION_LEN_MAX$}+{number}"),
    }
}

impl Client {
    /// Ends all cached results of a model version, and bars new ones until
    /// [`Client::reinstate_model`]. Unlike [`Client::supersede_model`], it also retires the
    /// generations of that version, and reports what it ended.
    ///
    /// # Errors
    /// [`Error::Refused`] if the version is retired already, or if `to` leads back to it. See
    /// [`Error`] for the rest.
    #[compiled_once]
    pub async fn retire_model(
        &self,
        from: &Model,
        to: &Model,
        reason: &str,
        options: ChangeOptions,
    ) -> Result<Retirement, Error> {
        let from = encode(from);
        let counts = self.count_results(&from.name).await?;
        let count = |model: &Model| Some(counts.as_ref()?.get(model).copied().unwrap_or(0));

        // All reads come first, so that a failed one never hides a change that was made.
        let mut alternatives = counts.clone().unwrap_or_default();
        if counts.is_some() && alternatives.is_empty() {
            alternatives = self.count_results("").await?.unwrap_or_default();
        }

        let mut entries = Vec::new();
        let mut ended = counts.as_ref().map(|_| 0);
        let mut refusal = None;
        for model in self.generations(&from, counts.as_ref()).await? {
            match self.supersede_model(&model, to, reason, options).await {
                Ok(recorded) => {
                    entries.push(recorded);
                    ended = ended.zip(count(&model)).map(|(sum, more)| sum + more);
                }
                Err(Error::Refused {
                    seq,
                    reason,
                    successor,
                }) if reason == "superseded" => {
                    refusal.get_or_insert(Error::Refused {
                        seq,
                        reason,
                        successor,
                    });
                }
                Err(error) => return Err(error),
            }
        }

        let mut entries = entries.into_iter();
        let Some(recorded) = entries.next() else {
            return Err(refusal.expect("invariant: a version is its own first generation"));
        };

        if ended != Some(0) {
            alternatives.clear();
        }
        Ok(Retirement {
            recorded,
            generations: entries.collect(),
            ended,
            alternatives: alternatives.into_iter().collect(),
        })
    }

    /// Lets a retired model version, and its generations, have cached results again, as after a
    /// rollback. The results that its retirement ended stay ended. Returns the entries, of which
    /// there is at least one.
    ///
    /// # Errors
    /// [`Error::Field`] if the version is not retired, or the ledger's rules are older than version
    /// 6. See [`Error`] for the rest.
    #[compiled_once]
    pub async fn reinstate_model(
        &self,
        model: &Model,
        reason: &str,
        options: ChangeOptions,
    ) -> Result<Vec<Recorded>, Error> {
        let deadline = self.inner.deadline(options.timeout);
        let state = self.inner.fetch_register(Some(deadline)).await?;
        if !state.has_result_service() {
            let problem = "cannot be reinstated in this ledger: upgrade its nodes, and run \
                           `candor cluster upgrade`";
            return Err(FieldError::new("model", problem).into());
        }

        // All reads come first, so that a failed one never hides a change that was made.
        let model = encode(model);
        let Ok(retired) = timeout_at(deadline, self.retired_generations(&model)).await else {
            let last = "the model's history was not read in time".to_owned();
            return Err(Error::Unavailable { last });
        };

        let mut entries = Vec::new();
        for model in retired? {
            let options = ChangeOptions {
                timeout: Some(deadline.saturating_duration_since(Instant::now())),
                ..options
            };
            entries.push(self.send_reinstatement(&model, reason, options).await?);
        }

        if entries.is_empty() {
            let problem = format!("is `{model}`, which is not retired");
            return Err(FieldError::new("model", problem).into());
        }
        Ok(entries)
    }

    async fn retired_generations(&self, model: &Model) -> Result<Vec<Model>, Error> {
        let mut retired = Vec::new();
        for number in 1.. {
            let model = in_generation(model, number);
            match self.model_changes(&model).await?.last() {
                Some(last) if last.from == last.to => {}
                Some(_) => retired.push(model),
                None => break,
            }
        }
        Ok(retired)
    }

    /// Supersedes all results of exactly this model version. That takes effect for every lookup at
    /// once. [`Client::retire_model`] also covers what gateways have cached.
    ///
    /// # Errors
    /// [`Error::Refused`] if the model's state forbids it. See [`Error`] for the rest.
    #[compiled_once]
    pub async fn supersede_model(
        &self,
        from: &Model,
        to: &Model,
        reason: &str,
        options: ChangeOptions,
    ) -> Result<Recorded, Error> {
        let from = &encode(from);
        let to = &encode(to);

        let send = |channel: NodeChannel, id: RequestId| {
            let message = wire::SupersedeModelRequest {
                request_id: id.to_string(),
                from: Some(to_wire(from)),
                to: Some(to_wire(to)),
                reason: reason.to_owned(),
                wait_for: acknowledgement(options.wait_for),
                known_size: channel.known_size(),
            };
            async move {
                channel
                    .cache()
                    .supersede_model(channel.request(message))
                    .await
            }
        };

        let check = |entry: &Entry| change::check_model_supersession(entry, from, to, reason);
        let op = Op::ModelSupersede;
        let subject = Subject::Model(from.clone());
        let (recorded, ()) = self
            .inner
            .change(op, &subject, options, send, check)
            .await?;
        Ok(recorded)
    }

    /// Returns the entries that retired or reinstated a model version, oldest first.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub(crate) async fn model_changes(&self, model: &Model) -> Result<Vec<ModelSupersede>, Error> {
        let subject = Subject::Model(encode(model)).to_string();
        let trail = match self.auditlog(&subject).await {
            Err(error) if error.error_code() == Some(ErrorCode::UnknownFingerprint) => {
                return Ok(Vec::new());
            }
            trail => trail?,
        };

        let mut changes = Vec::new();
        for event in trail.entries {
            if let Body::ModelSupersede(change) = event.entry.body {
                changes.push(change);
            }
        }
        Ok(changes)
    }

    /// Returns a version, and each of its generations that a gateway uses or would move on to.
    pub(super) async fn generations(
        &self,
        model: &Model,
        counts: Option<&BTreeMap<Model, u64>>,
    ) -> Result<Vec<Model>, Error> {
        let number_of = |other: &Model| {
            let number = other.version.rsplit_once('+')?.1.parse().ok()?;
            (in_generation(model, number) == *other).then_some(number)
        };
        let in_use = counts.into_iter().flat_map(BTreeMap::keys);
        let mut numbers: Vec<_> = in_use.filter_map(number_of).collect();

        for number in 1.. {
            numbers.push(number);
            let changes = match self.model_changes(&in_generation(model, number)).await {
                Err(error) if is_denied(&error) => break,
                changes => changes?,
            };
            if !changes.iter().any(|change| change.reason == GATEWAY_REASON) {
                break;
            }
        }

        numbers.sort_unstable();
        numbers.dedup();
        let generations = numbers.into_iter();
        Ok(generations
            .map(|number| in_generation(model, number))
            .collect())
    }

    /// Counts the ACTIVE results of a model's versions, or with an empty name of all models.
    /// Returns `None` if the token may not.
    async fn count_results(&self, name: &str) -> Result<Option<BTreeMap<Model, u64>>, Error> {
        let mut counts = BTreeMap::new();
        let mut token = Bytes::new();
        loop {
            let send = |channel: NodeChannel, _| {
                let request = channel.request(wire::CountResultsRequest {
                    model_name: name.to_owned(),
                    page_token: token.clone(),
                });
                async move { channel.results().count_results(request).await }
            };
            let accept = |_, _, page: wire::CountResultsResponse| async move { Ok(page) };
            let page = match self.inner.read(None, send, accept).await {
                Err(error) if is_denied(&error) => return Ok(None),
                page => page?,
            };

            for count in page.counts {
                let wire::ModelVersion { name, version } = count.model.unwrap_or_default();
                *counts.entry(Model { name, version }).or_default() += count.results;
            }
            if page.next_page_token.is_empty() {
                return Ok(Some(counts));
            }
            token = page.next_page_token;
        }
    }

    async fn send_reinstatement(
        &self,
        model: &Model,
        reason: &str,
        options: ChangeOptions,
    ) -> Result<Recorded, Error> {
        let send = |channel: NodeChannel, id: RequestId| {
            let request = channel.request(wire::ReinstateModelRequest {
                request_id: id.to_string(),
                model: Some(to_wire(model)),
                reason: reason.to_owned(),
                wait_for: acknowledgement(options.wait_for),
                known_size: channel.known_size(),
            });
            async move { channel.results().reinstate_model(request).await }
        };

        let check = |entry: &Entry| change::check_model_supersession(entry, model, model, reason);
        let op = Op::ModelSupersede;
        let subject = Subject::Model(model.clone());
        let change = self.inner.change(op, &subject, options, send, check);
        let (recorded, ()) = change.await?;
        Ok(recorded)
    }
}

impl From<wire::ReinstateModelResponse> for ChangeResponse {
    fn from(response: wire::ReinstateModelResponse) -> Self {
        Self {
            recorded: response.recorded,
            checkpoint: response.checkpoint,
            refused: None,
        }
    }
}

fn is_denied(error: &Error) -> bool {
    error.error_code() == Some(ErrorCode::PermissionDenied)
}

fn in_generation(model: &Model, number: u32) -> Model {
    Model {
        name: model.name.clone(),
        version: generation(&model.version, number),
    }
}

fn encode(model: &Model) -> Model {
    Model {
        name: encode_name(&model.name),
        version: encode_name(&model.version),
    }
}

fn to_wire(model: &Model) -> wire::ModelVersion {
    wire::ModelVersion {
        name: model.name.clone(),
        version: model.version.clone(),
    }
}
