//! The side navigation, the tabs of its items, and the former addresses of pages.

/// A link in the navigation.
pub(crate) struct NavigationItem {
    pub(crate) path: &'static str,
    pub(crate) name: &'static str,
    /// An SVG path on a grid of 24 by 24.
    pub(crate) icon: &'static str,
}

const fn item(path: &'static str, name: &'static str, icon: &'static str) -> NavigationItem {
    NavigationItem { path, name, icon }
}

/// The groups of pages, each with its heading.
#[rustfmt::skip]
pub(crate) const GROUPS: [(&str, &[NavigationItem]); 4] = [
    ("", &[
        item("/", "Inbox", "M3 13l3-8h12l3 8v6H3zM3 13h5l1 3h6l1-3h5"),
        item("/findings", "Findings", "M5 21V4h14l-3 4.5l3 4.5H5"),
    ]),
    ("Activity", &[
        item("/cases", "Cases", "M3 5h6l2 3h10v11H3z"),
        item("/models", "Models", "M12 3l8 4.5v9L12 21l-8-4.5v-9zM4 7.5l8 4.5l8-4.5M12 12v9"),
        item("/fairness", "Fairness and drift", "M12 4v16M8 20h8M5 7h14M5 7l-3 8h6zM19 7l-3 8h6z"),
        item("/dashboards/calls", "Calls", "M3 12h4l3-8l4 16l3-8h4"),
        item("/cache", "Cache", "M13 3L5 14h6l-1 7l9-11h-6z"),
    ]),
    ("Compliance", &[
        item("/readiness", "Readiness", "M3 7l2 2l4-4M3 17l2 2l4-4M13 7h8M13 17h8"),
        item("/reports", "Reports", "M6 3h8l5 5v13H6zM10 13h5M10 17h5"),
        item("/access-request", "Privacy", "M5 11h14v10H5zM8 11V7a4 4 0 0 1 8 0v4"),
    ]),
    ("Ledger", &[
        item("/integrity", "Integrity", "M12 3l8 3v6q0 6-8 9q-8-3-8-9V6zM9 12l2 2l4-4"),
        item("/queries", "Explore", "M4 6l6 6l-6 6M13 18h7"),
        item("/people", "People", "M9 4a4 4 0 1 0 0 8a4 4 0 0 0 0-8M2 21q0-6 7-6t7 6M17 5q4 3 0 6M19 15q3 2 3 6"),
        item("/settings", "Settings", "M4 7h9M17 7h3M4 17h3M11 17h9M13 4h4v6h-4zM7 14h4v6H7z"),
    ]),
];

/// The path and the name of a page that shares an item with others.
pub(crate) type Tab = (&'static str, &'static str);

/// The pages of each such item. The item leads to the first.
#[rustfmt::skip]
const TABS: [&[Tab]; 4] = [
    &[("/cases", "Cases"), ("/dashboards/reviews", "Reviews")],
    &[("/fairness", "Fairness"), ("/drift", "Drift")],
    &[("/access-request", "A person"), ("/retention", "Retention")],
    &[("/queries", "Saved queries"), ("/sql", "SQL"), ("/entries", "Ledger entries")],
];

/// Returns the tabs among which a page is.
pub(in crate::web) fn tabs_for(path: &str) -> &'static [Tab] {
    let has_page = |tabs: &&[Tab]| tabs.iter().any(|(tab_path, _)| *tab_path == path);
    TABS.into_iter().find(has_page).unwrap_or_default()
}

/// Returns the path of the navigation item that a page belongs to.
pub(in crate::web) fn item_path(path: &str) -> String {
    let page = match path.split('/').nth(1).unwrap_or_default() {
        "dashboards" => path.to_owned(),
        "cached-answers" => "/cache".to_owned(),
        "case" | "search" | "trace" => "/cases".to_owned(),
        "entry" => "/entries".to_owned(),
        "erase" => "/access-request".to_owned(),
        "finding" => "/findings".to_owned(),
        "model" => "/models".to_owned(),
        first => format!("/{first}"),
    };
    let first = tabs_for(&page).first();
    first.map_or(page, |(first, _)| (*first).to_owned())
}
