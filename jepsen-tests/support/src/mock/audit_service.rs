//! The mock cluster's audit service.

use candor_ledger::entry::{Subject, Verdict};
use candor_ledger::ids::TreeSize;
use candor_ledger::rules::{self, Operation};
use candor_proto::ErrorCode;
use candor_proto::audit_v1::audit_service_server::AuditService;
use candor_proto::audit_v1::{self as audit, CheckpointProof};
use tonic::{Request as Rpc, Response, Status};

use super::convert::refusal_to_proto;
use super::service::Node;
use super::{MockCluster, TENANT, lock};

#[tonic::async_trait]
impl AuditService for Node {
    async fn attest(
        &self,
        rpc: Rpc<audit::AttestRequest>,
    ) -> Result<Response<audit::AttestResponse>, Status> {
        let rpc = rpc.into_inner();
        let wait = (rpc.wait_for(), rpc.known_size);
        let subject = Subject::parse(&rpc.subject).unwrap();
        let operation = Operation::Attest(Box::new(rules::Attest {
            subject: subject.clone(),
            result: match rpc.finding() {
                audit::Finding::Proved => Verdict::Proved,
                audit::Finding::Refuted => Verdict::Refuted,
                _ => Verdict::NotProved,
            },
            size: TreeSize(rpc.size),
            root: rpc.root.as_ref().try_into().unwrap(),
            auditor: rpc.auditor_key.as_ref().try_into().unwrap(),
            signature: rpc.signature.as_ref().try_into().unwrap(),
        }));

        let mut cluster = lock(&self.cluster);
        let (answered, recorded, checkpoint) =
            cluster.change("attest", &rpc.request_id, &subject, operation, wait)?;

        let refused = match answered.answer {
            rules::Response::Attested => None,
            other => Some(refusal_to_proto(other)),
        };
        Ok(Response::new(audit::AttestResponse {
            recorded: Some(recorded),
            refused,
            checkpoint,
        }))
    }

    async fn get_entry(
        &self,
        rpc: Rpc<audit::GetEntryRequest>,
    ) -> Result<Response<audit::GetEntryResponse>, Status> {
        let mut cluster = lock(&self.cluster);
        cluster.enter("entry", None)?;
        let (proof, checkpoint) = cluster.prove_entry(rpc.get_ref().seq, rpc.get_ref().known_size);
        Ok(Response::new(audit::GetEntryResponse {
            proof: Some(proof),
            checkpoint,
        }))
    }

    async fn get_receipt(
        &self,
        rpc: Rpc<audit::GetReceiptRequest>,
    ) -> Result<Response<audit::GetReceiptResponse>, Status> {
        let rpc = rpc.into_inner();
        let mut cluster = lock(&self.cluster);
        cluster.enter("receipt", None)?;

        let seq = match rpc.entry.unwrap() {
            audit::get_receipt_request::Entry::Seq(seq) => seq,
            audit::get_receipt_request::Entry::RequestId(id) => {
                let made_by = |seq: &u64| {
                    cluster
                        .entry(*seq)
                        .request_id
                        .is_some_and(|found| found.to_string() == id)
                };
                let found = (0..cluster.size()).find(made_by);
                found.ok_or_else(|| cluster.refused(ErrorCode::UnknownRequest))?
            }
        };

        let (proof, checkpoint) = cluster.prove_entry(seq, rpc.known_size);
        if checkpoint.is_none() {
            return Err(cluster.refused(ErrorCode::NotSealed));
        }

        Ok(Response::new(audit::GetReceiptResponse {
            proof: Some(proof),
            checkpoint,
        }))
    }

    async fn list_lifecycle(
        &self,
        rpc: Rpc<audit::ListLifecycleRequest>,
    ) -> Result<Response<audit::ListLifecycleResponse>, Status> {
        lock(&self.cluster).list(rpc.get_ref()).map(Response::new)
    }

    async fn resolve_fingerprint(
        &self,
        rpc: Rpc<audit::ResolveFingerprintRequest>,
    ) -> Result<Response<audit::ResolveFingerprintResponse>, Status> {
        const CANDIDATES_MAX: usize = 16;

        let cluster = lock(&self.cluster);
        let prefix = &rpc.get_ref().prefix;
        let found =
            rules::resolve_prefix(&cluster.state, TENANT, prefix, CANDIDATES_MAX + 1).unwrap();
        Ok(Response::new(audit::ResolveFingerprintResponse {
            more: found.len() > CANDIDATES_MAX,
            candidates: found
                .iter()
                .take(CANDIDATES_MAX)
                .map(ToString::to_string)
                .collect(),
        }))
    }

