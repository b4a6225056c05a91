//! Matches a route's prompts with stored ones.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use candor_client::{Client, Error, FieldsWithParameters, SemanticFields};
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::fingerprint::Fingerprint;
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use serde_json::{Value, json};

use super::encoder::Encoder;
use super::freshness::Freshness;
use super::gate::QualityGate;
use super::index::{Index, Neighbour, Neighbours, Vector};
use super::records::digest;
use super::{guards, prompt};
use crate::config::{SemanticMode, SemanticSettings};
use crate::json::record_fields;
use crate::providers::ParsedRequest;

/// The semantic cache of one route.
pub(crate) struct Matcher {
    pub(super) route: String,
    pub(crate) settings: SemanticSettings,
    pub(super) ttl: Duration,
    encoder: Encoder,
    index: RwLock<Index>,
    gate: Mutex<QualityGate>,
    /// False until the index has caught up with the ledger. A partial index could lack the very
    /// neighbour that disagrees.
    pub(super) is_loaded: AtomicBool,
    pub(super) freshness: Freshness,
}

/// The last user message of a request that can be matched.
#[derive(Clone, Debug)]
pub(crate) struct Prompt {
    pub(super) text: String,
    pub(super) scope: Fingerprint,
    /// The request's cache key, with the encoder and the threshold.
    pub(crate) fields: FieldsWithParameters,
}

/// The search for one prompt's match.
#[derive(Debug)]
pub(crate) struct MatchAttempt {
    pub(super) prompt: Prompt,
    pub(super) vector: Option<Vector>,
    /// The match, or the reason why there is none.
    pub(super) result: Result<Neighbour, &'static str>,
    nearest: Option<f32>,
    /// The lead of the nearest prompt over the nearest one of another group.
    margin: Option<f32>,
    pub(crate) is_served: bool,
}

impl Matcher {
    pub(crate) fn new(
        route: &str,
        settings: SemanticSettings,
        ttl: Duration,
        encoder_key: Option<String>,
    ) -> Result<Self, String> {
        Ok(Self {
            route: route.to_owned(),
            ttl,
            encoder: Encoder::new(&settings, encoder_key)?,
            index: RwLock::default(),
            gate: Mutex::new(QualityGate::new(
                settings.false_hit_budget,
                settings.block_checks,
            )),
            is_loaded: AtomicBool::new(false),
            freshness: Freshness::default(),
            settings,
        })
    }

    pub(crate) fn has_same_settings(&self, other: &Self) -> bool {
        self.settings == other.settings
            && self.ttl == other.ttl
            && self.encoder.key == other.encoder.key
    }

    /// Returns the request's prompt, if it can be matched. `fields` is its exact cache key.
    pub(crate) fn prompt(
        &self,
        client: &Client,
        request: &ParsedRequest,
        body: &[u8],
        fields: &FieldsWithParameters,
        persons: &[String],
    ) -> Result<Option<Prompt>, Error> {
        let settings = &self.settings;
        if matches!(request.api.name(), "embeddings" | "completions") {
            return Ok(None);
        }
        let Some((text, rest)) = prompt::split(body) else {
            return Ok(None);
        };
        if text.chars().count() > settings.max_prompt_chars || !guards::is_readable(&text) {
            return Ok(None);
        }

        let fields = self.with_settings(fields.clone());

        // The scope is the key of the request without its prompt.
        let mut scope = fields.clone();
        let key = &fields.fields;
        let rest = request.cache_fields("", &rest, &key.model_version, &key.hardware_class)?;
        scope.fields.prompt_hash = rest.fields.prompt_hash;
        if !settings.across_persons {
            let mut persons: Vec<_> = persons
                .iter()
                .map(|person| client.pseudonym(person))
                .collect();
            persons.sort();
            scope.parameters = scope
                .parameters
                .with_digest_of("candor_person", persons.join(" ").as_bytes());
        }

        let scope = client.fingerprint(&scope)?;
        Ok(Some(Prompt {
            text,
            scope,
            fields,
        }))
    }

    /// Adds the encoder and the threshold to a cache key.
    pub(crate) fn with_settings(&self, mut fields: FieldsWithParameters) -> FieldsWithParameters {
        fields.parameters = fields
            .parameters
            .with("candor_encoder", self.settings.encoder())
            .with("candor_threshold", self.settings.threshold.to_string());
        fields
    }

    /// Searches for a match. `version` is the model's current version, if it is known.
    pub(crate) async fn search(
        self: &Arc<Self>,
        http: &reqwest::Client,
        prompt: Prompt,
        version: Option<String>,
    ) -> MatchAttempt {
        let vector = self.encoder.encode(http, &prompt.text).await;
        let nearest = match &vector {
            Some(vector) => self.neighbours(prompt.scope, version, vector.clone()).await,
            None => Neighbours::default(),
        };

        let similarity = |index: usize| nearest.groups.get(index).map(|group| group.similarity);
        let margin = similarity(0)
            .zip(similarity(1))
            .map(|(first, second)| first - second);

        let result = match vector {
            None => Err("encoder_unavailable"),
            Some(_) if !self.is_loaded() => Err("index_loading"),
            Some(_) if !self.freshness.is_current() => Err("index_stale"),
            Some(_) => self.select(&prompt.text, &nearest.prompts, margin),
        };
        MatchAttempt {
            nearest: similarity(0),
            prompt,
            vector,
            result,
            margin,
            is_served: false,
        }
    }

