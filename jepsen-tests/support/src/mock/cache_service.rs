//! The mock cluster's cache service.

use std::sync::atomic::Ordering;

use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{Model, Subject};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::RequestId;
use candor_ledger::rules::{self, Operation, Outcome, Request};
use candor_proto::audit_v1::{self as audit, Acknowledgement};
use candor_proto::cache_v1::cache_service_server::CacheService;
use candor_proto::{cache_v1 as cache, header, timestamp};
use tonic::{Request as Rpc, Response, Status};

use super::convert::{
    item_error, miss_to_proto, parse_fields, parse_metadata, parse_revoke, parse_semantic_match,
    refusal_to_proto, tagged,
};
use super::service::{Follower, Node};
use super::{ACTOR, MockCluster, TENANT, lock};

#[tonic::async_trait]
impl CacheService for Node {
    async fn get(
        &self,
        rpc: Rpc<cache::GetRequest>,
    ) -> Result<Response<cache::GetResponse>, Status> {
        lock(&self.cluster).lookups += 1;
        let mut response = lock(&self.cluster).get(rpc.get_ref()).map(Response::new)?;
        if let Some(Follower { leader, gets }) = &self.follower {
            gets.fetch_add(1, Ordering::Relaxed);
            let leader = leader.parse().unwrap();
            response.metadata_mut().insert(header::LEADER, leader);
        }
        Ok(response)
    }

    async fn batch_get(
        &self,
        rpc: Rpc<cache::BatchGetRequest>,
    ) -> Result<Response<cache::BatchGetResponse>, Status> {
        let mut cluster = lock(&self.cluster);
        cluster.lookups += 1;
        let batch = rpc.into_inner();

        // Apply all items first, then read them against one checkpoint. `known` is 0 so that the
        // note is included.
        cluster.seal();
        let mut response = cache::BatchGetResponse::default();
        for item in batch.items {
            let single = cluster.get(&cache::GetRequest {
                item: Some(item),
                wait_for: batch.wait_for,
                known_size: batch.known_size,
                max_age_ms: batch.max_age_ms,
            })?;
            response.checkpoint = single.checkpoint.or(response.checkpoint);
            response.results.push(single.result.unwrap());
        }
        Ok(Response::new(response))
    }

    async fn get_as_of(
        &self,
        rpc: Rpc<cache::GetAsOfRequest>,
    ) -> Result<Response<cache::GetAsOfResponse>, Status> {
        lock(&self.cluster)
            .get_as_of(rpc.get_ref())
            .map(Response::new)
    }

    async fn set(
        &self,
        rpc: Rpc<cache::SetRequest>,
    ) -> Result<Response<cache::SetResponse>, Status> {
        lock(&self.cluster).set(rpc.get_ref()).map(Response::new)
    }

    async fn batch_set(
        &self,
        rpc: Rpc<cache::BatchSetRequest>,
    ) -> Result<Response<cache::BatchSetResponse>, Status> {
        let mut cluster = lock(&self.cluster);
        let mut response = cache::BatchSetResponse::default();
        for item in rpc.into_inner().items {
            let single = cluster.set(&cache::SetRequest {
                item: Some(item),
                wait_for: Acknowledgement::Committed.into(),
                known_size: 0,
            });
            response.results.push(match single {
                Ok(single) => single.result.unwrap(),
                Err(status) => cache::SetResult {
                    recorded: None,
                    outcome: Some(cache::set_result::Outcome::Error(item_error(&status))),
                },
            });
        }

        cluster.seal();
        Ok(Response::new(response))
    }

    async fn supersede(
        &self,
        rpc: Rpc<cache::SupersedeRequest>,
    ) -> Result<Response<cache::SupersedeResponse>, Status> {
        let rpc = rpc.into_inner();
        let wait = (rpc.wait_for(), rpc.known_size);
        let fingerprint = Fingerprint::parse(&rpc.fingerprint).unwrap();
        let subject = Subject::Fingerprint(fingerprint);
        let operation = Operation::Supersede(rules::Supersede {
            fingerprint,
            successor: Fingerprint::parse(&rpc.successor).unwrap(),
            reason: rpc.reason,
        });

        let mut cluster = lock(&self.cluster);
        let (answered, recorded, checkpoint) =
            cluster.change("supersede", &rpc.request_id, &subject, operation, wait)?;

        let outcome = match answered.answer {
            rules::Response::Superseded { version } => {
                cache::supersede_response::Outcome::Superseded(cache::Superseded {
                    version,
                    successor: rpc.successor,
                })
            }
            other => cache::supersede_response::Outcome::Refused(refusal_to_proto(other)),
        };
        Ok(Response::new(cache::SupersedeResponse {
            recorded: Some(recorded),
            outcome: Some(outcome),
            checkpoint,
        }))
    }

