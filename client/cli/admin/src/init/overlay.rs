//! Settings that are laid over a generated TOML file.
//!
//! Tables are merged key by key, and lists of named tables, such as routes, name by name. Any other
//! value replaces the generated one. In each table, `remove` lists generated keys to leave out.

use toml::{Table, Value};

const REMOVE: &str = "remove";
const NAME: &str = "name";

pub(super) fn apply(base: &mut Table, overlay: &Table) {
    let removed = overlay.get(REMOVE).and_then(Value::as_array);
    for key in removed.into_iter().flatten().filter_map(Value::as_str) {
        base.remove(key);
    }

    for (key, value) in overlay {
        match (base.get_mut(key), value) {
            (_, Value::Array(_)) if key == REMOVE => {}
            (Some(Value::Table(table)), Value::Table(changes)) => apply(table, changes),
            (Some(Value::Array(items)), Value::Array(changes))
                if are_named(items) && are_named(changes) =>
            {
                apply_by_name(items, changes);
            }
            _ => drop(base.insert(key.clone(), value.clone())),
        }
    }
}

fn apply_by_name(items: &mut Vec<Value>, changes: &[Value]) {
    for change in changes {
        let same = items
            .iter_mut()
            .find(|item| item.get(NAME) == change.get(NAME));
        match (same, change) {
            (Some(Value::Table(item)), Value::Table(change)) => apply(item, change),
            _ => items.push(change.clone()),
        }
    }
}

/// Returns the overlay that turns `base` into `target`.
pub(super) fn difference(base: &Table, target: &Table) -> Table {
    let gone = base.keys().filter(|key| !target.contains_key(*key));
    let mut removed: Vec<_> = gone.cloned().collect();
    let mut overlay = Table::new();

    for (key, value) in target {
        let change = match (base.get(key), value) {
            (Some(old), _) if old == value => continue,
            (Some(Value::Table(old)), Value::Table(new)) => difference(old, new).into(),
            (Some(Value::Array(old)), Value::Array(new)) if are_named(old) && are_named(new) => {
                let changes = difference_by_name(old, new);
                if changes.is_none() {
                    removed.push(key.clone());
                }
                changes.map_or_else(|| value.clone(), Value::Array)
            }
            _ => value.clone(),
        };
        overlay.insert(key.clone(), change);
    }

    if !removed.is_empty() {
        overlay.insert(REMOVE.to_owned(), removed.into());
    }
    overlay
}

/// Returns `None` if an item was removed or moved. The order matters: the first route is the default.
fn difference_by_name(old: &[Value], new: &[Value]) -> Option<Vec<Value>> {
    let (kept, added) = new.split_at_checked(old.len())?;
    let mut changes = Vec::new();
    for (old, new) in old.iter().zip(kept).filter(|(old, new)| old != new) {
        let mut change = difference(old.as_table()?, new.as_table()?);
        change.insert(NAME.to_owned(), old.get(NAME)?.clone());
        changes.push(change.into());
    }
    changes.extend_from_slice(added);

    let mut result = old.to_vec();
    apply_by_name(&mut result, &changes);
    (result == new).then_some(changes)
}

/// Returns the part on which two overlays agree.
pub(super) fn common(first: &Table, second: &Table) -> Table {
    let mut shared = Table::new();
    for (key, value) in first {
        let part = match (value, second.get(key)) {
            (_, Some(other)) if other == value => value.clone(),
            (Value::Table(first), Some(Value::Table(second))) => match common(first, second) {
                part if part.is_empty() => continue,
                part => part.into(),
            },
            _ => continue,
        };
        shared.insert(key.clone(), part);
    }
    shared
}

fn are_named(items: &[Value]) -> bool {
    !items.is_empty() && items.iter().all(|item| item.get(NAME).is_some())
}

/// Removes and returns the settings that hold a machine's own address, and so suit no other.
pub(super) fn take_addresses(settings: &mut Table) -> Table {
    let mut addresses = Table::new();
    for key in ["listen", "advertise", "host"] {
        addresses.extend(settings.remove_entry(key));
    }

    if let Some(Value::Table(index)) = settings.get_mut("index") {
        let taken = take_addresses(index);
        if index.is_empty() {
            settings.remove("index");
        }
        if !taken.is_empty() {
            addresses.insert("index".to_owned(), taken.into());
        }
    }
    addresses
}
