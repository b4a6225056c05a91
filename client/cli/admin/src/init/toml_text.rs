//! Reads TOML files, and changes their text so that comments survive.

use anyhow::anyhow;
use toml::{Table, Value};
use toml_edit::{DocumentMut, Item, TableLike};

pub(super) struct Updated {
    pub(super) text: String,
    pub(super) has_lost_comments: bool,
}

/// The error names the line without quoting it, because it may hold a password.
pub(super) fn parse(text: &str) -> anyhow::Result<Table> {
    text.parse().map_err(|error: toml::de::Error| {
        let before = error.span().and_then(|span| text.get(..span.start));
        let line = before.unwrap_or_default().matches('\n').count() + 1;
        anyhow!("line {line}: {}", error.message())
    })
}

/// Changes the settings that differ between `old`, which is what `text` says, and `new`.
pub(super) fn update(text: &str, old: &Table, new: &Table) -> anyhow::Result<Updated> {
    let mut document: DocumentMut = text.parse()?;
    // A file without settings is all trailing text, which would end up below them.
    let mut updated = String::new();
    if document.is_empty() {
        updated = format!("{}\n\n", text.trim_end());
        document = DocumentMut::new();
    }

    let wanted: DocumentMut = toml::to_string(new)?.parse()?;
    update_table(document.as_table_mut(), old, new, wanted.as_table());
    updated += document.to_string().trim();

    let comments = |text: &str| text.matches('#').count();
    Ok(Updated {
        has_lost_comments: comments(&updated) < comments(text),
        text: format!("{}\n", updated.trim()),
    })
}

/// `wanted` is `new` as it would be written from scratch.
fn update_table(table: &mut dyn TableLike, old: &Table, new: &Table, wanted: &dyn TableLike) {
    for key in old.keys().filter(|key| !new.contains_key(*key)) {
        table.remove(key);
    }

    for (key, item) in wanted.iter() {
        match (old.get(key), new.get(key), table.get_mut(key)) {
            (old, new, _) if old == new => {}
            (Some(Value::Table(old)), Some(Value::Table(new)), Some(stored)) => {
                if let Some((stored, wanted)) = stored.as_table_like_mut().zip(item.as_table_like())
                {
                    update_table(stored, old, new, wanted);
                }
            }
            (_, _, Some(Item::Value(stored))) => {
                if let Ok(mut value) = item.clone().into_value() {
                    *value.decor_mut() = stored.decor().clone();
                    *stored = value;
                }
            }
            _ => drop(table.insert(key, without_positions(item.clone()))),
        }
    }
}

/// A table that has no position in a file is written after its siblings.
fn without_positions(mut item: Item) -> Item {
    fn clear(table: &mut toml_edit::Table) {
        table.set_position(None);
        table.decor_mut().clear();
        for (_, item) in table.iter_mut() {
            *item = without_positions(std::mem::take(item));
        }
    }

    match &mut item {
        Item::Table(table) => clear(table),
        Item::ArrayOfTables(tables) => tables.iter_mut().for_each(clear),
        Item::None | Item::Value(_) => {}
    }
    item
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_keeps_comments_however_the_file_is_spelled() -> anyhow::Result<()> {
        let text = "\
# Approved in CHG-17.
node.archive.location = '''s3://a''' # dotted
tenants = { acme = { applications = [\"a\"] } }

[hosts.n1] # rack 4
roles = [\"node\"] # and nothing else

[hosts.n2]
roles = [\"node\"]
";
        let new = parse(
            "node.archive.location = 's3://a'
            tenants = { acme.applications = ['a'], globex.applications = ['b'] }
            hosts = { n1.roles = ['node', 'anchor'], n3.roles = ['node'] }
            gateway.routes = [{ name = 'local' }]",
        )?;

        let old = parse(text)?;
        let updated = update(text, &old, &new)?;
        assert_eq!(parse(&updated.text)?, new, "{}", updated.text);
        assert!(!updated.has_lost_comments, "{}", updated.text);
        assert!(update(text, &old, &Table::new())?.has_lost_comments);
        Ok(())
    }
}
