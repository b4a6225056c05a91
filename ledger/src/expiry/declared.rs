//! A declaration with the positions that it lists, and the checks of it and of its removal.

use candor_verify::canonical::Object;
use candor_verify::entry::Entry;
use candor_verify::ids::Seq;
use candor_verify::internal::ObjectExt as _;
use candor_verify::internal::stubs::{
    DECLARATION_KIND, Declaration, ExpiryRecord, Positions, Removal, Totals,
};
use candor_verify::time::Micros;

use super::expiring::Expiring;
use super::policy::{Binding, RetentionPolicy};
use crate::codec::{Malformed, Reader, Writer};
use crate::rules::StateView;
use crate::rules::expiry::{Obstacle, read_positions, write_positions};

pub(super) const NO_LIST: Obstacle = Obstacle::Invalid("it cites an entry that is not a list");

/// A declaration in its place. Pass it the entry at each [`Declared::next_list`] before any other
/// use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Declared {
    /// Its position.
    pub seq: Seq,
    /// Its time.
    pub time: Micros,
    /// Its tenant.
    pub tenant: String,
    /// Its record.
    pub declaration: Declaration,
    positions: Positions,
    lists_read: usize,
}

impl Declared {
    /// Describes a declaration that is recorded at this position and time, or is about to be.
    pub fn new(seq: Seq, time: Micros, tenant: &str, declaration: Declaration) -> Self {
        Self {
            seq,
            time,
            tenant: tenant.to_owned(),
            declaration,
            positions: Positions::default(),
            lists_read: 0,
        }
    }

    /// Returns the declaration of an entry, if it is one.
    pub fn of(entry: &Entry) -> Option<Self> {
        let ExpiryRecord::Declaration(declaration) = ExpiryRecord::of(entry)? else {
            return None;
        };
        Some(Self::new(entry.seq, entry.time, &entry.tenant, declaration))
    }

    /// Returns the position of the first list that is still to be read.
    pub fn next_list(&self) -> Option<Seq> {
        self.declaration.lists.iter().nth(self.lists_read)
    }

    /// Reads the entry at [`Declared::next_list`].
    pub fn push_list(&mut self, entry: &Entry) -> Result<(), Obstacle> {
        match ExpiryRecord::of(entry) {
            Some(ExpiryRecord::List(list))
                if entry.tenant == self.tenant && Some(entry.seq) == self.next_list() =>
            {
                self.push_positions(&list)
            }
            _ => Err(NO_LIST),
        }
    }

    /// Returns the positions of the entries that it declares.
    pub fn positions(&self) -> &Positions {
        &self.positions
    }

    /// Returns its removal, given the totals of the tenant's previous one.
    pub fn removal(&self, before: Totals) -> Removal {
        Removal {
            declaration: self.seq,
            floor_ms: self.declaration.floor_ms,
            totals: before.plus(self.declaration.totals()),
        }
    }

    /// Checks the declaration. `view` and `policy` are those directly before or after its entry.
    /// Only the model, month and verdict of its counts are left to the caller.
    pub fn check<V: StateView>(
        &self,
        view: &V,
        policy: &RetentionPolicy,
        entries: &Expiring,
    ) -> Result<(), Obstacle> {
        let binding = self.check_terms(policy, self.time)?;
        self.check_subjects(&binding, entries)?;
        entries.forgotten().check(view, &self.tenant)?;

        for facts in entries.subjects()?.values() {
            for digest in facts.values_to_erase(self.time) {
                if !view.is_erased(&self.tenant, &digest)? {
                    return Err(Obstacle::Unerased(facts.first));
                }
            }
        }
        Ok(())
    }

    /// Checks a removal at a time, given the totals of the tenant's previous one. Without `entries`,
    /// it checks what their stubs leave to check. The rules compare the subjects with the state.
    pub fn check_removal(
        &self,
        policy: &RetentionPolicy,
        entries: Option<&Expiring>,
        removal: Removal,
        before: Totals,
        time: Micros,
    ) -> Result<(), Obstacle> {
        if removal != self.removal(before) {
            return Err(Obstacle::Invalid(
                "its floor or its totals do not follow from the earlier records",
            ));
        }

        let binding = self.check_terms(policy, time)?;
        if let Some(entries) = entries {
            self.check_subjects(&binding, entries)?;
        }

        let grace_end = binding.grace_end(self.time);
        if time < grace_end {
            return Err(Obstacle::Grace(grace_end));
        }
        Ok(())
    }

    /// Checks what needs none of the entries.
    pub(super) fn check_terms(
        &self,
        policy: &RetentionPolicy,
        time: Micros,
    ) -> Result<Binding, Obstacle> {
        let declaration = &self.declaration;
        if self.next_list().is_some() {
            return Err(NO_LIST);
        }

        let binding = policy.binding(time)?;
        if declaration.revision != binding.revision {
            return Err(Obstacle::OtherRevision(binding.revision));
        }
        match &declaration.rule {
            Some(name) if !binding.has_rule(name) => Err(Obstacle::Invalid(
                "the revision that it cites has no such rule",
            )),
            _ => Ok(binding),
        }
    }

    pub(super) fn push_positions(&mut self, list: &Positions) -> Result<(), Obstacle> {
        let lists = &self.declaration.lists;
        let mut runs = list.runs().iter().cloned();
        let is_in_order = list.last() < lists.first()
            && lists.last() < Some(self.seq)
            && runs.all(|run| self.positions.push_run(run));
        if !is_in_order {
            return Err(Obstacle::Invalid("its lists are out of order"));
        }

        self.lists_read += 1;
        if self.next_list().is_none() && self.positions.count() != self.declaration.entries {
            return Err(Obstacle::Invalid(
                "its lists have another number of entries",
            ));
        }
        Ok(())
    }

    fn check_subjects(&self, binding: &Binding, entries: &Expiring) -> Result<(), Obstacle> {
        entries.check_matches(&self.tenant, &self.declaration, &self.positions)?;
        let rule = self.declaration.rule.as_deref();
        let mut subjects = entries.subjects()?.values();
        subjects.try_for_each(|facts| binding.allows(facts, rule))
    }

    /// Writes a declaration whose lists are all read.
    pub(super) fn write(&self, out: &mut Writer) {
        out.varint(self.seq.0).u64(self.time.0).text(&self.tenant);
        out.text(&self.declaration.to_object().to_text());
        write_positions(out, &self.positions);
    }

    pub(super) fn read(input: &mut Reader<'_>) -> Result<Self, Malformed> {
        let seq = Seq(input.varint()?);
        let time = input.micros()?;
        let tenant = input.text()?;
        let declaration =
            input.parsed(
                "invalid declaration",
                |text| match ExpiryRecord::from_object(
                    DECLARATION_KIND,
                    &Object::from_canonical(text)?,
                )? {
                    ExpiryRecord::Declaration(declaration) => Some(declaration),
                    _ => None,
                },
            )?;

        Ok(Self {
            seq,
            time,
            tenant,
            lists_read: declaration.lists.iter().count(),
            declaration,
            positions: read_positions(input)?,
        })
    }
}
