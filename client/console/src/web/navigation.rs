//! The side navigation.

/// A link in the navigation.
pub(crate) struct Item {
    pub(crate) path: &'static str,
    pub(crate) name: &'static str,
    /// An SVG path on a grid of 24 by 24.
    pub(crate) icon: &'static str,
}

const fn item(path: &'static str, name: &'static str, icon: &'static str) -> Item {
    Item { path, name, icon }
}

/// The groups of pages, each with its heading.
#[rustfmt::skip]
pub(crate) const GROUPS: [(&str, &[Item]); 6] = [
    ("", &[
        item("/", "Overview", "M4 4h7v9H4zM15 4h5v5h-5zM15 13h5v7h-5zM4 17h7v3H4z"),
    ]),
    ("Decisions", &[
        item("/cases", "Cases", "M3 5h6l2 3h10v11H3z"),
        item("/findings", "Findings", "M5 21V4h14l-3 4.5l3 4.5H5"),
        item("/dashboards/reviews", "Reviews", "M5 8a4 4 0 1 0 8 0a4 4 0 1 0-8 0M2 21a7 6 0 0 1 14 0M16 11l2 2l4-4"),
        item("/dashboards/models", "Models", "M12 3l8 4.5v9L12 21l-8-4.5v-9zM4 7.5l8 4.5l8-4.5M12 12v9"),
        item("/fairness", "Fairness", "M12 4v16M8 20h8M5 7h14M5 7l-3 8h6zM19 7l-3 8h6z"),
        item("/drift", "Drift", "M3 17l6-6l4 4l8-8M16 7h5v5"),
    ]),
    ("Inference", &[
        item("/dashboards/calls", "Calls", "M3 12h4l3-8l4 16l3-8h4"),
        item("/dashboards/cache", "Cache", "M13 3L5 14h6l-1 7l9-11h-6z"),
        item("/dashboards/semantic", "Semantic cache", "M4 9q4-4 8 0t8 0M4 16q4-4 8 0t8 0"),
        item("/cached-answers", "Cached answers", "M4 5h16v11H10l-6 4z"),
        item("/savings", "Savings", "M3 7h18v11H3zM10 12.5a2 2 0 1 0 4 0a2 2 0 1 0-4 0"),
    ]),
    ("Compliance", &[
        item("/readiness", "Readiness", "M3 7l2 2l4-4M3 17l2 2l4-4M13 7h8M13 17h8"),
        item("/reports", "Reports", "M6 3h8l5 5v13H6zM10 13h5M10 17h5"),
        item("/access-request", "Access request", "M3 6h18v13H3zM3 7l9 7l9-7"),
        item("/erase", "Erase a person", "M4 7h16M9 7V4h6v3M6 7l1 14h10l1-14"),
        item("/retention", "Retention", "M3 12a9 9 0 1 0 18 0a9 9 0 1 0-18 0M12 7v5l3 2"),
    ]),
    ("Integrity", &[
        item("/checks", "Verification", "M12 3l8 3v6q0 6-8 9q-8-3-8-9V6zM9 12l2 2l4-4"),
        item("/witnesses", "Witnesses", "M2 12q10-14 20 0q-10 14-20 0M10 12a2 2 0 1 0 4 0a2 2 0 1 0-4 0"),
        item("/storage", "Storage", "M4 6a8 3 0 1 0 16 0a8 3 0 1 0-16 0v12a8 3 0 0 0 16 0V6M4 12a8 3 0 0 0 16 0"),
        item("/drill", "Retrieval drill", "M4 14a8 8 0 1 0 16 0a8 8 0 1 0-16 0M12 14l3-3M9 2h6"),
    ]),
    ("Explore", &[
        item("/entries", "Ledger entries", "M9 6h12M9 12h12M9 18h12M4 6h1M4 12h1M4 18h1"),
        item("/queries", "Saved queries", "M6 3h12v18l-6-4l-6 4z"),
        item("/sql", "SQL", "M4 6l6 6l-6 6M13 18h7"),
    ]),
];

/// Replaces the former name of a route.
pub(super) fn current_path(path: &str) -> String {
    let renamed = [("/sheets", "/dashboards"), ("/questions", "/queries")];
    let rename =
        |(former, current): (&str, &str)| Some(current.to_owned() + path.strip_prefix(former)?);
    renamed
        .into_iter()
        .find_map(rename)
        .unwrap_or_else(|| path.to_owned())
}

/// Returns the path of the navigation item that a page belongs to.
pub(super) fn item_of(path: &str) -> String {
    match path.split('/').nth(1).unwrap_or_default() {
        "dashboards" => path.to_owned(),
        "case" | "trace" => "/cases".to_owned(),
        "entry" => "/entries".to_owned(),
        first => format!("/{first}"),
    }
}
