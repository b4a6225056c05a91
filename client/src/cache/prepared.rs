//! An output as it is sent: encrypted, and with the other names that it may have in the ledger.

use std::collections::BTreeSet;

use candor_ledger::entry::{Params, Subject};
use candor_ledger::fingerprint::{FieldError, Fingerprint, Pattern};
use candor_ledger::ids::Seq;
use candor_ledger::internal::FieldErrorExt as _;
use candor_proto::audit_v1::ResultState;
use candor_proto::cache_v1 as wire;

use super::words::{answer_ids, as_trace, is_of_call};
use crate::error::Error;
use crate::request::item::{OutputForm, SetItem};
use crate::request::privacy::TenantKey;
use crate::transport::inner::Inner;
use crate::transport::pending::PendingSet;
use crate::transport::register::TenantState;
use crate::verify::tagged;

/// No further earlier key is used beyond this many aliases, to stay within a node's limit.
const ALIASES_MAX: usize = 900;

/// The salts that one call asks about.
const SALTS_AT_ONCE: u32 = 16;

/// One output to store.
pub(super) struct PreparedSet {
    plain: SetItem,
    form: OutputForm,
    /// Whether it was prepared for nodes that take conditions.
    pub(super) has_result_service: bool,
    pub(super) item: SetItem,
    /// The node reports the first that matches, so those that can only bar come first.
    pub(super) aliases: Vec<Alias>,
    /// The IDs of its answer under the key that writes, and then under each earlier one.
    pub(super) answers: Vec<Fingerprint>,
}

/// A result whose state in the ledger decides whether and how the output is stored.
#[derive(Clone, Copy)]
pub(super) struct Alias {
    pub(super) fingerprint: Fingerprint,
    /// Without one, the fingerprint must not be REVOKED, whatever its output.
    pub(super) output: Option<[u8; 32]>,
    pub(super) kind: AliasKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AliasKind {
    /// An answer's ID, or another prompt's result. Only its revocation bars the output.
    Guard,
    /// A form of the same request. Its revocation bars every output, unless a record says which
    /// words are meant.
    Form,
    /// Such a form under an earlier tenant key.
    EarlierForm,
    /// An earlier output with the same words. Only its revocation bars the output.
    SameWords,
    /// The same output in a form, under the earlier key at this position or under the current one.
    Output(Option<usize>, OutputForm),
}

impl Alias {
    pub(super) fn is_form(&self) -> bool {
        matches!(self.kind, AliasKind::Form | AliasKind::EarlierForm)
    }

