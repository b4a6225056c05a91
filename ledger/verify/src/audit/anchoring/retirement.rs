//! Decides which signatures of a retired algorithm still count.
//!
//! Whoever breaks an algorithm can sign any date with it. The ledger's own time therefore proves
//! nothing here, and neither does the time of a witness whose algorithm is retired.

use std::borrow::Cow;
use std::collections::BTreeSet;

use super::report::Observations;
use crate::format::ids::TreeSize;
use crate::format::time::Micros;
use crate::trust::policy::Policy;
use crate::trust::signature::Algorithm;

impl Observations {
    /// Adds the time stamp of a checkpoint that the policy accepts, which covers `size` entries.
    ///
    /// An authority stamps any bytes. Without valid signatures in them, anybody could stamp an
    /// invented ledger today and forge its signatures later.
    pub fn add_signed_timestamp(&mut self, size: TreeSize, time: Micros) {
        self.signed_by.push((size, time));
    }

    /// Returns the retired algorithms whose signatures do not count for the first `needed` entries.
    pub(crate) fn lapsed(&self, policy: &Policy, needed: TreeSize) -> BTreeSet<Algorithm> {
        let retired = policy.retired_algorithms();
        let lapsed = retired.filter(|(_, from)| self.existed_before(policy, *from) < needed);
        lapsed.map(|(algorithm, _)| algorithm).collect()
    }

    /// Limits each cosignature of a retired algorithm to the entries for which it counts.
    pub(super) fn counted(&self, policy: &Policy) -> Cow<'_, Self> {
        if policy.retired_algorithms().next().is_none() {
            return Cow::Borrowed(self);
        }

        let limits: Vec<_> = policy
            .retired_algorithms()
            .map(|(_, from)| (from, self.existed_before(policy, from)))
            .collect();

        let mut counted = self.clone();
        for cosignature in &mut counted.cosignatures {
            let retired = policy.retirement_time(&cosignature.name);
            if let Some((_, size)) = limits.iter().find(|(from, _)| Some(*from) == retired) {
                cosignature.size = cosignature.size.min(*size);
                // Whoever breaks the algorithm can state any time.
                cosignature.time = None;
            }
        }

        counted
            .cosignatures
            .retain(|cosignature| cosignature.size > TreeSize(0));
        Cow::Owned(counted)
    }

    /// Returns the number of entries that were provably signed before a time.
    fn existed_before(&self, policy: &Policy, time: Micros) -> TreeSize {
        let mut timely = Self::default();
        let cosignatures = self.cosignatures.iter().filter(|cosignature| {
            policy.retirement_time(&cosignature.name).is_none()
                && cosignature.time.is_some_and(|cosigned| cosigned <= time)
        });
        timely.cosignatures.extend(cosignatures.cloned());

        let stamped = self.signed_by.iter().filter(|(_, at)| *at <= time);
        let sizes = stamped.map(|(size, _)| *size).chain(timely.covered(policy));
        sizes.max().unwrap_or_default()
    }
}
