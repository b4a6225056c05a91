//! The fields of a call's record.

use std::time::Duration;

use candor_client::internal::ClientExt as _;
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::Metadata;
use candor_records::case::model_identity::ModelIdentity;
use candor_records::record::persons;
use candor_records::record::privacy::encode_name;
use candor_records::record::schema::{CaptureMethod, field};
use candor_records::record::usage::TokenUsage;
use serde_json::{Map, Value};

use crate::copies::marks;
use crate::credentials::is_candor_token;
use crate::gateway::Gateway;
use crate::headers::header_text;
use crate::json::{non_null_fields, record_fields};
use crate::price::{Money, PriceRule, Usage};
use crate::providers::{Billing, ParsedResponse, record_name};
use crate::proxy::call::{Call, Outcome};

/// The most tool names in one record, and the longest, so that it stays within the ledger's limit.
const TOOLS_MAX: usize = 32;
const TOOL_NAME_LEN_MAX: usize = 80;

/// The maximum length of a `name` in the record schemas.
const NAME_LEN_MAX: usize = 200;

impl Call {
    /// Builds the fields that are known before the provider responds.
    pub(super) fn request_fields(
        &self,
        gateway: &Gateway,
        credentials: &[Vec<u8>],
    ) -> Map<String, Value> {
        let header = |name| header_text(&self.request.headers, name);
        let route = &self.route.settings;
        let api = self.parsed.api;
        let stated = |own: &Option<String>, name| own.clone().or_else(|| header(name));
        let parameters = Some(&self.parsed.parameters).filter(|parameters| !parameters.is_empty());

        // Computed here, so that the journal holds neither names nor keys.
        let user = self
            .parsed
            .user
            .as_deref()
            .map(|name| gateway.client.deferred_pseudonym(name));
        let credential =
            (!credentials.is_empty()).then(|| gateway.client.credential_pseudonym(credentials));

        // That pseudonym covers a Candor token too, so the provider's key alone would not find it.
        let mut keys = credentials.to_vec();
        keys.retain(|key| !is_candor_token(key));
        let has_key_and_token = !keys.is_empty() && keys.len() < credentials.len();
        let api_key = has_key_and_token.then(|| gateway.client.credential_pseudonym(&keys));

        let input_hash = (!self.body.is_empty()).then(|| TaggedDigest::sha3(sha3_256(&self.body)));
        let mut fields = non_null_fields(record_fields! {
            CAPTURE: CaptureMethod::Gateway.name(),
            CLASS: header("x-candor-class"),
            CREDENTIAL_PSEUDONYM: credential,
            ENVIRONMENT: stated(&route.environment, "x-candor-environment"),
            GATEWAY_CALLER: self.actor,
            INPUT_HASH: input_hash.map(|digest| digest.to_string()),
            OCCURRED: self.occurred.to_string(),
            OPERATION: match api.name() {
                "other" => path_name(&self.path),
                name => name.to_owned(),
            },
            PARENT_SPAN_ID: self.trace.parent_span_id,
            PERSON: persons::to_value(self.persons.clone()),
            PROVIDER: self.route.host().and_then(record_name),
            PURPOSE: stated(&route.purpose, "x-candor-purpose"),
            REQUEST_ID: header("x-request-id").or_else(|| header("x-client-request-id")),
            SOURCE: gateway.journal.name(),
            SPAN_ID: self.trace.span_id,
            TRACE_ID: self.trace.trace_id,
            WORKFLOW: route.name,
        });

        let kind_fields = if api.is_inference() {
            record_fields! {
                API_KEY_ID: api_key,
                CATEGORY: stated(&route.category, "x-candor-category"),
                HARDWARE_CLASS: route.hardware_class,
                MODEL: match self.parsed.model.as_deref() {
                    Some(model) => model,
                    None if self.parsed.is_unreadable => "unknown",
                    None => "none",
                },
                MODEL_CHECKSUM: route.model_checksum,
                MODEL_VERSION: route.model_version,
                PARAMS: parameters,
                POLICY: stated(&route.policy, "x-candor-policy"),
                SEMANTIC_ROLE: self.semantic_role,
                USER_PSEUDONYM: user,
            }
        } else {
            record_fields! { METHOD: record_name(self.request.method.as_str()) }
        };
        fields.extend(non_null_fields(kind_fields));
        fields
    }