    async fn revoke(
        &self,
        rpc: Rpc<cache::RevokeRequest>,
    ) -> Result<Response<cache::RevokeResponse>, Status> {
        let rpc = rpc.into_inner();
        let wait = (rpc.wait_for(), rpc.known_size);
        let revoke = parse_revoke(&rpc.fingerprint, &rpc.output_hash, rpc.reason);
        let subject = Subject::Fingerprint(revoke.fingerprint);
        let operation = Operation::Revoke(revoke);

        let mut cluster = lock(&self.cluster);
        let (answered, recorded, checkpoint) =
            cluster.change("revoke", &rpc.request_id, &subject, operation, wait)?;

        let outcome = match answered.answer {
            rules::Response::Revoked { version } => {
                cache::revoke_response::Outcome::Revoked(cache::Revoked {
                    version,
                    output_hash: rpc.output_hash,
                })
            }
            other => cache::revoke_response::Outcome::Refused(refusal_to_proto(other)),
        };
        Ok(Response::new(cache::RevokeResponse {
            recorded: Some(recorded),
            outcome: Some(outcome),
            checkpoint,
        }))
    }

    async fn reinstate(
        &self,
        rpc: Rpc<cache::ReinstateRequest>,
    ) -> Result<Response<cache::ReinstateResponse>, Status> {
        let rpc = rpc.into_inner();
        let wait = (rpc.wait_for(), rpc.known_size);
        let revoke = parse_revoke(&rpc.fingerprint, &rpc.output_hash, rpc.reason);
        let subject = Subject::Fingerprint(revoke.fingerprint);
        let operation = Operation::Reinstate(revoke);

        let mut cluster = lock(&self.cluster);
        let (answered, recorded, checkpoint) =
            cluster.change("reinstate", &rpc.request_id, &subject, operation, wait)?;

        let outcome = match answered.answer {
            rules::Response::Reinstated { version, .. } => {
                cache::reinstate_response::Outcome::Reinstated(cache::Reinstated {
                    version,
                    output_hash: rpc.output_hash,
                    state: audit::ResultState::Active.into(),
                })
            }
            other => cache::reinstate_response::Outcome::Refused(refusal_to_proto(other)),
        };
        Ok(Response::new(cache::ReinstateResponse {
            recorded: Some(recorded),
            outcome: Some(outcome),
            checkpoint,
        }))
    }

    async fn supersede_model(
        &self,
        rpc: Rpc<cache::SupersedeModelRequest>,
    ) -> Result<Response<cache::SupersedeModelResponse>, Status> {
        let rpc = rpc.into_inner();
        let wait = (rpc.wait_for(), rpc.known_size);
        let model = |model: cache::ModelVersion| Model {
            name: model.name,
            version: model.version,
        };
        let from = rpc.from.unwrap();
        let to = rpc.to.unwrap();
        let supersede = rules::ModelSupersede {
            from: model(from.clone()),
            to: model(to.clone()),
            reason: rpc.reason,
        };
        let subject = Subject::Model(supersede.from.clone());
        let operation = Operation::ModelSupersede(Box::new(supersede));

        let mut cluster = lock(&self.cluster);
        let (answered, recorded, checkpoint) = cluster.change(
            "supersede_model",
            &rpc.request_id,
            &subject,
            operation,
            wait,
        )?;

        let outcome = match answered.answer {
            rules::Response::ModelSuperseded => {
                cache::supersede_model_response::Outcome::Superseded(cache::ModelSuperseded {
                    from: Some(from),
                    to: Some(to),
                })
            }
            other => cache::supersede_model_response::Outcome::Refused(refusal_to_proto(other)),
        };
        Ok(Response::new(cache::SupersedeModelResponse {
            recorded: Some(recorded),
            outcome: Some(outcome),
            checkpoint,
        }))
    }
}

