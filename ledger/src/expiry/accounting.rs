//! Follows a ledger's expiries, and requires one for every stub.
//!
//! A stub comes long before its declaration. Until then only two running hashes are kept for each
//! declaration that stubs name, so memory does not grow with the stubs.

use std::collections::BTreeMap;

use candor_verify::digest::{ChainHash, sha256_parts};
use candor_verify::entry::{Body, Entry};
use candor_verify::ids::{Seq, TreeSize};
use candor_verify::internal::stubs::{
    self, Declaration, ExpiryRecord, Positions, Removal, Stub, Totals,
};
use candor_verify::time::Micros;

use super::declared::{Declared, NO_LIST};
use super::expiring::Expiring;
use super::policy::RetentionPolicy;
use crate::codec::{Malformed, Reader, Writer};
use crate::rules::expiry::{Context, Forgotten, Obstacle, read_positions, write_positions};
use crate::rules::{EvolveError, RULES_V5, StateView, obstructed, settings};

const VERSION: u8 = 1;

/// What a reader of a ledger must remember about expiry. After an error it is of no further use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Accounting {
    rules: u32,
    dedup_window: u64,
    has_reduced_window: bool,
    has_seen_stubs: bool,
    tenants: BTreeMap<String, Tenant>,
    /// The stubs that await their removal, by their declaration.
    stubs: BTreeMap<Seq, Stubs>,
    /// The declarations that can still be removed.
    open: BTreeMap<Seq, Open>,
}

/// The result of taking an entry.
#[derive(Clone, Debug)]
pub struct Step {
    /// What the rules need to apply it.
    pub context: Context,
    /// The expiry and its positions, if the entry is a removal.
    pub removed: Option<(Expiry, Positions)>,
}

