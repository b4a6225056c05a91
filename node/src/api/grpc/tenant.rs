//! `candor.record.v1.TenantService`, and the right to change a tenant's register. The rules decide
//! which changes are valid.

use candor_ledger::entry::tenant::{self, Change, Register};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::rules::{Operation, RULES_V4, Request, StateView as _, register};
use candor_proto::record_v1::tenant_service_server::TenantService;
use candor_proto::record_v1::{GetRegisterRequest, GetRegisterResponse};

use super::Api;
use super::call::Call;
use super::proofs::not_sealed;
use super::validation::is_repeated;
use crate::api::principal::Right;
use crate::commit::precondition::{Precondition, Refusal};
use crate::env::Env;
use crate::error::ApiError;

impl<E: Env> Api<E> {
    async fn get_register(
        &self,
        call: &Call,
        request: GetRegisterRequest,
    ) -> Result<GetRegisterResponse, ApiError> {
        // Unlike a search, this fails without a leader: a stale register would hide a key.
        self.cluster.require_ready_leader().await?;
        let rules = self.log_state()?.rules;
        let changes = register::changes(&*self.ledger.state.read(), &call.principal.tenant)?;
        let seqs: Vec<Seq> = changes.into_iter().map(|(seq, _)| seq).collect();
        if let Some(&last) = seqs.last()
            && !self.wait_for_seal(Some(last), None, call.deadline).await
        {
            return Err(not_sealed(last));
        }

        let known = TreeSize(request.known_size);
        let base = self.choose_base(known, &seqs, None)?;
        let mut entries = Vec::with_capacity(seqs.len());
        for seq in seqs {
            let line = self.read_entry(call, seq).await?;
            entries.push(self.proof(seq, Some(line), base.as_ref())?);
        }

        let checkpoint = base.map(|base| self.checkpoint_proof(&base, known));
        Ok(GetRegisterResponse {
            entries,
            checkpoint: checkpoint.transpose()?,
            rules,
            genesis_rules: self.cluster.genesis_rules(),
        })
    }

    /// Returns the condition under which a caller without `write` may make this request, if it
    /// changes the register. Of two such callers with different keys, only one must succeed.
    pub(super) fn first_use_precondition(
        &self,
        call: &Call,
        request: &Request,
    ) -> Option<(Precondition, Refusal)> {
        let Operation::AddRecord(add) = &request.operation else {
            return None;
        };
        if add.kind != tenant::KIND || call.principal.may(Right::Write) {
            return None;
        }

        // The rules refuse an invalid change, with a better message.
        let change = Change::read(&add.record).ok()?;
        let state = self.ledger.state.clone();
        let request = request.clone();
        let is_new_ledger = self.cluster.genesis_rules() >= RULES_V4;

        let (precondition, refusal) = Precondition::new(move || {
            let state = state.read();
            let register = state.register(&request.tenant)?;
            if is_first_use(&register, &change, is_new_ledger) || is_repeated(&state, &request)? {
                return Ok(());
            }
            Err(super::call::missing_right(
                "this change of the tenant's register",
                &[Right::Write],
            ))
        });
        Some((precondition.last_in_command(), refusal))
    }
}

/// Returns whether a change creates the register with the ledger's defaults, or adds its first key.
fn is_first_use(register: &Register, change: &Change, is_new_ledger: bool) -> bool {
    // Only the change that creates the register states its settings.
    let has_defaults = if register.changes() == 0 {
        // Clients of 0.6.0 fold every ID on a new ledger.
        let folds_by_default = change.fold_case == Some(is_new_ledger);
        change.strict == Some(is_new_ledger)
            && (change.fold_case == Some(false) || folds_by_default)
    } else {
        change.strict.is_none() && change.fold_case.is_none()
    };
    register.keys().is_empty() && change.retire.is_none() && has_defaults
}

methods! {
    impl TenantService in "candor.record.v1", forwarded by forwarded_tenant;
    get_register(GetRegisterRequest) -> GetRegisterResponse;
}