    pub(super) fn is_output(&self) -> bool {
        matches!(self.kind, AliasKind::Output(..))
    }
}

impl PreparedSet {
    /// Prepares an item in the form that the ledger's rules call for.
    ///
    /// # Errors
    /// Also fails if the output is too large. A node would drop the connection, leaving the outcome
    /// unknown.
    pub(super) fn new(
        inner: &Inner,
        state: &TenantState,
        plain: SetItem,
    ) -> Result<Self, FieldError> {
        let form = if state.has_result_service() {
            OutputForm::OwnKey(0)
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
        let mut plain = plain;
        let mut guards = Vec::new();
        if has_result_service {
            guards = answer_ids(inner.tenant_key.as_deref(), &plain)?;
            let trace = &mut plain.options.told.trace_id;
            let of_call = trace.take().filter(|trace| is_of_call(trace));
            *trace = of_call.or(guards.first().copied().map(as_trace));
        }
        let answers = guards.clone();
        guards.extend(&plain.guarding_results);

        let alias = |kind, fingerprint, output| Alias {
            fingerprint,
            output,
            kind,
        };
        let mut aliases = Vec::new();
        for guard in guards {
            aliases.push(alias(AliasKind::Guard, guard, None));
        }
        for fields in &plain.guards {
            let fingerprint = inner.conceal(fields.clone())?.fingerprint();
            aliases.push(alias(AliasKind::Form, fingerprint, None));
        }
        for (result, output) in &plain.same_words {
            aliases.push(alias(AliasKind::SameWords, *result, Some(*output)));
        }

        let mut set = Self {
            answers,
            item: conceal(inner, &plain, form)?,
            plain,
            form,
            has_result_service,
            aliases,
        };
        if let Some(key) = &inner.tenant_key
            && set.item.fields.pattern() != Pattern::ResultOnly
        {
            set.add_other_names(inner, key)?;
        }
        Ok(set)
    }

    /// Adds the same output in both forms under each earlier key, and then in the other form. Before
    /// version 6 of the rules there is only one form.
    fn add_other_names(&mut self, inner: &Inner, key: &TenantKey) -> Result<(), FieldError> {
        let mut outputs = Vec::new();
        if self.has_result_service {
            let other = match self.form {
                OutputForm::Shared => OutputForm::OwnKey(0),
                OutputForm::OwnKey(_) => OutputForm::Shared,
            };
            outputs.push(self.name(inner, None, other)?);
        }

        for (position, earlier) in key.earlier().iter().enumerate().rev() {
            if self.aliases.len() + outputs.len() > ALIASES_MAX {
                break;
            }

            outputs.push(self.name(inner, Some(position), OutputForm::Shared)?);
            if self.has_result_service {
                outputs.push(self.name(inner, Some(position), OutputForm::OwnKey(0))?);
            }
            for fields in &self.plain.guards {
                self.aliases.push(Alias {
                    fingerprint: earlier.conceal(fields.clone())?.fingerprint(),
                    output: None,
                    kind: AliasKind::EarlierForm,
                });
            }
        }
        self.aliases.extend(outputs.into_iter().rev());
        Ok(())
    }

    fn name(
        &self,
        inner: &Inner,
        earlier: Option<usize>,
        form: OutputForm,
    ) -> Result<Alias, FieldError> {
        let current = inner.tenant_key.as_deref();
        let current = current.expect("invariant: only an encrypted output has other names");
        let key = earlier.and_then(|position| current.earlier().get(position));
        let fill = |bytes: &mut [u8]| inner.env.fill(bytes);
        let item = self
            .plain
            .concealed(key.map_or(current, AsRef::as_ref), form, &fill)?;
        Ok(Alias {
            fingerprint: item.fields.fingerprint(),
            output: Some(item.output_hash),
            kind: AliasKind::Output(earlier, form),
        })
    }

    /// Returns the names under the salts from `first` on. Only the last one that is used matters, so
    /// they are in reverse.
    fn salted_names(
        &self,
        inner: &Inner,
        earlier: Option<usize>,
        first: u32,
    ) -> Result<Vec<Alias>, FieldError> {
        let numbers = (first..first.saturating_add(SALTS_AT_ONCE)).rev();
        numbers
            .map(|number| self.name(inner, earlier, OutputForm::OwnKey(number)))
            .collect()
    }

    /// Returns whether it has conditions, and the nodes take them.
    pub(super) fn is_conditional(&self) -> bool {
        (self.item.is_refresh || !self.aliases.is_empty()) && self.has_result_service
    }

    /// Returns the fingerprints of the aliases at these positions that are under earlier keys.
    pub(super) fn earlier_among(&self, positions: &[u32]) -> BTreeSet<Fingerprint> {
        let own = self.item.fields.fingerprint();
        let aliases = positions
            .iter()
            .filter_map(|position| self.alias(*position));
        let is_earlier = |alias: &Alias| match alias.kind {
            AliasKind::Guard | AliasKind::Form => false,
            _ => alias.fingerprint != own,
        };
        aliases
            .filter(is_earlier)
            .map(|alias| alias.fingerprint)
            .collect()
    }

    pub(super) fn alias(&self, position: u32) -> Option<Alias> {
        self.aliases.get(usize::try_from(position).ok()?).copied()
    }

    /// Stops asking about a form whose revocation does not concern the output.
    pub(super) fn pass_form(&mut self, form: Fingerprint) {
        self.aliases
            .retain(|alias| !alias.is_form() || alias.fingerprint != form);
    }

    pub(super) fn to_pending(&self) -> PendingSet {
        let to_wire = |alias: &Alias| wire::Alias {
            fingerprint: alias.fingerprint.to_string(),
            output_hash: alias.output.as_ref().map(tagged).unwrap_or_default(),
        };

        let is_conditional = self.is_conditional();
        let aliases = is_conditional.then(|| self.aliases.iter().map(to_wire).collect());
        PendingSet {
            item: self.item.clone(),
            subject: Subject::Fingerprint(self.item.fields.fingerprint()),
            is_conditional,
            aliases: aliases.unwrap_or_default(),
        }
    }

    /// Makes the next call find the erasure for which the rules have refused the output. Returns
    /// false if no other salt can help.
    pub(super) fn ask_for_erasure(&mut self, inner: &Inner) -> Result<bool, FieldError> {
        let own = AliasKind::Output(None, self.form);
        let has_asked = self.aliases.iter().any(|alias| alias.kind == own);
        if self.form != OutputForm::OwnKey(0) || inner.tenant_key.is_none() || has_asked {
            return Ok(false);
        }

        let names = self.salted_names(inner, None, 0)?;
        self.aliases.extend(names);
        Ok(true)
    }

    /// Adapts the item to an alias that the ledger knows, so that it can be sent again. That alias is
    /// then gone. `is_erasure_harmless` says that an erasure was not aimed at the output.
    ///
    /// # Errors
    /// [`Error::Refused`] if the alias bars it.
    pub(super) fn follow(
        &mut self,
        inner: &Inner,
        found: &wire::AliasMatch,
        is_erasure_harmless: bool,
    ) -> Result<(), Error> {
        let bar = |reason| Err(barred(Seq(found.seq), reason));
        let Some(alias) = self.alias(found.index) else {
            return bar("output_revoked");
        };

        match (found.state(), alias.kind) {
            (ResultState::Active, AliasKind::Output(earlier, form)) => {
                // A caller's own pseudonyms give one fingerprint under every key. An earlier key
                // cannot renew, so that is a conflict. Any bar was found before.
                if earlier.is_none() {
                    self.take_form(inner, form)?;
                }
                self.aliases
                    .retain(|other| !matches!(other.kind, AliasKind::Output(..)));
            }
            (ResultState::Erased, AliasKind::Output(earlier, form)) if is_erasure_harmless => {
                self.skip_erased(inner, earlier, form)?;
            }
            (ResultState::Erased, AliasKind::Output(..)) => return bar("output_erased"),
            (ResultState::Superseded, AliasKind::Output(..)) => return bar("superseded"),
            (ResultState::Active | ResultState::Erased | ResultState::Superseded, _) => {
                self.aliases
                    .retain(|other| other.kind != alias.kind || other.output != alias.output);
            }
            _ => return bar("output_revoked"),
        }
        Ok(())
    }

    /// Goes on to the salts after one that was erased with a case or by retention.
    fn skip_erased(
        &mut self,
        inner: &Inner,
        earlier: Option<usize>,
        form: OutputForm,
    ) -> Result<(), FieldError> {
        let OutputForm::OwnKey(number) = form else {
            self.aliases
                .retain(|alias| alias.kind != AliasKind::Output(earlier, form));
            return Ok(());
        };

        let next = number.saturating_add(1);
        if earlier.is_none() && self.form != OutputForm::Shared {
            self.take_form(inner, OutputForm::OwnKey(next))?;
        }
        let is_outdated = |alias: &Alias| matches!(alias.kind, AliasKind::Output(key, OutputForm::OwnKey(_)) if key == earlier);
        let position = self
            .aliases
            .iter()
            .position(is_outdated)
            .unwrap_or_default();
        let names = self.salted_names(inner, earlier, next)?;
        self.aliases.retain(|alias| !is_outdated(alias));
        self.aliases.splice(position..position, names);
        Ok(())
    }

    fn take_form(&mut self, inner: &Inner, form: OutputForm) -> Result<(), FieldError> {
        self.item = conceal(inner, &self.plain, form)?;
        self.form = form;
        Ok(())
    }
}

fn conceal(inner: &Inner, plain: &SetItem, form: OutputForm) -> Result<SetItem, FieldError> {
    let encoded = plain.clone().with_encoded_names();
    match &inner.tenant_key {
        Some(key) => encoded.concealed(key, form, &|bytes| inner.env.fill(bytes)),
        None => Ok(encoded),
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
