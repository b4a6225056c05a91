//! Which model answered: a provider's own name for it outranks what the caller asked for.

use candor_ledger::entry::{Body, Entry};

use crate::record::schema::{RecordKind, field};
use crate::record::view::{Record, Revision};

/// The characters that providers put between a model and its version.
pub const SEPARATORS: [char; 5] = ['-', '@', ':', '_', '/'];

/// A stored name of a model, and its version if that is known.
pub type VersionedName<'a> = (&'a str, Option<&'a str>);

/// The model that made a decision or answered a call.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ModelIdentity<'a> {
    /// The name that the caller used.
    pub name: &'a str,
    /// The version that answered. For a fallback, this is that model's whole name.
    pub version: Option<&'a str>,
    /// The provider's one name for model and version, such as `gpt-4o-2024-08-06`.
    full_name: Option<&'a str>,
}

impl<'a> ModelIdentity<'a> {
    /// Identifies a model by the requested name, the version that its caller or route states, and
    /// the name in the response.
    pub fn of_call(name: &'a str, stated: Option<&'a str>, observed: Option<&'a str>) -> Self {
        let full_name = observed.filter(|text| !text.is_empty()).unwrap_or(name);
        let snapshot = split_snapshot(full_name).map(|(_, snapshot)| snapshot);
        let suffix = suffix_after(full_name, name);

        let version = if is_echo(full_name, name) {
            // The response adds nothing, so a stated version says more than the name does.
            if stated.is_some() && stated != snapshot {
                return Self::as_stated(name, stated);
            }
            snapshot
        } else if let (Some(stated), Some(suffix)) = (stated, suffix)
            && is_same_version(stated, suffix)
        {
            Some(stated)
        } else if snapshot.is_some() && snapshot == suffix && stated != Some(full_name) {
            snapshot
        } else {
            Some(full_name)
        };

        Self {
            name,
            version,
            full_name: Some(full_name),
        }
    }

    fn as_stated(name: &'a str, version: Option<&'a str>) -> Self {
        Self {
            name,
            version,
            full_name: None,
        }
    }

    /// Returns each name under which this very model can be approved. Those with the caller's name
    /// come first, because two deployments of one model can have different mandates.
    pub fn spellings(self) -> Vec<VersionedName<'a>> {
        let mut spellings = vec![(self.name, self.version)];
        let Some(full_name) = self.full_name else {
            return spellings;
        };

        let mut add = |name, version| {
            if !spellings.contains(&(name, Some(version))) {
                spellings.push((name, Some(version)));
            }
        };
        add(self.name, full_name);
        if let Some(suffix) = suffix_after(full_name, self.name) {
            add(self.name, suffix);
        }
        if let Some((family, snapshot)) = split_snapshot(full_name) {
            add(family, snapshot);
            add(family, full_name);
            add(full_name, snapshot);
        }
        add(full_name, full_name);
        spellings
    }
}

