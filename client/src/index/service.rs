//! The calls to the index service. A response is verified as part of the finished file.

use std::ops::RangeInclusive;

use candor_ledger::ids::Seq;
use candor_ledger::index::{By, Name, RunProof, shows_rules_4};
use candor_ledger::internal::ProvedExpiries;
use candor_ledger::internal::expiry::ExpiryRecord;
use candor_ledger::time::Micros;
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Code, Status};
use tonic_prost::ProstCodec;

use super::query::IndexOptions;
use super::wire::{
    PERIOD_RESPONSE_LEN_MAX, PROVE, PROVE_PERIOD, PeriodRequest, PeriodResponse, ProveRequest,
    ProveResponse, WireEvents,
};
use crate::client::Client;
use crate::config::ConfigError;
use crate::error::Error;
use crate::transport::endpoint::{NodeChannel, is_loopback};

/// A response of the index service. Nothing in it is verified.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct IndexProofs {
    /// The last entry accounted for.
    pub to: Seq,
    /// The proofs for the names or groups.
    pub runs: Vec<RunProof>,
    /// The proof of the tenant's register, if a name is a person's and the ledger has rules 4.
    pub register: Vec<RunProof>,
    /// The proof of the tenant's expiries, if entries of the ledger have expired.
    pub expiries: Vec<RunProof>,
}

impl Client {
    /// Returns the unverified proofs for these names, with the register for a person.
    ///
    /// # Errors
    /// See [`Client::index_evidence`].
    pub(crate) async fn request_proofs(
        &self,
        (names, groups): (&[Name], &[By]),
        entries: &RangeInclusive<Seq>,
        options: &IndexOptions,
    ) -> Result<IndexProofs, Error> {
        self.prove(names, groups, None, entries, options).await
    }

    /// Like [`Client::request_proofs`], for all names of some kinds and then some events.
    ///
    /// # Errors
    /// See [`Client::index_evidence`].
    pub(crate) async fn request_event_proofs(
        &self,
        (groups, events): (&[By], WireEvents),
        options: &IndexOptions,
    ) -> Result<IndexProofs, Error> {
        let entries = Seq(0)..=Seq(u64::MAX);
        self.prove(&[], groups, Some(events), &entries, options)
            .await
    }

    /// Returns the unverified proof for a report on a period.
    ///
    /// # Errors
    /// See [`Client::index_evidence`].
    #[compiled_once]
    pub(crate) async fn request_period_proof(
        &self,
        request: PeriodRequest,
        options: &IndexOptions,
    ) -> Result<PeriodResponse, Error> {
        let channel = self.index_channel(options)?;
        call(&channel, PROVE_PERIOD, request).await
    }

    /// Returns the entries that a proof of the tenant's expiries must show: the records of its runs,
    /// and what they list, back to the newest removal and to the last record before `since`.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub(crate) async fn expiry_entries(
        &self,
        proofs: &[RunProof],
        since: Micros,
    ) -> Result<Vec<Seq>, Error> {
        let bounds = ProvedExpiries::bounds(self.tenant());
        let mut listed = Vec::new();
        for slice in proofs.iter().flat_map(|run| &run.slices) {
            let leaves = slice.leaves.iter().filter(|leaf| bounds.contains(leaf));
            listed.extend(leaves.map(|leaf| leaf.seq()));
        }

        let mut seqs: Vec<_> = proofs.iter().map(|run| run.record).collect();
        let mut has_removal = false;
        while let Some(seq) = listed.pop() {
            seqs.push(seq);
            let entry = self.entry(seq).await?.entry;
            has_removal |= matches!(ExpiryRecord::of(&entry), Some(ExpiryRecord::Removal(_)));
            if has_removal && entry.time < since {
                break;
            }
        }
        Ok(seqs)
    }

    #[compiled_once]
    async fn prove(
        &self,
        names: &[Name],
        groups: &[By],
        events: Option<WireEvents>,
        entries: &RangeInclusive<Seq>,
        options: &IndexOptions,
    ) -> Result<IndexProofs, Error> {
        let channel = self.index_channel(options)?;
        let from = entries.start().0;
        let to = entries.end().0;
        let request = ProveRequest {
            tenant: self.tenant().to_owned(),
            names: names.iter().map(Into::into).collect(),
            groups: groups.iter().map(|by| by.as_str().to_owned()).collect(),
            register: names.iter().any(Name::is_person),
            events,
            knows_expiry: true,
            from,
            to: if to == u64::MAX { None } else { Some(to) },
            min_size: self.checkpoint(None).await?.size().0,
        };
        let response: ProveResponse = call(&channel, PROVE, request).await?;

        let mut proofs = IndexProofs {
            to: Seq(response.to),
            runs: response.runs.iter().map(Into::into).collect(),
            register: response.register.iter().map(Into::into).collect(),
            expiries: response.expiries.iter().map(Into::into).collect(),
        };

        // Under earlier rules it would prove nothing.
        if let Some(newest) = proofs.register.iter().map(|run| run.record).max()
            && !shows_rules_4(&self.receipt(newest).await?.entry)
        {
            proofs.register.clear();
        }
        Ok(proofs)
    }

    fn index_channel(&self, options: &IndexOptions) -> Result<NodeChannel, ConfigError> {
        let channel = self
            .inner
            .endpoints
            .other(&options.endpoint, options.timeout)
            .map_err(|error| match error {
                ConfigError::Setting { problem, .. } => ConfigError::setting("index", problem),
                error => error,
            })?;

        if channel.uri.starts_with("http:") && !is_loopback(&channel.uri) {
            let uri = &channel.uri;
            let problem =
                format!("is `{uri}`, which would get the token unencrypted: use `https://`");
            return Err(ConfigError::setting("index", problem));
        }
        Ok(channel)
    }
}

/// Calls a method of the service. An error comes with the service's status, if it sent one.
async fn call<Request, Response>(
    channel: &NodeChannel,
    path: &'static str,
    request: Request,
) -> Result<Response, Error>
where
    Request: prost::Message + 'static,
    Response: prost::Message + Default + 'static,
{
    let request = channel.request(request);

    // The service refuses with a bare gRPC status, which `response` would report as an outage.
    let mut refusal = None;
    let sending = async {
        let mut grpc = channel
            .grpc()
            .max_decoding_message_size(PERIOD_RESPONSE_LEN_MAX);
        grpc.ready().await.map_err(Status::from_error)?;
        let path = PathAndQuery::from_static(path);
        let sent = grpc.unary(request, path, ProstCodec::default());
        sent.await.inspect_err(|status| {
            refusal = rejection(status, &channel.uri);
        })
    };

    let response: Result<Response, Error> = channel.response(sending).await;
    response.map_err(|error| match (refusal, error) {
        (Some(refusal), _) => refusal,
        (None, Error::Unavailable { last }) => Error::Unavailable {
            last: format!("the index service of `candor ops anchor` at {last}"),
        },
        (None, error) => error,
    })
}

fn rejection(status: &Status, endpoint: &str) -> Option<Error> {
    let code = match status.code() {
        Code::Unauthenticated => ErrorCode::Unauthenticated,
        Code::PermissionDenied => ErrorCode::PermissionDenied,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            ErrorCode::InvalidField
        }
        _ => return None,
    };
    Some(Error::Rejected {
        code: code.as_str().to_owned(),
        message: status.message().to_owned(),
        field: None,
        endpoint: endpoint.to_owned(),
    })
}