/// An expiry that has taken effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expiry {
    /// Its tenant.
    pub tenant: String,
    /// The position of its declaration.
    pub declared: Seq,
    /// The position of its removal.
    pub removed: Seq,
    /// The time of its removal.
    pub time: Micros,
    /// Its declaration.
    pub declaration: Declaration,
    /// The first of its entries, if the reader got them as stubs.
    pub first_stub: Option<Seq>,
    /// Whether the reader itself has checked its entries.
    pub is_checked: bool,
    /// Whether a checker has; see [`Accounting::vouch`].
    pub is_vouched: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Tenant {
    policy: RetentionPolicy,
    /// Those since its last declaration or removal.
    lists: BTreeMap<Seq, Positions>,
    totals: Totals,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Stubs {
    first: Seq,
    digest: [u8; 32],
    /// See [`extend_positions`].
    positions: [u8; 32],
    /// The tenant that the stubs of erasures name.
    tenant: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Open {
    declared: Declared,
    /// Its entries, once they have passed the check.
    entries: Option<Expiring>,
    is_vouched: bool,
}

impl Accounting {
    /// Returns whether [`Accounting::push`] can change anything for this entry.
    pub fn concerns(entry: &Entry) -> bool {
        match &entry.body {
            Body::Genesis(_) | Body::Params(_) | Body::Rules(_) => true,
            Body::RecordAdd(add) => add.kind == settings::KIND || stubs::is_kind(&add.kind),
            _ => false,
        }
    }

    /// Takes the stub at `seq`. `prev` is the head of the chain before it.
    pub fn push_stub(&mut self, seq: Seq, prev: ChainHash, stub: &Stub) -> Result<(), EvolveError> {
        self.has_seen_stubs = true;
        let stubs = self.stubs.entry(stub.expiry).or_insert(Stubs {
            first: seq,
            digest: [0; 32],
            positions: [0; 32],
            tenant: None,
        });
        stubs.digest = stub.extend_digest(&stubs.digest, seq, prev);
        stubs.positions = extend_positions(stubs.positions, seq);

        if let Some((tenant, _)) = &stub.erased
            && stubs.tenant.get_or_insert_with(|| tenant.clone()).as_str() != tenant.as_str()
        {
            let obstacle = Obstacle::Invalid("its stubs name two tenants");
            return Err(obstructed(seq, obstacle));
        }
        Ok(())
    }

    /// Takes the next entry, before the rules do. Entries that it does not
    /// [concern](Accounting::concerns) may be skipped, and so may those of other tenants.
    pub fn push(&mut self, entry: &Entry) -> Result<Step, EvolveError> {
        let mut step = Step {
            context: self.context(),
            removed: None,
        };
        match &entry.body {
            Body::Genesis(genesis) => {
                self.rules = genesis.rules;
                self.dedup_window = genesis.params.dedup_window;
            }
            Body::Rules(change) => self.rules = change.rules,
            Body::Params(change) => {
                self.has_reduced_window |= change.params.dedup_window < self.dedup_window;
                self.dedup_window = change.params.dedup_window;
            }
            _ if Self::concerns(entry) => self
                .push_record(entry, &mut step)
                .map_err(|obstacle| obstructed(entry.seq, obstacle))?,
            _ => {}
        }
        Ok(step)
    }

    /// Returns what the rules need to apply an entry that it does not concern.
    pub fn context(&self) -> Context {
        Context {
            awaits_removal: !self.stubs.is_empty(),
            waives_floor: self.has_reduced_window && self.has_seen_stubs,
            forgotten: None,
        }
    }

    /// Returns the declaration that is the last of `size` entries, if its entries are to be
    /// [supplied](Accounting::supply). Without them, the rules cannot apply its removal.
    pub fn wanted(&self, size: TreeSize) -> Option<&Declared> {
        let seq = size.last()?;
        let open = self.open.get(&seq)?;
        (open.entries.is_none() && !self.stubs.contains_key(&seq)).then_some(&open.declared)
    }

    /// Checks the [wanted](Accounting::wanted) declaration against its entries, and keeps them until
    /// its removal. `view` is the state at `size`. Returns `false` if they cannot be checked, because
    /// some have expired.
    pub fn supply<V: StateView>(
        &mut self,
        view: &V,
        size: TreeSize,
        entries: Expiring,
    ) -> Result<bool, EvolveError> {
        let Some(open) = size.last().and_then(|seq| self.open.get_mut(&seq)) else {
            return Ok(false);
        };
        let declared = &open.declared;
        let tenant = self.tenants.entry(declared.tenant.clone()).or_default();

        match declared.check(view, &tenant.policy, &entries) {
            Ok(()) => {
                open.entries = Some(entries);
                Ok(true)
            }
            Err(Obstacle::Gone) => Ok(false),
            // The state got a subject as the stubs of another expiry, which has overtaken this one.
            Err(Obstacle::Partial(first))
                if self.stubs.values().any(|stubs| stubs.first <= first) =>
            {
                Ok(false)
            }
            Err(obstacle) => Err(obstructed(declared.seq, obstacle)),
        }
    }

    /// Returns the declarations that can still be removed, each with whether its entries have passed
    /// the check. A checker cosigns no head while one has not.
    pub fn open(&self) -> impl Iterator<Item = (&Declared, bool)> {
        let open = self.open.values();
        open.map(|open| (&open.declared, open.entries.is_some()))
    }

    /// Notes that a checker has cosigned the head of this size, which the reader has reached.
    pub fn vouch(&mut self, size: TreeSize) {
        for (_, open) in self.open.range_mut(..Seq(size.0)) {
            open.is_vouched = true;
        }
    }

    /// Returns a stub that no removal accounts for so far, and the declaration that it names. At the
    /// end of a ledger, that is tampering.
    pub fn unaccounted(&self) -> Option<(Seq, Seq)> {
        let stubs = self.stubs.iter();
        stubs.map(|(expiry, stubs)| (stubs.first, *expiry)).min()
    }

    /// Returns a tenant's retention settings, unless it never had any.
    pub fn policy(&self, tenant: &str) -> Option<&RetentionPolicy> {
        self.tenants.get(tenant).map(|tenant| &tenant.policy)
    }

    /// Returns whether any tenant has turned expiry on.
    pub fn is_expiry_on(&self) -> bool {
        self.tenants.values().any(|tenant| tenant.policy.is_on())
    }

    /// Returns everything that has expired of a tenant.
    pub fn totals(&self, tenant: &str) -> Totals {
        let tenant = self.tenants.get(tenant);
        tenant.map(|tenant| tenant.totals).unwrap_or_default()
    }

    /// Returns a copy without the supplied entries, and so without the name of any subject.
    #[must_use]
    pub fn without_entries(&self) -> Self {
        let mut copy = self.clone();
        for open in copy.open.values_mut() {
            open.entries = None;
        }
        copy
    }

    fn push_record(&mut self, entry: &Entry, step: &mut Step) -> Result<(), Obstacle> {
        // The rules report a malformed record.
        let record = ExpiryRecord::of(entry);

        // Before those rules, anybody could write these. A list states nothing by itself.
        if self.rules < RULES_V5 && !matches!(record, None | Some(ExpiryRecord::List(_))) {
            return Ok(());
        }

        let tenant = self.tenants.entry(entry.tenant.clone()).or_default();
        tenant.policy.push(entry);
        match record {
            Some(ExpiryRecord::List(list)) => {
                tenant.lists.insert(entry.seq, list);
                Ok(())
            }
            Some(ExpiryRecord::Declaration(declaration)) => {
                let mut declared = Declared::new(entry.seq, entry.time, &entry.tenant, declaration);
                let lists = std::mem::take(&mut tenant.lists);
                while let Some(seq) = declared.next_list() {
                    declared.push_positions(lists.get(&seq).ok_or(NO_LIST)?)?;
                }

                declared.check_terms(&tenant.policy, entry.time)?;
                self.declare(declared)
            }
            Some(ExpiryRecord::Removal(removal)) => self.remove(entry, removal, step),
            _ => Ok(()),
        }
    }

    fn declare(&mut self, declared: Declared) -> Result<(), Obstacle> {
        if let Some(stubs) = self.stubs.get(&declared.seq) {
            let listed = declared.positions().iter();
            let tenant = stubs.tenant.as_ref();
            let is_match = stubs.digest == declared.declaration.digest
                && stubs.positions == listed.fold([0; 32], extend_positions)
                && tenant.is_none_or(|tenant| *tenant == declared.tenant);
            if !is_match {
                return Err(Obstacle::Invalid(
                    "the stubs that name it are not those of the entries that it declares",
                ));
            }
        }

        let open = Open {
            declared,
            entries: None,
            is_vouched: false,
        };
        self.open.insert(open.declared.seq, open);
        Ok(())
    }

    fn remove(&mut self, entry: &Entry, removal: Removal, step: &mut Step) -> Result<(), Obstacle> {
        let open = self.open.remove(&removal.declaration);
        let Some(open) = open.filter(|open| open.declared.tenant == entry.tenant) else {
            return Err(Obstacle::Invalid("it cites no open declaration"));
        };
        let declared = open.declared;
        let entries = open.entries.as_ref();

        let tenant = self.tenants.entry(entry.tenant.clone()).or_default();
        declared.check_removal(&tenant.policy, entries, removal, tenant.totals, entry.time)?;
        tenant.totals = removal.totals;
        tenant.lists.clear();

        // A declaration that shares an entry is void now, and its entries name expired subjects.
        let positions = declared.positions().clone();
        self.open
            .retain(|_, other| !overlap(other.declared.positions(), &positions));

        let first_stub = self.stubs.remove(&declared.seq).map(|stubs| stubs.first);
        step.context.forgotten = match first_stub {
            Some(_) => Some(Forgotten::default()),
            None => entries.map(Expiring::forgotten),
        };

        let expiry = Expiry {
            tenant: declared.tenant,
            declared: declared.seq,
            removed: entry.seq,
            time: entry.time,
            declaration: declared.declaration,
            first_stub,
            is_checked: entries.is_some(),
            is_vouched: open.is_vouched,
        };
        step.removed = Some((expiry, positions));
        Ok(())
    }

    /// Encodes it. That names the subjects of the open declarations whose entries were supplied.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        out.u8(VERSION).u32(self.rules).varint(self.dedup_window);
        out.flag(self.has_reduced_window).flag(self.has_seen_stubs);

        out.count(self.tenants.len());
        for (name, tenant) in &self.tenants {
            tenant.write(out.text(name));
        }

        out.count(self.stubs.len());
        for (expiry, stubs) in &self.stubs {
            out.varint(expiry.0).varint(stubs.first.0);
            out.raw(&stubs.digest).raw(&stubs.positions);
            out.option(stubs.tenant.as_deref(), Writer::text);
        }

        out.count(self.open.len());
        for open in self.open.values() {
            open.declared.write(&mut out);
            out.flag(open.is_vouched).flag(open.entries.is_some());
            if let Some(entries) = &open.entries {
                entries.write(&mut out);
            }
        }
        out.finish()
    }

    /// Decodes the result of [`Accounting::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut input = Reader::new("accounting of expiries", bytes);
        if input.u8()? != VERSION {
            return Err(input.refused("unknown version"));
        }

        let mut accounting = Self {
            rules: input.u32()?,
            dedup_window: input.varint()?,
            has_reduced_window: input.flag()?,
            has_seen_stubs: input.flag()?,
            ..Self::default()
        };
        for _ in 0..input.u32()? {
            let name = input.text()?;
            accounting.tenants.insert(name, Tenant::read(&mut input)?);
        }

        for _ in 0..input.u32()? {
            let expiry = Seq(input.varint()?);
            let stubs = Stubs {
                first: Seq(input.varint()?),
                digest: input.array()?,
                positions: input.array()?,
                tenant: input.option(Reader::text)?,
            };
            accounting.stubs.insert(expiry, stubs);
        }

        for _ in 0..input.u32()? {
            let open = Open {
                declared: Declared::read(&mut input)?,
                is_vouched: input.flag()?,
                entries: input.option(Expiring::read)?,
            };
            accounting.open.insert(open.declared.seq, open);
        }
        input.finish()?;
        Ok(accounting)
    }
}

