//! The digests of the tool definitions that a server offered to a client.

use std::collections::BTreeSet;

use candor_ledger::digest::{TaggedDigest, sha3_256};
use serde_json::Value;

use super::message::at;

/// The most tools of one list, at 64 bytes each. A longer list has no digest.
const TOOLS_MAX: usize = 4_096;

/// The digests of each tool's name and definition. They are sorted, because order means nothing.
type Tools = BTreeSet<([u8; 32], [u8; 32])>;

/// The latest result of `tools/list`.
#[derive(Default)]
pub(super) struct Catalog {
    tools: Tools,
    /// The cursor of the next page, while the list is incomplete.
    next: Option<[u8; 32]>,
    /// The digest of the list, once it is complete.
    digest: Option<TaggedDigest>,
}

/// The digests that a call's record states.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct CatalogDigests {
    pub(super) tools: Option<TaggedDigest>,
    pub(super) tool: Option<TaggedDigest>,
}

impl Catalog {
    /// Adds the page that was requested with `cursor`. One without a cursor starts a new list.
    pub(super) fn add_page(&mut self, cursor: Option<[u8; 32]>, result: &Value) {
        let Some(page) = at(result, "/tools").as_array() else {
            return;
        };
        if cursor.is_none() {
            self.tools.clear();
        }

        let is_next_page = cursor.is_none() || cursor == self.next;
        if !is_next_page || self.tools.len() + page.len() > TOOLS_MAX {
            *self = Self::default();
            return;
        }

        let digests = page
            .iter()
            .map(|tool| (hash(at(tool, "/name")), hash(tool)));
        self.tools.extend(digests);

        self.next = cursor_digest(at(result, "/nextCursor"));
        self.digest = self.next.is_none().then(|| {
            let definitions: Vec<u8> = self.tools.iter().flat_map(|(_, tool)| *tool).collect();
            TaggedDigest::sha3(sha3_256(&definitions))
        });
    }

    /// Returns the digests of the complete list and of the tool `name`, as far as they are known.
    pub(super) fn digests(&self, name: &Value) -> CatalogDigests {
        let name = hash(name);
        let mut definitions = self.tools.range((name, [0; 32])..=(name, [u8::MAX; 32]));
        CatalogDigests {
            tools: self.digest,
            tool: definitions
                .next()
                .map(|(_, tool)| TaggedDigest::sha3(*tool)),
        }
    }
}

/// Digests a page cursor. Returns `None` for a missing or empty one.
pub(super) fn cursor_digest(cursor: &Value) -> Option<[u8; 32]> {
    if cursor.is_null() || cursor == "" {
        return None;
    }
    Some(hash(cursor))
}

fn hash(value: &Value) -> [u8; 32] {
    sha3_256(value.to_string().as_bytes())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_digests_depend_on_the_definitions_but_not_on_pages_or_order() {
        let a = json!({"name": "a"});
        let b = json!({"name": "b"});
        let mut catalog = Catalog::default();
        let name = json!("a");
        catalog.add_page(None, &json!({"tools": [a, b]}));
        let first = catalog.digests(&name);
        assert!(first.tools.is_some() && first.tool.is_some());
        assert_eq!(catalog.digests(&json!("c")).tool, None);

        catalog.add_page(None, &json!({"tools": [b], "nextCursor": "2"}));
        assert_eq!(catalog.digests(&name), CatalogDigests::default());
        catalog.add_page(cursor_digest(&json!("2")), &json!({"tools": [a]}));
        assert_eq!(catalog.digests(&name), first);

        let changed = json!({"name": "b", "description": "new"});
        catalog.add_page(None, &json!({"tools": [a, changed]}));
        let second = catalog.digests(&name);
        assert!(second.tool == first.tool && second.tools != first.tools);

        // The earlier pages of this list went through another gateway.
        catalog.add_page(cursor_digest(&json!("7")), &json!({"tools": [a]}));
        assert_eq!(catalog.digests(&name), CatalogDigests::default());
    }
}
