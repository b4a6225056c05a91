//! What the cost of a call depends on.

use candor_ledger::time::Micros;
use candor_records::record::usage::TokenUsage;

use super::Money;

/// Everything that decides the cost of a call.
#[derive(Clone, Copy, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(crate) struct Usage<'a> {
    /// The provider's host or name.
    pub(crate) provider: Option<&'a str>,
    /// Whether the operator chose the shipped list for it, so that it may add to configured prices.
    pub(crate) is_list_chosen: bool,
    /// The model that the caller asked for.
    pub(crate) requested: Option<&'a str>,
    /// Whether that is the name of a deployment, which serves one model under any name.
    pub(crate) is_deployment: bool,
    /// The model that answered.
    pub(crate) observed: Option<&'a str>,
    pub(crate) tokens: TokenUsage,
    /// The part of `tokens.cache_written` that the provider retains for twelve hours.
    pub(crate) cache_written_12h: u64,
    /// The provider's own figure.
    pub(crate) stated_cost: Option<Money>,
    /// Whether some tokens are of audio, images or video.
    pub(crate) has_media: bool,
    /// Whether the model wrote an unknown number of tokens.
    pub(crate) has_uncounted_output: bool,
    pub(crate) service_tier: Option<&'a str>,
    pub(crate) occurred: Micros,
}

impl Usage<'_> {
    /// Returns the names of the model that answered. A router may answer with another model than
    /// the requested one, whose price then says nothing.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        let is_same = |requested: &&str| {
            self.is_deployment
                || self
                    .observed
                    .is_none_or(|observed| is_same_model(requested, observed))
        };
        let names = [self.observed, self.requested.filter(is_same)];
        names.into_iter().flatten()
    }
}

/// Checks whether two names differ only in a vendor's prefix or a version.
fn is_same_model(requested: &str, observed: &str) -> bool {
    let requested = without_version(requested);
    let observed = without_version(observed);

    let has_prefix = |long: &str, short| {
        let prefix = long.strip_suffix(short);
        prefix.is_some_and(|prefix| prefix.is_empty() || prefix.ends_with(['/', '.']))
    };
    has_prefix(requested, observed) || has_prefix(observed, requested)
}

/// Removes endings such as `-latest`, `@20250514`, `-2024-08-06`, `-001` and `-v1:0`.
fn without_version(mut name: &str) -> &str {
    while let Some((rest, last)) = name.rsplit_once(['-', '@', ':']) {
        let is_number =
            |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        // A single digit after a dash is part of the model's name, as in `claude-opus-4-5`.
        let is_date = is_number(last) && (last.len() > 1 || name.ends_with(&format!(":{last}")));
        if !(is_date || last == "latest" || last.strip_prefix('v').is_some_and(is_number)) {
            break;
        }
        name = rest;
    }
    name
}