    pub(super) async fn neighbours(
        self: &Arc<Self>,
        scope: Fingerprint,
        version: Option<String>,
        vector: Vector,
    ) -> Neighbours {
        let matcher = Arc::clone(self);
        let search = move || matcher.index().search(scope, version.as_deref(), &vector);
        tokio::task::spawn_blocking(search)
            .await
            .unwrap_or_default()
    }

    /// Applies the rule: the two nearest prompts have agreeing responses, no other response is
    /// near, and one of the two passes the threshold and the guards.
    fn select(
        &self,
        text: &str,
        nearest: &[Neighbour],
        margin: Option<f32>,
    ) -> Result<Neighbour, &'static str> {
        let settings = &self.settings;
        let candidates = nearest
            .iter()
            .filter(|neighbour| f64::from(neighbour.similarity) >= settings.threshold);

        // In reverse, so that the nearest candidate that passes wins, or else the nearest refusal.
        let mut selected = Err("below_threshold");
        for candidate in candidates.rev() {
            match guards::refusal(text, &candidate.row.text) {
                None => selected = Ok(candidate),
                Some(refusal) if selected.is_err() => selected = Err(refusal),
                Some(_) => {}
            }
        }

        let selected = selected?;
        if !matches!(nearest, [first, second] if first.row.group == second.row.group) {
            return Err("no_agreement");
        }
        if margin.is_some_and(|margin| f64::from(margin) < settings.margin) {
            return Err("within_margin");
        }
        Ok(selected.clone())
    }

    /// Checks whether matches are served at present.
    pub(crate) fn is_serving(&self) -> bool {
        self.may_serve() && self.freshness.is_current()
    }

    /// Checks whether the settings and the last block of checks allow serving.
    pub(super) fn may_serve(&self) -> bool {
        self.settings.mode == SemanticMode::Serve && self.gate().is_open
    }

    pub(crate) fn is_loaded(&self) -> bool {
        self.is_loaded.load(Ordering::Relaxed)
    }

    pub(crate) fn prompt_count(&self) -> usize {
        self.index().len()
    }

    pub(super) fn has_room(&self) -> bool {
        self.prompt_count() < self.settings.max_prompts
    }

    /// Drops a match whose response is no longer served. A revocation takes its whole group, which
    /// has the same words: the ledger may not have known all members then.
    pub(crate) fn discard(&self, attempt: &mut MatchAttempt, is_revoked: bool) {
        let Ok(Neighbour { row, .. }) = &attempt.result else {
            return;
        };

        let mut index = self.index_mut();
        let rows = if is_revoked {
            index.group_of(row)
        } else {
            vec![Arc::clone(row)]
        };
        for row in rows {
            index.remove(row.scope, row.fingerprint, row.occurred);
        }
        attempt.result = Err("withdrawn");
    }

    /// Returns the fields that describe an attempt in its call's record.
    pub(crate) fn describe(&self, attempt: &MatchAttempt) -> Value {
        let canonical = attempt.result.as_ref().ok();
        let similarity = canonical
            .map(|neighbour| neighbour.similarity)
            .or(attempt.nearest);
        record_fields! {
            SEMANTIC_ENCODER: self.settings.encoder(),
            SEMANTIC_GUARDS: guards::VERSION,
            SEMANTIC_MARGIN: attempt.margin.map(decimal),
            SEMANTIC_MATCH: canonical.map(|neighbour| digest(neighbour.row.fingerprint)),
            SEMANTIC_RESULT: attempt.outcome(),
            SEMANTIC_THRESHOLD: self.settings.threshold.to_string(),
            SIMILARITY: similarity.map(decimal),
        }
    }

    /// Returns the digest of the settings that a measured error rate depends on.
    pub(super) fn settings_digest(&self) -> String {
        let settings = &self.settings;
        let rule = json!([
            settings.encoder(),
            settings.threshold,
            settings.margin,
            guards::VERSION,
            settings.judge_route,
            settings.judge_model,
            settings.false_hit_budget,
            settings.across_persons,
            settings.max_prompt_chars,
        ]);
        TaggedDigest::sha3(sha3_256(rule.to_string().as_bytes())).to_string()
    }

    /// Returns the decision under which the route's blocks of checks are recorded.
    pub(super) fn decision(&self) -> String {
        format!("semantic-cache-{}", self.route)
    }

    pub(super) fn gate(&self) -> MutexGuard<'_, QualityGate> {
        self.gate.lock()
    }

    pub(super) fn index(&self) -> RwLockReadGuard<'_, Index> {
        self.index.read()
    }

    pub(super) fn index_mut(&self) -> RwLockWriteGuard<'_, Index> {
        self.index.write()
    }
}

impl MatchAttempt {
    /// Returns `served`, `shadow` for a match that was not served, or the reason for no match.
    pub(crate) fn outcome(&self) -> &'static str {
        match self.result {
            Ok(_) if self.is_served => "served",
            Ok(_) => "shadow",
            Err(reason) => reason,
        }
    }

    /// Returns the match's similarity, as it is recorded.
    pub(crate) fn similarity(&self) -> Option<String> {
        self.result
            .as_ref()
            .ok()
            .map(|neighbour| decimal(neighbour.similarity))
    }

    /// Returns the cache key of the match's response.
    pub(crate) fn canonical_key(&self) -> Option<SemanticFields> {
        let Neighbour { row, similarity } = self.result.as_ref().ok()?;
        let mut fields = self.prompt.fields.clone();
        let original = std::mem::replace(&mut fields.fields.prompt_hash, row.prompt_hash.clone());
        fields.fields.model_version.clone_from(&row.model_version);
        Some(fields.semantic(original, decimal(*similarity)))
    }
}

pub(super) fn decimal(value: impl Into<f64>) -> String {
    format!("{:.4}", value.into())
}
