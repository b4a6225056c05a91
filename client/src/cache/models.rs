//! Retires and reinstates the versions of a model.
//!
//! A gateway retires a version when its provider answers with another. Providers alternate during a
//! rollout, so it then caches the answers of that version under a *generation*, such as `v1+2`.
//! What a person decides about a version holds for its generations too.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use candor_ledger::entry::{Body, Entry, Model, ModelSupersede, Op, Subject};
use candor_ledger::fingerprint::FieldError;
use candor_ledger::ids::RequestId;
use candor_ledger::internal::FieldErrorExt as _;
use candor_macros::compiled_once;
use candor_proto::{ErrorCode, cache_v1 as wire};
use candor_records::record::privacy::encode_name;
use candor_records::record::retraction::is_imported;
use candor_records::record::schema::{ModelEvent, RecordFields, RecordKind, field};
use candor_records::record::view::Record;
use tokio::time::{Instant, timeout_at};

use crate::client::Client;
use crate::error::Error;
use crate::request::options::{ChangeOptions, acknowledgement};
use crate::request::record::NewRecord;
use crate::response::recorded::Recorded;
use crate::transport::change::ChangeResponse;
use crate::transport::endpoint::NodeChannel;
use crate::verify::change;

/// The reason by which a gateway's own retirements are known.
pub const GATEWAY_REASON: &str = "the provider answers with another version";

/// The longest version that leaves room for a generation in a ledger name.
const VERSION_LEN_MAX: usize = 190;

/// The version that stands for "no successor", since the rules require one.
const NO_SUCCESSOR: &str = "none";

/// The reason in the entries that follow the model event `retired`.
const EVENT_REASON: &str = "retired";

/// The versions that a refusal names.
const ALTERNATIVES_MAX: usize = 20;

/// What retiring a model version did.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Retirement {
    /// The first `model.supersede` entry. If none was needed, it is the model's event `retired`.
    pub recorded: Recorded,
    /// The entries for the further names under which the version is cached: the provider's, and
    /// generations such as `v1+2`.
    pub generations: Vec<Recorded>,
    /// The number of cached results that it ended, as a node counted them just before. It is `None`
    /// if the token may not count them.
    pub ended: Option<u64>,
    /// If it ended none: the versions that have results, each with their number. They are those of
    /// the same model, or else of all models.
    pub alternatives: Vec<(Model, u64)>,
}

/// The ACTIVE results by model version, unless the token may not count them.
type Counts = Option<BTreeMap<Model, u64>>;

/// Returns the successor to state for a version that has none.
pub fn no_successor(model: &Model) -> Model {
    Model {
        name: model.name.clone(),
        version: NO_SUCCESSOR.to_owned(),
    }
}

/// Returns the name of a version's generation. The first is the version itself.
pub fn generation(version: &str, number: u32) -> String {
    match number {
        0 | 1 => version.to_owned(),
        _ => format!("{version:.VERSION_LEN_MAX$}+{number}"),
    }
}

impl Client {
    /// Retires a model version, by the name under which it was approved or cached. That ends its
    /// cached results, bars new ones until [`Client::reinstate_model`], and records the model's event
    /// `retired`, which withdraws its approval.
    ///
    /// # Errors
    /// [`Error::Field`] if nothing in the ledger has that name. [`Error::Refused`] if the version is
    /// retired already, or if `to` leads back to it. See [`Error`] for the rest.
    #[compiled_once]
    pub async fn retire_model(
        &self,
        from: &Model,
        to: &Model,
        reason: &str,
        options: ChangeOptions,
    ) -> Result<Retirement, Error> {
        // All reads come first, so that a failed one never hides a change that was made.
        let from = encode(from);
        let counts = self.count_results().await?;
        let mut alternatives = alternatives_to(&from, &counts);
        let names = self.names_to_retire(&from, &counts).await?;
        if names.is_empty() {
            return Err(unknown_version(&from, &alternatives).into());
        }
        let versions = self.all_generations(&names, &counts).await?;
        let has_event = self.has_retired_event(&from).await?;

        let (entries, refusal) = self.supersede_all(&versions, to, reason, options).await?;
        let ended = counts.map(|counts| {
            let results = entries
                .iter()
                .filter_map(|recorded| match &recorded.entry.subject {
                    Subject::Model(model) => counts.get(model),
                    _ => None,
                });
            results.sum()
        });

        let mut event = None;
        if !has_event {
            event = self.add_retired_event(from, options).await?;
        }
        let mut entries = entries.into_iter();
        let Some(recorded) = entries.next().or(event) else {
            return Err(refusal.expect("invariant: a version is its own first generation"));
        };

        if ended != Some(0) {
            alternatives.clear();
        }
        Ok(Retirement {
            recorded,
            generations: entries.collect(),
            ended,
            alternatives,
        })
    }

    /// Ends the cached results of the version whose event `retired` has just been recorded.
    #[compiled_once]
    pub(crate) async fn follow_retired_event(&self, event: &Entry) -> Result<(), Error> {
        let Subject::Model(model) = &event.subject else {
            return Ok(());
        };
        if !Record::of(event).is_some_and(|event| is_retired_event(event) && !is_imported(event)) {
            return Ok(());
        }

        let counts = self.count_results().await?;
        let active = counts.iter().flat_map(BTreeMap::keys);
        let names = self.cached_names(model, active).await?;
        let versions = self.all_generations(&names, &counts).await?;
        let to = no_successor(model);
        let ending = self.supersede_all(&versions, &to, EVENT_REASON, ChangeOptions::default());
        ending.await.map(drop)
    }

