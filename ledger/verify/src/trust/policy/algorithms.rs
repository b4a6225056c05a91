//! Signature algorithms that a policy retires from a date.

use std::collections::BTreeSet;

use super::{Cosigner, Policy, Role};
use crate::format::ids::NodeId;
use crate::format::time::Micros;
use crate::trust::signature::Algorithm;

/// The algorithms that a `retire` line can name.
pub(super) const ALGORITHMS: [Algorithm; 4] = [
    Algorithm::Ed25519,
    Algorithm::MlDsa44,
    Algorithm::MlDsa65,
    Algorithm::SlhDsaSha2128f,
];

/// Returns the day of a time in UTC, as a `retire` line writes it.
pub(super) fn date(time: Micros) -> String {
    time.to_string().chars().take("YYYY-MM-DD".len()).collect()
}

impl Policy {
    /// Returns the retired algorithms, each with the start of its date in UTC.
    ///
    /// In an audit, their signatures count only for entries that outside evidence proves to have
    /// existed before that time. [`Policy::check`] sees no such evidence, and ignores these lines.
    pub fn retired_algorithms(&self) -> impl Iterator<Item = (Algorithm, Micros)> {
        let retired = self.v2.retired_algorithms.iter();
        retired.map(|(algorithm, from)| (*algorithm, *from))
    }

    /// Returns this policy without its `retire` lines, for a check that has no outside evidence and
    /// is not an audit.
    #[must_use]
    pub fn without_retired_algorithms(&self) -> Self {
        let mut policy = self.clone();
        policy.v2.retired_algorithms.clear();
        policy
    }

    /// Returns the time from which the algorithm of this witness is retired, if it is.
    pub(crate) fn retirement_time(&self, witness: &str) -> Option<Micros> {
        let cosigner = self
            .cosigners
            .iter()
            .find(|cosigner| cosigner.name == witness)?;
        let algorithm = cosigner.key.kind().algorithm();
        self.v2.retired_algorithms.get(&algorithm).copied()
    }

    pub(crate) fn distrusts(&self, algorithm: Algorithm) -> bool {
        self.distrusted.contains(&algorithm)
    }

    /// Whether the quorum of an accepted note is still met without the signatures of some
    /// algorithms.
    pub(crate) fn has_quorum_without(
        &self,
        lapsed: &BTreeSet<Algorithm>,
        (nodes, witnesses): (&[NodeId], &[String]),
    ) -> bool {
        // The nodes that signed may be later or earlier members than those of this policy.
        if self.members().is_some() {
            return !lapsed.contains(&Algorithm::Ed25519);
        }

        let counts = |cosigner: &&Cosigner| {
            let has_signed = match &cosigner.role {
                Role::Node { node, .. } => nodes.contains(node),
                Role::Witness { .. } => witnesses.contains(&cosigner.name),
            };
            has_signed && !lapsed.contains(&cosigner.key.kind().algorithm())
        };
        let signers = self
            .cosigners
            .iter()
            .filter(counts)
            .map(|cosigner| cosigner.name.clone())
            .collect();

        self.quorum
            .as_ref()
            .is_none_or(|name| self.is_met(name, &signers))
    }
}
