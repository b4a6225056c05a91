//! Checks the links between Markdown pages.

use std::path::Path;

use super::{read, root, sources};

#[test]
fn every_relative_link_leads_to_a_file_and_a_heading() {
    let mut broken = Vec::new();
    for (page, text) in sources("md") {
        let targets = text.split("](").skip(1);
        let targets = targets.filter_map(|rest| Some(rest.split_once(')')?.0));
        for target in targets.filter(|target| !target.contains([':', ' '])) {
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            let path = match file {
                "" => root().join(&page),
                _ => root().join(Path::new(&page).with_file_name(file)),
            };
            let has_anchor = || {
                anchors(&std::fs::read_to_string(&path).unwrap()).any(|heading| heading == anchor)
            };
            if !path.exists() || !(anchor.is_empty() || has_anchor()) {
                broken.push(format!("{page}: {target}"));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn the_table_of_contents_lists_every_page_of_the_manual() {
    let summary = read("docs/SUMMARY.md");
    for (page, text) in sources("md") {
        if let Some(page) = page
            .strip_prefix("docs/")
            .filter(|page| *page != "SUMMARY.md")
        {
            assert!(
                summary.contains(&format!("({page})")),
                "{page} is not listed"
            );
            assert!(text.starts_with("# "), "{page} has no title");
        }
    }
}

/// Returns the anchors that git hosts and mdBook generate for the headings.
fn anchors(text: &str) -> impl Iterator<Item = String> {
    let headings = text.lines().filter(|line| line.starts_with('#'));
    headings.map(|heading| {
        let words = heading.trim_start_matches('#').trim().to_lowercase();
        let words = words.replace(' ', "-");
        words.replace(
            |char: char| !char.is_alphanumeric() && !"-_".contains(char),
            "",
        )
    })
}
