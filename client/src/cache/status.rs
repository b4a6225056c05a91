//! Revokes or reinstates one output under one fingerprint, as the nodes' rules do.

use candor_ledger::entry::{Entry, Op, Revocation, Subject};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::RequestId;
use candor_proto::cache_v1 as wire;

use crate::client::Client;
use crate::error::Error;
use crate::request::options::{ChangeOptions, acknowledgement};
use crate::response::recorded::{Recorded, Revoked};
use crate::transport::change::ChangeResponse;
use crate::transport::endpoint::NodeChannel;
use crate::verify::{change, tagged};

/// A revocation or a reinstatement.
#[derive(Clone, Copy)]
pub(super) struct Change<'a> {
    pub(super) op: Op,
    pub(super) reason: &'a str,
    pub(super) options: ChangeOptions,
}

impl Client {
    pub(super) async fn change_result(
        &self,
        fingerprint: Fingerprint,
        output: [u8; 32],
        request: Change<'_>,
    ) -> Result<Revoked, Error> {
        let Change {
            op,
            reason,
            options,
        } = request;
        let send = |channel: NodeChannel, id: RequestId| async move {
            let message = wire::RevokeRequest {
                request_id: id.to_string(),
                fingerprint: fingerprint.to_string(),
                output_hash: tagged(&output),
                reason: reason.to_owned(),
                wait_for: acknowledgement(options.wait_for),
                known_size: channel.known_size(),
            };
            if op == Op::CacheRevoke {
                let response = channel.cache().revoke(channel.request(message)).await?;
                return Ok(response.map(ChangeResponse::from));
            }

            let request = channel.request(to_reinstatement(message));
            let response = channel.cache().reinstate(request).await?;
            Ok(response.map(ChangeResponse::from))
        };

        let check = |entry: &Entry| change::check_revocation(entry, op, &output, reason);
        let subject = Subject::Fingerprint(fingerprint);
        let change = self.inner.change(op, &subject, options, send, check);
        let (recorded, revocation) = change.await?;
        Ok(to_revoked(recorded, &revocation))
    }
}

fn to_reinstatement(request: wire::RevokeRequest) -> wire::ReinstateRequest {
    wire::ReinstateRequest {
        request_id: request.request_id,
        fingerprint: request.fingerprint,
        output_hash: request.output_hash,
        reason: request.reason,
        wait_for: request.wait_for,
        known_size: request.known_size,
    }
}

pub(super) fn to_revoked(recorded: Recorded, revocation: &Revocation) -> Revoked {
    Revoked {
        version: revocation.version,
        output_hash: revocation.output_hash,
        recorded,
    }
}