impl Tenant {
    fn write(&self, out: &mut Writer) {
        self.policy.write(out);
        out.varint(self.totals.cases).varint(self.totals.violations);
        out.varint(self.totals.results).varint(self.totals.entries);

        out.count(self.lists.len());
        for (seq, list) in &self.lists {
            write_positions(out.varint(seq.0), list);
        }
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, Malformed> {
        let policy = RetentionPolicy::read(input)?;
        let totals = Totals {
            cases: input.varint()?,
            violations: input.varint()?,
            results: input.varint()?,
            entries: input.varint()?,
        };
        let lists = input.list(|input| Ok((Seq(input.varint()?), read_positions(input)?)))?;
        Ok(Self {
            policy,
            lists: lists.into_iter().collect(),
            totals,
        })
    }
}

/// Returns whether two sets share a position. It skips the runs of one that lie between two of the
/// other's, so the cost depends on how often they alternate.
fn overlap(left: &Positions, right: &Positions) -> bool {
    let mut runs = left.runs();
    let mut others = right.runs();
    while let Some(run) = runs.first() {
        let passed = others.partition_point(|other| other.end <= run.start);
        others = others.split_at(passed).1;
        if others.first().is_some_and(|other| other.start < run.end) {
            return true;
        }
        std::mem::swap(&mut runs, &mut others);
    }
    false
}

/// A running hash of positions, by which stubs are compared with lists that come after them.
fn extend_positions(hash: [u8; 32], seq: Seq) -> [u8; 32] {
    sha256_parts(&[&hash, &seq.0.to_be_bytes()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_overlap_exactly_if_they_share_one() {
        let positions = |bits: u64| {
            let mut positions = Positions::default();
            for bit in (0..7_u64).filter(|bit| (bits >> *bit) & 1 == 1) {
                positions.push(Seq(bit));
            }
            positions
        };
        for left in 0..128 {
            for right in 0..128 {
                let found = overlap(&positions(left), &positions(right));
                assert_eq!(found, left & right != 0, "{left:b} {right:b}");
            }
        }
    }
}