    /// Builds the fields that describe the outcome.
    pub(super) fn outcome_fields(
        &self,
        outcome: &Outcome,
        prices: &[PriceRule],
    ) -> Map<String, Value> {
        let mut fields = non_null_fields(record_fields! {
            ERROR_TYPE: outcome.error_type,
            HTTP_STATUS: outcome.http_status.map(|status| status.as_u16()),
            LATENCY_MS: millis(self.started.elapsed()),
            OUTPUT_HASH: outcome.body.digest().map(|digest| digest.to_string()),
            PROVIDER_REQUEST_ID: self.provider_request_id,
            SOURCE_SEQ: self.number,
            STATUS: outcome.status.as_str(),
        });

        if self.parsed.api.is_inference() {
            fields.extend(self.inference_fields(outcome));
            let parsed = &outcome.parsed;
            let is_cache_hit = outcome.cached.is_some();
            let usage = self.usage(parsed.model.as_deref(), outcome.tokens(), &parsed.billing);
            fields.extend(self.usage_fields(&usage, &parsed.billing, prices, is_cache_hit));
            self.price_each_model(&mut fields, parsed, prices, is_cache_hit);
        }

        if let Some(matcher) = &self.route.matcher
            && let Some(attempt) = &self.attempt
        {
            fields.extend(non_null_fields(matcher.describe(attempt)));
        }
        fields
    }

    /// If several models answered, names the further ones, and prices each at its own rates.
    fn price_each_model(
        &self,
        fields: &mut Map<String, Value>,
        parsed: &ParsedResponse,
        prices: &[PriceRule],
        is_cache_hit: bool,
    ) {
        if parsed.shares.iter().all(|share| share.model.is_none()) {
            return;
        }

        let mut total = Money::from_units(0.0);
        let mut further = Vec::new();
        for share in &parsed.shares {
            let model = share.model.as_deref().or(parsed.model.as_deref());
            let mut usage = self.usage(model, share.tokens, &parsed.billing);
            usage.stated_cost = None;
            let amount = usage.cost(prices).amount;
            total = total.zip(amount).map(|(sum, amount)| sum.plus(amount));
            if share.model.is_some() {
                further.push(non_null_fields(record_fields! {
                    COST: amount.map(|amount| amount.to_string()),
                    MODEL: share.model,
                    TOKENS: share.tokens.to_json(),
                }));
            }
        }
        fields.insert(field::CANDOR_MODELS.name().to_owned(), further.into());
        if parsed.billing.cost.is_some() {
            return;
        }

        let cost = if is_cache_hit {
            field::COST_SAVED
        } else {
            field::COST
        };
        fields.remove(cost.name());
        fields.extend(total.map(|sum| (cost.name().to_owned(), sum.to_string().into())));
        if total.is_none() {
            fields.insert(field::PRICE_SOURCE.name().to_owned(), "unknown".into());
        }
    }

    /// Returns the route's version, or else the one that answered. Reports select calls by it.
    fn model_version<'a>(&'a self, observed: Option<&'a str>) -> Option<&'a str> {
        if let Some(stated) = &self.route.settings.model_version {
            return Some(stated);
        }
        ModelIdentity::of_call(self.parsed.model.as_deref()?, None, observed).version
    }

