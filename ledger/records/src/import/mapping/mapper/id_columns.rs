//! Finds out which of the columns that may be a file's decision ID tell its rows apart.

use std::collections::{BTreeMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher as _};

use crate::import::mapping::Columns;
use crate::record::fields::snake_case;

/// A column of results repeats long before this many rows, which bound the memory.
const ROWS_MAX: usize = 10_000;

/// A hostile file could have a new name in every row.
const COLUMNS_MAX: usize = 100;

/// The endings of names that may be those of an ID, but also of a row's number.
const VAGUE_ENDINGS: [&str; 5] = ["_key", "_no", "_nr", "_number", "_ref"];

/// The values of a column `decision`, and of those whose names end like an ID's.
#[derive(Default)]
pub(super) struct IdColumns {
    /// The hashes of the rows. A row that is repeated whole shows nothing.
    rows: HashSet<u64>,
    /// The hashes of each column's values, or `None` once it has repeated one.
    values: BTreeMap<String, Option<HashSet<u64>>>,
    /// Whether a value of `decision` has a digit, as IDs have and results seldom do.
    has_digits: bool,
}

impl IdColumns {
    pub(super) fn observe(&mut self, columns: &Columns) {
        let is_decision = |name: &str| name.trim().eq_ignore_ascii_case("decision");
        if self.rows.len() >= ROWS_MAX
            || !columns.iter().any(|(name, _)| is_decision(name))
            || !self.rows.insert(hash(columns))
        {
            return;
        }

        for (name, value) in columns.iter().filter(|(_, value)| !value.is_null()) {
            if is_decision(name) {
                let is_word = |text: &str| !text.contains(|char: char| char.is_ascii_digit());
                self.has_digits |= !value.as_str().is_some_and(is_word);
            }

            let may_be_id =
                is_decision(name) || ends_in(name, &["_id"]) || ends_in(name, &VAGUE_ENDINGS);
            let has_room = self.values.len() < COLUMNS_MAX || self.values.contains_key(name);
            if may_be_id && has_room {
                let column = self.values.entry(name.clone());
                let seen = column.or_insert_with(|| Some(HashSet::new()));
                seen.take_if(|seen| !seen.insert(hash(value)));
            }
        }
    }

    pub(super) fn repeats(&self, column: &str) -> bool {
        self.values.get(column).is_some_and(Option::is_none)
    }

    /// Returns the columns that have a value of their own in most rows, and repeat none.
    pub(super) fn unique_columns(&self) -> Vec<&str> {
        let is_unique = |seen: &Option<HashSet<u64>>| {
            seen.as_ref()
                .is_some_and(|seen| 2 * seen.len() > self.rows.len())
        };
        let unique = self.values.iter().filter(|(_, seen)| is_unique(seen));
        let names = unique.map(|(name, _)| name.as_str());
        names
            .filter(|name| !self.has_digits || !ends_in(name, &VAGUE_ENDINGS))
            .collect()
    }
}

fn ends_in(name: &str, endings: &[&str]) -> bool {
    let name = snake_case(name);
    endings.iter().any(|ending| name.ends_with(ending))
}

fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