impl<'e> Record<'e> {
    /// Returns the model that the record is about, if it names one.
    pub fn model(self) -> Option<ModelIdentity<'e>> {
        self.model_under(Revision::default())
    }

    /// Like [`Self::model`], under the rules of a given revision.
    pub fn model_under(self, revision: Revision) -> Option<ModelIdentity<'e>> {
        let name = self.get(field::MODEL)?;
        let stated = self.get(field::MODEL_VERSION);
        let observed = self.get(field::OBSERVED_MODEL);

        let is_call = observed.is_some() || self.is_a(RecordKind::Inference);
        if is_call && revision >= Revision::V3 {
            return Some(ModelIdentity::of_call(name, stated, observed));
        }
        Some(ModelIdentity::as_stated(name, stated))
    }

    /// Returns the names under which the record's model can be approved.
    pub fn model_spellings(self, revision: Revision) -> Vec<VersionedName<'e>> {
        self.model_under(revision)
            .map(ModelIdentity::spellings)
            .unwrap_or_default()
    }

    /// Returns the models that had a share in a call besides the one that ended it, such as an
    /// advisor, or one that a fallback replaced.
    pub fn further_models(self, revision: Revision) -> Vec<ModelIdentity<'e>> {
        if revision < Revision::V5 {
            return Vec::new();
        }
        let Some(requested) = self.get(field::MODEL) else {
            return Vec::new();
        };
        let stated = self.get(field::MODEL_VERSION);
        self.further_names()
            .map(|name| ModelIdentity::of_call(requested, stated, Some(name)))
            .collect()
    }

    /// Returns the record's entry once for each further model, as if that one had ended the call.
    pub(crate) fn with_further_models(self) -> impl Iterator<Item = Entry> {
        self.further_names().map(move |name| {
            let mut entry = self.entry.clone();
            if let Body::RecordAdd(add) = &mut entry.body {
                let observed = field::OBSERVED_MODEL.name().to_owned();
                add.record.insert(observed, name.into());
            }
            entry
        })
    }

    fn further_names(self) -> impl Iterator<Item = &'e str> {
        let items = self.get(field::CANDOR_MODELS).unwrap_or_default().iter();
        items.filter_map(|item| item.as_object()?.get("model")?.as_str())
    }

    /// Returns the model versions whose lifecycles bear on the record.
    pub fn all_model_spellings(self, revision: Revision) -> Vec<VersionedName<'e>> {
        let mut spellings = self.model_spellings(revision);
        for model in self.further_models(revision) {
            spellings.extend(model.spellings());
        }
        spellings
    }
}

/// Returns whether a response only repeats the requested name, less what a router or cloud adds to
/// it, as in `openai/gpt-4o`, `us.anthropic.claude-x-v1:0` or `claude-x@20250929`.
fn is_echo(observed: &str, requested: &str) -> bool {
    if observed == requested {
        return true;
    }

    let observed = observed.strip_prefix("models/").unwrap_or(observed);
    let observed = observed.strip_suffix(":latest").unwrap_or(observed);
    let requested = requested.replace('@', "-");
    let Some((before, after)) = requested.rsplit_once(observed) else {
        return false;
    };

    let is_bedrock_revision = after.starts_with("-v") && after.contains(':');
    (before.is_empty() || before.ends_with(['/', '.'])) && (after.is_empty() || is_bedrock_revision)
}

/// Returns what a provider's name has after the requested one.
fn suffix_after<'a>(full_name: &'a str, requested: &str) -> Option<&'a str> {
    let family = requested.strip_suffix("-latest").unwrap_or(requested);
    let without_router = family.rsplit('/').next()?;
    let rest = full_name
        .strip_prefix(family)
        .or_else(|| full_name.strip_prefix(without_router))?;
    rest.strip_prefix(SEPARATORS)
        .filter(|suffix| !suffix.is_empty())
}

/// Splits a name before the date or serial number at its end.
fn split_snapshot(full_name: &str) -> Option<(&str, &str)> {
    ["####-##-##", "########", "####", "###"]
        .into_iter()
        .find_map(|pattern| {
            let start = full_name.len().checked_sub(pattern.len())?;
            let (family, snapshot) = full_name.split_at_checked(start)?;
            let family = family.strip_suffix(['-', '@'])?;
            let fits =
                snapshot
                    .bytes()
                    .zip(pattern.bytes())
                    .all(|(byte, expected)| match expected {
                        b'#' => byte.is_ascii_digit(),
                        _ => byte == expected,
                    });
            (fits && !family.is_empty()).then_some((family, snapshot))
        })
}

fn is_same_version(stated: &str, suffix: &str) -> bool {
    let is_same_date = suffix.len() == "20250929".len() && stated.replace('-', "") == suffix;
    stated == suffix || suffix.strip_prefix('v') == Some(stated) || is_same_date
}
