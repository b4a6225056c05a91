//! An output as it is sent: encrypted, and with the other names that it may have in the ledger.

use std::collections::BTreeSet;

use candor_ledger::entry::{Params, Subject};
use candor_ledger::fingerprint::{FieldError, Fingerprint, Pattern};
use candor_ledger::ids::Seq;
use candor_proto::audit_v1::ResultState;
use candor_proto::cache_v1 as wire;

use crate::error::Error;
use crate::request::item::{OutputForm, SetItem};
use crate::request::privacy::TenantKey;
use crate::transport::inner::Inner;
use crate::transport::pending::PendingSet;
use crate::transport::register::TenantState;
use crate::verify::tagged;

/// No further earlier key is used beyond this many aliases, to stay within a node's limit.
const ALIASES_MAX: usize = 900;

/// One output to store.
pub(super) struct PreparedSet {
    plain: SetItem,
    form: OutputForm,
    /// Whether it was prepared for nodes that take conditions.
    pub(super) has_result_service: bool,
    pub(super) item: SetItem,
    /// The fingerprints that must not be REVOKED.
    guards: Vec<Fingerprint>,
    /// The same output in the other form, first, and then in both forms under each earlier key.
    /// Before version 6 of the rules there is only one form.
    aliases: Vec<(Fingerprint, [u8; 32])>,
}

impl PreparedSet {
    /// Prepares an item in the form that the client's settings and the ledger's rules call for.
    ///
    /// # Errors
    /// Also fails if the output is too large. A node would drop the connection, leaving the outcome
    /// unknown.
    pub(super) fn new(
        inner: &Inner,
        state: &TenantState,
        plain: SetItem,
    ) -> Result<Self, FieldError> {
        let form = if inner.has_output_keys && state.has_result_service() {
            OutputForm::OwnKey
        } else {
            OutputForm::Shared
        };
        let set = Self::in_form(inner, plain, form, state.has_result_service())?;

        let len = set.item.output.len();
        let len_max = Params::DEFAULT.value_len_max;
        if u64::try_from(len).is_ok_and(|len| len <= len_max) {
            return Ok(set);
        }
        let problem = format!("has `{len}` bytes, more than the limit of {len_max}");
        Err(FieldError::new("output", problem))
    }

    /// Prepares the item again if the rules are newer than was known.
    pub(super) fn update(self, inner: &Inner, state: &TenantState) -> Result<Self, FieldError> {
        if self.has_result_service == state.has_result_service() {
            return Ok(self);
        }
        Self::new(inner, state, self.plain)
    }

    fn in_form(
        inner: &Inner,
        plain: SetItem,
        form: OutputForm,
        has_result_service: bool,
    ) -> Result<Self, FieldError> {
        let encoded = plain.clone().with_encoded_names();
        let item = match &inner.tenant_key {
            Some(key) => encoded.concealed(key, form, &|bytes| inner.env.fill(bytes))?,
            None => encoded,
        };

        let mut guards = Vec::new();
        for fields in &plain.guards {
            guards.push(inner.conceal(fields.clone())?.fingerprint());
        }

        let mut set = Self {
            plain,
            form,
            has_result_service,
            item,
            guards,
            aliases: Vec::new(),
        };
        if let Some(key) = &inner.tenant_key
            && set.item.fields.pattern() != Pattern::ResultOnly
        {
            set.add_aliases(inner, key)?;
        }
        Ok(set)
    }

    fn add_aliases(&mut self, inner: &Inner, key: &TenantKey) -> Result<(), FieldError> {
        let name = |key, form| {
            let item = self
                .plain
                .concealed(key, form, &|bytes| inner.env.fill(bytes))?;
            Ok::<_, FieldError>((item.fields.fingerprint(), item.output_hash))
        };

        if self.has_result_service {
            self.aliases.push(name(key, self.form.other())?);
        }
        for earlier in key.earlier().iter().rev() {
            if self.guards.len() + self.aliases.len() > ALIASES_MAX {
                break;
            }

            self.aliases.push(name(earlier, OutputForm::Shared)?);
            if self.has_result_service {
                self.aliases.push(name(earlier, OutputForm::OwnKey)?);
            }
            for fields in &self.plain.guards {
                let guard = earlier.conceal(fields.clone())?;
                self.guards.push(guard.fingerprint());
            }
        }
        Ok(())
    }

    /// Returns whether it has conditions, and the nodes take them.
    pub(super) fn is_conditional(&self) -> bool {
        let has_conditions =
            self.item.is_refresh || !self.guards.is_empty() || !self.aliases.is_empty();
        has_conditions && self.has_result_service
    }

    pub(super) fn alias_count(&self) -> usize {
        self.guards.len() + self.aliases.len()
    }

    /// Returns the guards and the aliases. The node reports the first that matches, so those that can
    /// only bar come first.
    pub(super) fn names(&self) -> impl Iterator<Item = (Fingerprint, Option<[u8; 32]>)> {
        let guards = self.guards.iter().map(|guard| (*guard, None));
        let aliases = self.aliases.iter().rev();
        guards.chain(aliases.map(|(fingerprint, output)| (*fingerprint, Some(*output))))
    }

    /// Returns the fingerprints at these positions of [`Self::names`] that are under earlier keys.
    pub(super) fn earlier_among(&self, positions: &[u32]) -> BTreeSet<Fingerprint> {
        if positions.is_empty() {
            return BTreeSet::new();
        }

        let own = self.item.fields.fingerprint();
        let names = (0..).zip(self.names()).skip(self.plain.guards.len());
        names
            .filter(|(position, (other, _))| positions.contains(position) && *other != own)
            .map(|(_, (other, _))| other)
            .collect()
    }

    pub(super) fn to_pending(&self) -> PendingSet {
        let to_wire = |(fingerprint, output): (Fingerprint, Option<[u8; 32]>)| wire::Alias {
            fingerprint: fingerprint.to_string(),
            output_hash: output.as_ref().map(tagged).unwrap_or_default(),
        };

        let is_conditional = self.is_conditional();
        let aliases = is_conditional.then(|| self.names().map(to_wire).collect());
        PendingSet {
            item: self.item.clone(),
            subject: Subject::Fingerprint(self.item.fields.fingerprint()),
            is_conditional,
            aliases: aliases.unwrap_or_default(),
        }
    }

    /// Adapts the item to an alias that the ledger knows, so that it can be sent again.
    ///
    /// # Errors
    /// [`Error::Refused`] if the alias bars it.
    pub(super) fn follow(&mut self, inner: &Inner, found: &wire::AliasMatch) -> Result<(), Error> {
        let reason = match found.state() {
            ResultState::Active => return Ok(self.take_active_form(inner, found.index)?),
            ResultState::Erased => "output_erased",
            ResultState::Superseded => "superseded",
            _ => "output_revoked",
        };
        Err(barred(Seq(found.seq), reason))
    }

    fn take_active_form(&mut self, inner: &Inner, index: u32) -> Result<(), FieldError> {
        let last = self.alias_count().saturating_sub(1);
        if usize::try_from(index) == Ok(last) {
            *self = Self::in_form(inner, self.plain.clone(), self.form.other(), true)?;
        } else {
            // A caller's own pseudonyms give one fingerprint under every key. An earlier key
            // cannot renew, so this is a conflict, and any bar was found before.
            self.aliases.clear();
        }
        Ok(())
    }
}

/// Returns the error for an output that the result in entry `seq` bars.
pub(super) fn barred(seq: Seq, reason: &str) -> Error {
    Error::Refused {
        seq,
        reason: reason.to_owned(),
        successor: None,
    }
}
