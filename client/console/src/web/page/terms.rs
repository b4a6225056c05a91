//! Explains, at the foot of each page, the terms of our own that it uses.

/// The place in `layout.html` that the explanations take.
const PLACE: &str = "<!-- terms -->";

#[rustfmt::skip]
const TERMS: [(&str, &str); 8] = [
    ("mandate", "The terms under which a model is approved: what it may decide, and when a person must review."),
    ("governed", "A case is governed if its model was approved, it kept to the approved terms, and the records show that."),
    ("not evidenced", "The records show neither a yes nor a no, for example while a review is still due."),
    ("as stated afterwards", "A yes only if you believe a record that arrived late, or from the party that it vouches for."),
    ("reconstructable", "The records have all that the approval requires to retrace the decision."),
    ("checkpoint", "A signed summary of all records up to a moment. Any later change to them would show."),
    ("tenant", "Your organisation's own part of the ledger, which others who share it cannot read."),
    ("fingerprint", "The ID of a cached answer. Equal requests have the same."),
];

pub(super) fn explain(page: String) -> String {
    let Some((before, after)) = page.split_once(PLACE) else {
        return page;
    };

    // The header names the tenant on every page.
    let (_, content) = before.split_once("<main").unwrap_or_default();
    let content = content.to_lowercase();
    let used: Vec<_> = TERMS
        .iter()
        .filter(|(term, _)| content.contains(term))
        .map(|(term, meaning)| format!("<dt>{term}</dt><dd>{meaning}</dd>"))
        .collect();
    if used.is_empty() {
        return page;
    }

    format!(
        "{before}<details class=\"terms not-printed\"><summary>Words on this page</summary>\
         <dl class=\"facts\">{}</dl></details>{after}",
        used.concat()
    )
}