    fn inference_fields(&self, outcome: &Outcome) -> Map<String, Value> {
        let parsed = &outcome.parsed;
        let cached = outcome.cached.as_ref();
        let fingerprint = cached.map(|provenance| {
            let text = provenance.fingerprint.to_string();
            text.trim_start_matches("fingerprint:").to_owned()
        });
        let tools: Vec<_> = parsed
            .tool_calls
            .iter()
            .take(TOOLS_MAX)
            .map(|tool| format!("{:.TOOL_NAME_LEN_MAX$}", tool.name))
            .collect();
        let qualified: Vec<_> = parsed
            .tool_calls
            .iter()
            .zip(&tools)
            .filter_map(|(call, name)| {
                let namespace = call.namespace.as_ref()?;
                Some(format!("{namespace:.TOOL_NAME_LEN_MAX$}.{name}"))
            })
            .collect();
        let forced = self.parsed.forced_tool.as_ref();
        let is_schema = !tools.is_empty()
            && parsed
                .tool_calls
                .iter()
                .all(|tool| Some(&tool.name) == forced);
        let expected_checksum = if outcome.other_weights.is_some() {
            self.route.settings.model_checksum.as_ref()
        } else {
            None
        };
        let served_from = match cached {
            Some(_) if self.attempt.is_some() => Some("semantic"),
            Some(_) => Some("exact"),
            None => None,
        };
        let requests = parsed
            .tool_calls
            .iter()
            .map(|tool| (tool.id.as_str(), tool.arguments.as_str()));

        non_null_fields(record_fields! {
            AMENDED: self.added_usage_option.then_some(true),
            CANDOR_ACTION: marks::for_answer(parsed.output_text(), requests),
            CANDOR_QUALIFIED_TOOLS: (!qualified.is_empty()).then_some(qualified),
            CANDOR_SCHEMA: is_schema.then_some(true),
            EXPECTED_CHECKSUM: expected_checksum,
            FINGERPRINT: fingerprint,
            FINISH_REASONS: (!parsed.finish_reasons.is_empty()).then_some(&parsed.finish_reasons),
            FIRST_CHUNK_MS: outcome.first_byte.map(millis),
            MODEL_CHECKSUM: outcome.other_weights,
            MODEL_VERSION: self.model_version(parsed.model.as_deref()),
            OBSERVED_MODEL: parsed.model,
            READ_SEQ: cached.map(|provenance| provenance.read_seq.0),
            REQUESTED_TOOL_COUNT: (parsed.tool_calls.len() > TOOLS_MAX).then_some(parsed.tool_calls.len()),
            REQUESTED_TOOLS: (!tools.is_empty()).then_some(tools),
            RESPONSE_ID: parsed.id,
            SERVED_FROM: served_from,
            SYSTEM_FINGERPRINT: parsed.system_fingerprint,
        })
    }

    /// Describes what a response on this call's route used.
    pub(super) fn usage<'a>(
        &'a self,
        observed: Option<&'a str>,
        tokens: TokenUsage,
        billing: &'a Billing,
    ) -> Usage<'a> {
        let list = self.route.settings.price_list.as_deref();
        Usage {
            provider: list.or(self.route.host()),
            is_list_chosen: list.is_some(),
            requested: self.parsed.model.as_deref(),
            is_deployment: self.parsed.api.names_deployments(),
            observed,
            tokens,
            cache_written_12h: billing.cache_written_12h(),
            stated_cost: billing.cost,
            has_media: billing.has_media(),
            has_uncounted_output: billing.has_uncounted_output,
            service_tier: billing.service_tier.as_deref(),
            occurred: self.occurred,
        }
    }

    /// Builds the fields from which a cost follows, and can be corrected later.
    pub(super) fn usage_fields(
        &self,
        usage: &Usage<'_>,
        billing: &Billing,
        prices: &[PriceRule],
        is_cache_hit: bool,
    ) -> Map<String, Value> {
        let region = || self.route.region(&self.path).and_then(record_name);
        let mut fields = non_null_fields(record_fields! {
            PROVIDER_REGION: billing.region.clone().or_else(region),
            SERVICE_TIER: billing.service_tier,
            PROVIDER_USAGE: (!billing.figures.is_empty() && !is_cache_hit).then_some(&billing.figures),
        });

        if usage.tokens.input.is_some() || usage.tokens.output.is_some() {
            let cost = usage.cost(prices);
            let tokens = usage.tokens.to_json();
            let amount = cost.amount.map(|amount| amount.to_string());
            fields.insert("price_source".to_owned(), cost.source.into());
            fields.extend(non_null_fields(if is_cache_hit {
                record_fields! { COST_SAVED: amount, TOKENS_SAVED: tokens }
            } else {
                record_fields! { COST: amount, TOKENS: tokens }
            }));
        }
        fields
    }

    /// Builds the metadata to store with the cached response.
    pub(super) fn cache_metadata(&self, gateway: &Gateway, outcome: &Outcome) -> Metadata {
        let tokens = outcome.parsed.tokens;
        Metadata {
            decision: Some(gateway.client.storable_id(&self.trace.decision)),
            input_tokens: tokens.input,
            latency_ms: Some(millis(self.started.elapsed())),
            output_tokens: tokens.output,
            trace_id: Some(self.trace.trace_id.clone()),
            ..Metadata::default()
        }
    }
}

/// Cuts a path to the length of a name. It may hold personal data, so no digest stands for the rest.
fn path_name(path: &str) -> String {
    let mut name = encode_name(if path.is_empty() { "/" } else { path });
    name.truncate(NAME_LEN_MAX);
    name
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
