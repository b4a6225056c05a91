//! Decides from blocks of checks whether a route's matches are good enough to serve.

/// The chance that a block passes although the true rate of wrong hits exceeds its bound.
const RISK: f64 = 0.05;

/// Each step halves the interval, so the bound is exact to about 12 decimal places.
const BISECTION_STEPS: usize = 40;

pub(super) struct QualityGate {
    /// `None` if the route has no budget.
    limits: Option<BlockLimits>,
    /// Whether the last block passed.
    pub(super) is_open: bool,
    checks: u32,
    failures: u32,
}

#[derive(Clone, Copy)]
struct BlockLimits {
    /// The number of checks in a block.
    checks: u32,
    /// The most failures with which a block passes.
    failures_max: u32,
}

/// A finished block of checks.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Block {
    pub(super) checks: u32,
    pub(super) failures: u32,
    pub(super) has_passed: bool,
}

impl QualityGate {
    pub(super) fn new(budget: f64, block_checks: u32) -> Self {
        let limits = if budget < 1.0 {
            // A number of failures passes if so few would be unlikely at the budget's rate. The
            // numbers that pass start at 0.
            let passing = binomial_cdf(block_checks, budget)
                .take_while(|chance| *chance <= RISK)
                .count();
            Some(BlockLimits {
                checks: block_checks,
                failures_max: u32::try_from(passing).unwrap_or(0).saturating_sub(1),
            })
        } else {
            None
        };

        Self {
            is_open: limits.is_none(),
            limits,
            checks: 0,
            failures: 0,
        }
    }

    /// Counts a check. A block ends when it is full, or as soon as it can no longer pass.
    pub(super) fn count(&mut self, has_failed: bool) -> Option<Block> {
        let limits = self.limits?;
        self.checks += 1;
        if has_failed {
            self.failures += 1;
        }

        let has_passed = self.failures <= limits.failures_max;
        if has_passed && self.checks < limits.checks {
            return None;
        }

        self.is_open = has_passed;
        Some(Block {
            checks: std::mem::take(&mut self.checks),
            failures: std::mem::take(&mut self.failures),
            has_passed,
        })
    }
}

impl Block {
    /// Returns the one-sided 95% Clopper-Pearson bound of the rate of wrong hits.
    pub(super) fn upper_bound(self) -> f64 {
        let failures = usize::try_from(self.failures).unwrap_or(usize::MAX);

        let mut low = 0.0;
        let mut high = 1.0;
        for _ in 0..BISECTION_STEPS {
            let rate = f64::midpoint(low, high);
            match binomial_cdf(self.checks, rate).nth(failures) {
                Some(chance) if chance <= RISK => high = rate,
                _ => low = rate,
            }
        }
        high
    }
}

/// Yields the chances of at most 0, 1, ... `checks - 1` failures, if each has the chance `rate`.
fn binomial_cdf(checks: u32, rate: f64) -> impl Iterator<Item = f64> {
    // In logarithms, because the first terms of a large block are too small for a float.
    let log_odds = rate.ln() - (-rate).ln_1p();
    let mut log_term = f64::from(checks) * (-rate).ln_1p();
    let mut sum = 0.0;
    (0..checks).map(move |failures| {
        sum += log_term.exp();
        log_term += log_odds + (f64::from(checks - failures) / f64::from(failures + 1)).ln();
        sum
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_passes_only_if_its_upper_bound_is_within_the_budget() {
        // From SciPy: `beta.ppf(0.95, failures + 1, checks - failures)`.
        for (checks, failures, bound) in [
            (99, 0, 0.029_807),
            (300, 3, 0.025_641),
            (300, 4, 0.030_251),
            (4, 4, 1.0),
        ] {
            let block = Block {
                checks,
                failures,
                has_passed: false,
            };
            assert!(
                (block.upper_bound() - bound).abs() < 1e-6,
                "{block:?}: {}",
                block.upper_bound()
            );
        }

        let mut gate = QualityGate::new(0.03, 300);
        assert!((0..299).all(|check| gate.count(check < 3).is_none() && !gate.is_open));
        assert!(gate.count(false).is_some_and(|block| block.has_passed) && gate.is_open);
        assert!((0..3).all(|_| gate.count(true).is_none() && gate.is_open));
        assert!(gate.count(true).is_some_and(|block| block.checks == 4) && !gate.is_open);
    }
}
