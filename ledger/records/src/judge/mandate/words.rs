//! A mandate in words. Reports show them, so a change after a release needs a new revision.

use std::collections::BTreeSet;

use super::documents::document_title;
use super::phrases::{join_list, plain, range};
use super::{Authority, Bound, Mandate, RequiredRecord, json_text, seconds};
use crate::record::view::Revision;

/// One part of a mandate. Its sentences quote recorded text, so escape them for display.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Term {
    /// The name of the part.
    pub heading: &'static str,
    /// At least one sentence. It says so if the mandate leaves the part open.
    pub sentences: Vec<String>,
}

impl Mandate {
    /// Returns every term in plain language.
    pub fn in_words(&self) -> Vec<Term> {
        let term = |heading, mut sentences: Vec<String>, otherwise: &str| {
            if sentences.is_empty() {
                sentences.push(otherwise.to_owned());
            }
            Term { heading, sentences }
        };

        let category = self.category.iter();
        let category =
            category.map(|category| format!("Decisions of the category \"{category}\"."));
        let until = self.until.iter().map(|end| format!("{}.", seconds(*end)));
        let mut authorities: Vec<_> = self
            .authorities
            .iter()
            .map(|authority| authority.in_words(self))
            .collect();
        if let approvers @ 2.. = self.required_approvers() {
            authorities.push(format!("{approvers} approvers must approve these terms."));
        }
        let bounds = self.limits_in_words();
        let tools = Vec::from_iter(self.tools_in_words());
        let documents = self
            .required_documents()
            .iter()
            .map(|kind| format!("{}.", document_title(kind)));
        let usual = self.reference.as_ref().map(super::Reference::in_words);

        let anybody = if self.revision < Revision::V4 {
            "Nobody is named."
        } else {
            "No limit is stated."
        };

        let mut terms = vec![
            term("Applies to", category.collect(), "All decisions."),
            term("Valid until", until.collect(), "No end is stated."),
            term("Who may act", authorities, anybody),
            term("Limits on results", bounds, "No limit is stated."),
            term("Tools", tools, "No limit is stated."),
            term(
                "To be recorded",
                self.requirements_in_words(),
                "Nothing is required.",
            ),
            term(
                "Documents before use",
                documents.collect(),
                "None is required.",
            ),
            term(
                "Usual results",
                usual.unwrap_or_default(),
                "No reference is stated.",
            ),
        ];
        if let Some(outcomes) = &self.outcomes {
            terms.push(term("Outcomes", outcomes.in_words(), ""));
        }
        terms
    }

    /// Returns the limits on results, one sentence for each.
    pub fn limits_in_words(&self) -> Vec<String> {
        self.bounds.iter().map(Bound::in_words).collect()
    }

    /// Returns the limit on tools, if there is one.
    pub fn tools_in_words(&self) -> Option<String> {
        Some(self.tools.as_ref()?.in_words(self.revision))
    }

    /// Names what the bounds are about, such as "prediction and confidence".
    pub(super) fn bounded_in_words(&self, revision: Revision) -> String {
        let name = |bound: &Bound| match &bound.guardrail {
            Some(name) => format!("the guardrail `{name}`"),
            None => plain(bound.field.as_deref().unwrap_or_default()),
        };
        let tools = self
            .tools
            .iter()
            .map(|_| "the tool calls that were observed".to_owned());
        let mut names: Vec<_> = self.bounds.iter().map(name).chain(tools).collect();
        if revision >= Revision::V6 {
            let mut seen = BTreeSet::new();
            names.retain(|name| seen.insert(name.clone()));
        }
        join_list(names.into_iter(), "and")
    }

    fn requirements_in_words(&self) -> Vec<String> {
        let requires = &self.requires;
        let mut sentences = Vec::new();
        for (verb, names) in [("states", &requires.fields), ("stores", &requires.contents)] {
            if !names.is_empty() {
                let names = join_list(names.iter().map(|name| plain(name)), "and");
                sentences.push(format!("Each decision {verb} its {names}."));
            }
        }
        sentences.extend(requires.records.iter().map(RequiredRecord::in_words));
        sentences
    }
}

impl RequiredRecord {
    fn in_words(&self) -> String {
        let within = self.within_hours.map(within).unwrap_or_default();
        format!("Each case has its {} recorded{within}.", plain(&self.kind))
    }
}

impl Bound {
    fn in_words(&self) -> String {
        let subject = match &self.guardrail {
            Some(name) => format!("verdict of the guardrail \"{name}\""),
            None => plain(self.field.as_deref().unwrap_or_default()),
        };
        let allowed = self.one_of.iter().map(|values| match values.as_slice() {
            [] => "in an empty list".to_owned(),
            _ => join_list(
                values
                    .iter()
                    .map(|value| format!("\"{}\"", json_text(value))),
                "or",
            ),
        });
        let allowed = join_list(allowed.chain(range(self.min, self.max)), "and");

        match self.review_within_hours.map(within) {
            Some(deadline) => {
                format!("The {subject} is {allowed}, or a person reviews the decision{deadline}.")
            }
            None => format!("The {subject} is {allowed}."),
        }
    }
}

impl Authority {
    fn in_words(&self, mandate: &Mandate) -> String {
        let describe = |actors: &[String], is_limited| match actors {
            [] if is_limited => "nobody".to_owned(),
            [] => "anybody".to_owned(),
            _ => join_list(actors.iter().cloned(), "and"),
        };
        let decide = describe(&self.decide, mandate.limits_deciders());
        let review = describe(&self.review, mandate.limits_reviewers());

        let name = &self.name;
        format!("Under the authority \"{name}\", {decide} may decide, and {review} may review.")
    }
}

fn within(hours: u32) -> String {
    format!(" within {hours} hour{}", if hours == 1 { "" } else { "s" })
}