    /// Returns the names under which a version is cached, or else its own. It returns none if the
    /// ledger is known to have nothing about it.
    async fn names_to_retire(
        &self,
        model: &Model,
        counts: &Counts,
    ) -> Result<BTreeSet<Model>, Error> {
        let own = BTreeSet::from([model.clone()]);
        let Some(counts) = counts else {
            return Ok(own);
        };

        let lookup = async {
            let mut names = self.cached_names(model, counts.keys()).await?;
            if names.is_empty() {
                names = self.retired_names(model).await?;
            }
            if names.is_empty() && self.is_recorded(model).await? {
                names.clone_from(&own);
            }
            Ok(names)
        };
        match lookup.await {
            Err(error) if is_denied(&error) => Ok(own),
            names => names,
        }
    }

    async fn all_generations(
        &self,
        names: &BTreeSet<Model>,
        counts: &Counts,
    ) -> Result<Vec<Model>, Error> {
        let mut versions = Vec::new();
        for name in names {
            versions.append(&mut self.generations(name, counts.as_ref()).await?);
        }
        Ok(versions)
    }

    /// Returns the entries that supersede these versions, and the refusal for one that was retired already.
    async fn supersede_all(
        &self,
        versions: &[Model],
        to: &Model,
        reason: &str,
        options: ChangeOptions,
    ) -> Result<(Vec<Recorded>, Option<Error>), Error> {
        let mut entries = Vec::new();
        let mut refusal = None;
        for model in versions {
            match self.supersede_model(model, to, reason, options).await {
                Ok(recorded) => entries.push(recorded),
                Err(error) if is_retired_already(&error) => drop(refusal.get_or_insert(error)),
                Err(error) => return Err(error),
            }
        }
        Ok((entries, refusal))
    }

    /// Returns whether a version has the event `retired`, and neither an approval nor a reinstatement
    /// since.
    async fn has_retired_event(&self, model: &Model) -> Result<bool, Error> {
        let trail = match self
            .auditlog(&Subject::Model(model.clone()).to_string())
            .await
        {
            Err(error) if error.error_code() == Some(ErrorCode::UnknownFingerprint) => {
                return Ok(false);
            }
            Err(error) if is_denied(&error) => return Ok(false),
            trail => trail?,
        };

        for entry in trail.entries.iter().rev().map(|event| &event.entry) {
            let record = Record::of(entry);
            let event = record.and_then(|record| record.get(field::MODEL_EVENT));
            let is_reinstated =
                matches!(&entry.body, Body::ModelSupersede(change) if change.from == change.to);
            if is_reinstated || event == Some(ModelEvent::DeploymentApproved) {
                break;
            }
            if record.is_some_and(is_retired_event) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns `None` if the ledger's rules have no records, or the token may add none.
    async fn add_retired_event(
        &self,
        model: Model,
        options: ChangeOptions,
    ) -> Result<Option<Recorded>, Error> {
        let fields =
            RecordFields::new(RecordKind::Model).with(field::MODEL_EVENT, ModelEvent::Retired);
        let record = NewRecord::typed(Subject::Model(model), fields)?;
        match self.add_verbatim(record, options).await {
            Err(error) if is_denied(&error) || lacks_records(&error) => {
                tracing::warn!(problem = %error, "the results have ended, but no approval is withdrawn");
                Ok(None)
            }
            added => added.map(Some),
        }
    }

    /// Lets a retired model version, and its generations, have cached results again, as after a
    /// rollback. The results that its retirement ended stay ended, and it needs a new approval.
    /// Returns the entries, of which there is at least one.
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
        let mut names = self.retired_names(model).await?;
        names.insert(model.clone());

        let mut retired = Vec::new();
        for name in names {
            for number in 1.. {
                let model = in_generation(&name, number);
                match self.model_changes(&model).await?.last() {
                    Some(last) if last.from == last.to => {}
                    Some(_) => retired.push(model),
                    None => break,
                }
            }
        }
        Ok(retired)
    }

    /// Supersedes all results of exactly this model version. That takes effect for every lookup at
    /// once, and withdraws no approval. [`Client::retire_model`] retires the version itself.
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

    async fn count_results(&self) -> Result<Counts, Error> {
        let mut counts = BTreeMap::new();
        let mut token = Bytes::new();
        loop {
            let send = |channel: NodeChannel, _| {
                let request = channel.request(wire::CountResultsRequest {
                    model_name: String::new(),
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

fn is_retired_event(record: Record<'_>) -> bool {
    record.is_a(RecordKind::Model) && record.get(field::MODEL_EVENT) == Some(ModelEvent::Retired)
}

/// Returns whether the nodes have rejected a record because their rules are of version 1.
fn lacks_records(error: &Error) -> bool {
    matches!(error, Error::Rejected { field: Some(field), .. } if field.ends_with("operation"))
}

fn is_retired_already(error: &Error) -> bool {
    matches!(error, Error::Refused { reason, .. } if reason == "superseded")
}

/// Returns the versions that have results: those of the same model, or else of all.
fn alternatives_to(model: &Model, counts: &Counts) -> Vec<(Model, u64)> {
    let mut alternatives: Vec<_> = counts.clone().into_iter().flatten().collect();
    if alternatives
        .iter()
        .any(|(other, _)| other.name == model.name)
    {
        alternatives.retain(|(other, _)| other.name == model.name);
    }
    alternatives
}

fn unknown_version(model: &Model, alternatives: &[(Model, u64)]) -> FieldError {
    let names = alternatives.iter().take(ALTERNATIVES_MAX);
    let names: Vec<_> = names.map(|(other, _)| format!("`{other}`")).collect();
    let mut problem = format!("is `{model}`, which no approval, call or cached result names");
    if !names.is_empty() {
        problem = format!(
            "{problem}. These versions have results: {}",
            names.join(", ")
        );
    }
    FieldError::new("model", problem)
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