    async fn get_checkpoint(
        &self,
        rpc: Rpc<audit::GetCheckpointRequest>,
    ) -> Result<Response<audit::GetCheckpointResponse>, Status> {
        let mut cluster = lock(&self.cluster);
        let size = match rpc.get_ref().size {
            0 => cluster.sealed_size(),
            size if cluster.notes.contains_key(&size) => size,
            _ => return Err(cluster.refused(ErrorCode::UnknownCheckpoint)),
        };

        let mut checkpoint = cluster.checkpoint(size, 0);
        checkpoint.consistency = cluster.consistency(checkpoint.size, rpc.get_ref().known_size);
        if let Some(mut lie) = cluster.lie_checkpoint.take() {
            lie(&mut cluster, &mut checkpoint);
            cluster.lie_checkpoint = Some(lie);
        }

        Ok(Response::new(audit::GetCheckpointResponse {
            checkpoint: Some(checkpoint),
        }))
    }

    async fn get_consistency(
        &self,
        rpc: Rpc<audit::GetConsistencyRequest>,
    ) -> Result<Response<audit::GetConsistencyResponse>, Status> {
        let mut cluster = lock(&self.cluster);
        cluster.enter("consistency", None)?;
        let path = cluster.consistency(rpc.get_ref().old_size, rpc.get_ref().new_size);
        Ok(Response::new(audit::GetConsistencyResponse { path }))
    }

    async fn list_range(
        &self,
        rpc: Rpc<audit::ListRangeRequest>,
    ) -> Result<Response<audit::ListRangeResponse>, Status> {
        let mut cluster = lock(&self.cluster);
        cluster.enter("range", None)?;
        let mut response = cluster.range(rpc.get_ref());
        if let Some(mut lie) = cluster.lie_range.take() {
            lie(&mut cluster, &mut response);
            cluster.lie_range = Some(lie);
        }
        Ok(Response::new(response))
    }

    async fn list_entries(
        &self,
        _: Rpc<audit::ListEntriesRequest>,
    ) -> Result<Response<audit::ListEntriesResponse>, Status> {
        Err(Status::unimplemented("the client never calls this"))
    }

    async fn list_checkpoints(
        &self,
        _: Rpc<audit::ListCheckpointsRequest>,
    ) -> Result<Response<audit::ListCheckpointsResponse>, Status> {
        Err(Status::unimplemented("the client never calls this"))
    }

    async fn get_values(
        &self,
        _: Rpc<audit::GetValuesRequest>,
    ) -> Result<Response<audit::GetValuesResponse>, Status> {
        Err(Status::unimplemented("the client never calls this"))
    }
}

impl MockCluster {
    fn list(
        &mut self,
        list: &audit::ListLifecycleRequest,
    ) -> Result<audit::ListLifecycleResponse, Status> {
        self.enter("list", None)?;

        // The mock has one tenant, so it knows no subject of the form `TENANT/SUBJECT`.
        if list.subject.starts_with('_') {
            return Err(self.refused(ErrorCode::UnknownFingerprint));
        }

        let subject = Subject::parse(&list.subject).unwrap();
        let tenant = match subject {
            Subject::Ledger => "",
            _ => TENANT,
        };
        let newest = rules::lifecycle(&self.state, tenant, &subject).unwrap();
        let (mut next, size) = match list.page_token.split_once(' ') {
            Some((next, size)) => (Some(next.parse().unwrap()), size.parse().unwrap()),
            None => (newest.map(|newest| newest.last.0), self.sealed_size()),
        };

        let mut entries = Vec::new();
        while let Some(seq) = next
            && entries.len() < self.page
        {
            entries.push(self.proof(seq, size));
            next = self.entry(seq).subject_prev.map(|seq| seq.0);
        }

        let mut response = audit::ListLifecycleResponse {
            subject: subject.to_string(),
            entries,
            checkpoint: Some(self.checkpoint(size, list.known_size)),
            next_page_token: next
                .map(|next| format!("{next} {size}"))
                .unwrap_or_default(),
        };

        if let Some(mut lie) = self.lie_list.take() {
            lie(self, &mut response);
            self.lie_list = Some(lie);
        }
        Ok(response)
    }

    fn prove_entry(&self, seq: u64, known: u64) -> (audit::Proof, Option<CheckpointProof>) {
        let size = self.lags_at.unwrap_or(self.sealed_size());
        let proof = self.proof(seq, size);
        let checkpoint = (proof.size > 0).then(|| self.checkpoint(size, known));
        (proof, checkpoint)
    }
}
