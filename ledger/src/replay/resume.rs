//! Continuing an audit where an earlier one ended, without its entries.
//!
//! The state of the tenants' rules grows with the ledger, so it is not saved. A resumed audit checks
//! everything else: form, order, chain, tree, the log's own rules, keys, members and signatures, and
//! that an expiry accounts for each stub.

use candor_verify::digest::sha3_256;
use candor_verify::ids::TreeSize;
use candor_verify::policy::Policy;
use candor_verify::tree::{Frontier, NodeHash};

use super::{Replay, SealFields, State};
use crate::codec::{Reader, Writer};
use crate::expiry::Accounting;
use crate::rules::Record;

/// Version 1 lacks the retention settings, so an audit cannot resume from it.
const VERSION: u8 = 2;

impl<'p> Replay<'p> {
    /// Starts an audit that leaves the tenants' rules to its caller, and so needs constant memory.
    pub(crate) fn without_tenant_rules(policy: &'p Policy) -> Self {
        let mut replay = Self::new(policy);
        replay.state = State::LogOnly;
        replay
    }

    /// Returns what [`Replay::resume`] needs: a few hundred bytes, up to two policies, and the
    /// tenants' retention settings and open declarations of expiry. Returns `None` unless the entries so
    /// far are proved by a checkpoint of exactly their size.
    pub fn save(&self) -> Option<Vec<u8>> {
        if !self.is_settled() {
            return None;
        }
        let seal = self.seal.as_ref()?;

        let mut saved = Writer::default();
        saved.u8(VERSION).raw(&policy_id(self.policy)?);
        saved.bytes(&Record::Log(Box::new(self.log()?)).to_bytes());
        saved.raw(&seal.keyset).u64(self.thinned_after_ms);
        for node in self.tree.nodes() {
            saved.raw(&node.0);
        }

        for policy in self.trust.followed_policies() {
            saved.text(&policy.map(Policy::to_text).unwrap_or_default());
        }
        saved.bytes(&self.expiries.accounting.without_entries().encode());
        Some(saved.finish())
    }

    /// Continues the audit that [`Replay::save`] ended; `note` is the checkpoint of that size. Returns
    /// `None` if that audit had another policy, or the state does not match the checkpoint.
    ///
    /// **The tenants' rules are not checked from here on, and the keys and members in `saved` are
    /// trusted.** It is for checking that a copy is authentic, and does not replace a full audit.
    pub fn resume(policy: &'p Policy, saved: &[u8], note: &[u8]) -> Option<Self> {
        let mut saved = Reader::new("saved audit", saved);
        if saved.u8().ok()? != VERSION || saved.array().ok()? != policy_id(policy)? {
            return None;
        }
        let Record::Log(log) = Record::from_bytes(saved.bytes().ok()?).ok()? else {
            return None;
        };

        let mut replay = Self::new(policy);
        replay.seal = Some(SealFields {
            seq: log.last_seal?,
            keyset: saved.array().ok()?,
            time: log.time,
        });
        replay.thinned_after_ms = saved.u64().ok()?;
        replay.tree = read_tree(&mut saved, log.size)?;

        let followed = [read_policy(&mut saved).ok()?, read_policy(&mut saved).ok()?];
        replay.expiries.accounting = Accounting::decode(saved.bytes().ok()?).ok()?;
        saved.finish().ok()?;
        replay.trust.restore(followed);

        replay
            .known_roots
            .retain(|known| known.tree.size > log.size);
        replay.retain_known_roots(&log.origin);
        replay.head = log.head;
        replay.state = State::LogOnly;
        replay.log = Some(*log);

        replay.remark("the audit was resumed: the tenants' rules were not checked".to_owned());
        replay.push_checkpoint("the saved checkpoint", note);
        replay.is_settled().then_some(replay)
    }

    /// Whether nothing about the entries so far depends on later ones.
    fn is_settled(&self) -> bool {
        self.sealed() == self.size()
            && self.findings.is_empty()
            && self.pending_majority.is_none()
            && self.trust.is_settled()
            && self.unaccounted_stub().is_none()
    }
}

/// Returns the digest of a policy, if its text says all of it.
fn policy_id(policy: &Policy) -> Option<[u8; 32]> {
    let text = policy.to_text();
    (Policy::parse(&text).ok()? == *policy).then(|| sha3_256(text.as_bytes()))
}

fn read_tree(saved: &mut Reader<'_>, size: TreeSize) -> Option<Frontier> {
    let nodes = (0..size.0.count_ones()).map(|_| saved.array().ok().map(NodeHash));
    Frontier::from_nodes(size, nodes.collect::<Option<_>>()?).ok()
}

/// Reads a saved policy. An empty text means that it does not differ from the original.
fn read_policy(saved: &mut Reader<'_>) -> Result<Option<Policy>, ()> {
    match saved.text().map_err(drop)?.as_str() {
        "" => Ok(None),
        text => Policy::parse(text).map(Some).map_err(drop),
    }
}