impl MockCluster {
    fn get(&mut self, get: &cache::GetRequest) -> Result<cache::GetResponse, Status> {
        let item = get.item.clone().unwrap();
        let fingerprint = Fingerprint::parse(&item.fingerprint).unwrap();
        let request = Request {
            tenant: TENANT.to_owned(),
            actor: ACTOR.to_owned(),
            request_id: RequestId::parse(&item.request_id).unwrap(),
            operation: Operation::Get(rules::Get {
                fingerprint,
                semantic: item.semantic_match.as_ref().map(parse_semantic_match),
            }),
        };
        self.enter("get", Some(&request))?;

        let subject = Subject::Fingerprint(fingerprint);
        let wait = get.wait_for() == Acknowledgement::Sealed;
        let mut response = match self.request(request) {
            Outcome::Hit(hit) => {
                let covers = if wait { hit.seq } else { hit.held.write_seq };
                let size = self.choose_checkpoint(get.known_size, covers.0, get.max_age_ms);
                let outcome = match size {
                    None => cache::get_result::Outcome::Withheld(cache::Withheld {
                        reason: cache::WithheldReason::WriteNotSealed.into(),
                        write_seq: hit.held.write_seq.0,
                    }),
                    Some(size) => cache::get_result::Outcome::Hit(cache::Hit {
                        value: self.values[&hit.held.output_hash].clone().into(),
                        media_type: hit.held.media_type.clone(),
                        write_seq: hit.held.write_seq.0,
                        version: hit.held.version,
                        output_hash: tagged(&hit.held.output_hash),
                        write: Some(self.proof(hit.held.write_seq.0, size)),
                    }),
                };
                cache::GetResponse {
                    result: Some(cache::GetResult {
                        recorded: Some(self.recorded(
                            hit.seq.0,
                            size.unwrap_or(0),
                            &subject,
                            false,
                        )),
                        outcome: Some(outcome),
                    }),
                    checkpoint: size.map(|size| self.checkpoint(size, get.known_size)),
                }
            }
            Outcome::Miss(miss) => cache::GetResponse {
                result: Some(cache::GetResult {
                    recorded: Some(self.recorded(miss.seq.0, 0, &subject, false)),
                    outcome: Some(cache::get_result::Outcome::Miss(miss_to_proto(
                        &miss.reason,
                    ))),
                }),
                checkpoint: None,
            },
            other if self.lie_get.is_none() => return Err(self.not_admitted(&other)),
            _ => cache::GetResponse {
                result: Some(cache::GetResult {
                    recorded: Some(self.recorded(self.size() - 1, 0, &subject, false)),
                    outcome: None,
                }),
                checkpoint: None,
            },
        };

        if let Some(mut lie) = self.lie_get.take() {
            lie(self, &mut response);
            self.lie_get = Some(lie);
        }
        Ok(response)
    }

    fn set(&mut self, set: &cache::SetRequest) -> Result<cache::SetResponse, Status> {
        let item = set.item.clone().unwrap();
        let fields = parse_fields(item.fields.unwrap());
        let subject = Subject::Fingerprint(fields.fingerprint());
        assert_eq!(item.fingerprint, subject.to_string());
        let output_hash = sha3_256(&item.output);
        assert_eq!(item.output_hash, tagged(&output_hash));
        self.values.insert(output_hash, item.output.to_vec());

        let operation = Operation::Set(Box::new(rules::Set {
            fields,
            output_hash,
            output_len: u64::try_from(item.output.len()).unwrap(),
            media_type: item.media_type,
            ttl_ms: item.ttl_ms,
            told: parse_metadata(item.told.unwrap()),
            semantic: item.semantic_match.as_ref().map(parse_semantic_match),
        }));
        let wait = (set.wait_for(), set.known_size);
        let (answered, recorded, checkpoint) =
            self.change("set", &item.request_id, &subject, operation, wait)?;

        let outcome = match answered.answer {
            rules::Response::Written {
                version,
                renewed,
                deadline,
            } => cache::set_result::Outcome::Written(cache::Written {
                version,
                renewed,
                expires: Some(timestamp(deadline.0)),
            }),
            rules::Response::Conflict {
                held,
                offered,
                version,
                write_seq,
            } => cache::set_result::Outcome::Conflict(cache::Conflict {
                held_output_hash: tagged(&held),
                offered_output_hash: tagged(&offered),
                version,
                write_seq: write_seq.0,
            }),
            other => cache::set_result::Outcome::Refused(refusal_to_proto(other)),
        };
        let mut response = cache::SetResponse {
            result: Some(cache::SetResult {
                recorded: Some(recorded),
                outcome: Some(outcome),
            }),
            checkpoint,
        };

        if let Some(mut lie) = self.lie_set.take() {
            lie(self, &mut response);
            self.lie_set = Some(lie);
        }
        Ok(response)
    }
}
