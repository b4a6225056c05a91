//! Takes over the files of an earlier release's deployment, and keeps what its gateways stored and
//! shared.
//!
//! Their files relied on other defaults. The new ones have a `version`, so the description must state
//! each of those choices, also for hosts that come later.

use candor_client::internal::is_retired_key;
use serde_json::Value as Json;
use toml::{Table, Value};

use super::description::{self, Description};
use super::plan::{Platform, Role};
use super::render::{Config, Layers, Renderer};
use super::tree::FileTree;
use super::{configs, overlay, toml_text};

const CHART_VALUES: &str = "kubernetes/values.json";

/// One gateway's settings.
struct Gateway<'a> {
    /// As its file has them.
    stored: Table,
    /// As the description gives them now.
    described: Table,
    layers: Layers<'a>,
}

/// Returns the settings of an earlier release's edited file in today's form, unless the description
/// has a setting that the file lacks or contradicts. Either of them may then be the newer.
pub(super) fn edited_settings(
    last: &Renderer<'_>,
    config: &Config<'_>,
    mut settings: Table,
) -> anyhow::Result<Option<Table>> {
    // Only the files that have a `version` are rendered differently today.
    let Some(version) = toml_text::parse(&config.generated)?.remove("version") else {
        return Ok(None);
    };
    if last.with_description(config, settings.clone()) != settings {
        return Ok(None);
    }

    settings.retain(|key, _| !is_retired_key(key));
    settings.insert("version".to_owned(), version);
    Ok(Some(settings))
}

/// Adds the choices to the description. Returns a note if there were any.
pub(super) fn keep_gateway_choices(
    tree: &FileTree<'_>,
    last: &Renderer<'_>,
    description: &mut Description,
) -> anyhow::Result<Option<String>> {
    let mut has_kept = false;
    for gateway in gateways(tree, last)? {
        let mut keep = |layer: &[&str], change: Table| {
            let mut settings = description.take(layer);
            overlay::apply(&mut settings, &change);
            description.set(layer, settings);
            has_kept = true;
        };
        let Gateway {
            stored,
            described,
            layers,
        } = &gateway;

        let telemetry = (
            ["store_ingested_content", "keep_told"].as_slice(),
            false.into(),
        );
        for (names, withheld) in [telemetry, (&["cache_sessions"], "separate".into())] {
            if let Some(change) = lost_choice(stored, described, names, withheld) {
                keep(&layers.shared, change);
            }
        }

        let own = last.description.get(&layers.own);
        for list in ["routes", "mcp"] {
            for (name, source) in named(described, list) {
                let names = ["store_content", "keep_contents"];
                let earlier = named(stored, list).find(|(other, _)| *other == name);
                let Some(mut change) = earlier
                    .and_then(|(_, earlier)| lost_choice(earlier, source, &names, false.into()))
                else {
                    continue;
                };

                // In the role's layer, one host's route would appear on all.
                let is_own =
                    own.is_some_and(|own| named(own, list).any(|(other, _)| other == name));
                let layer = if is_own { &layers.own } else { &layers.shared };
                change.insert("name".to_owned(), name.clone());
                keep(
                    layer,
                    Table::from_iter([(list.to_owned(), vec![change].into())]),
                );
            }
        }
    }

    Ok(has_kept.then(|| {
        format!(
            "the gateways go on storing no contents, or keeping sessions apart, where they did: \
             `{}` now says so, and you can change it there",
            description::FILE
        )
    }))
}

/// Returns the setting that keeps a key `withheld`, if it was so and would now get the default. The
/// key's present name comes first.
fn lost_choice(
    stored: &Table,
    described: &Table,
    names: &[&str],
    withheld: Value,
) -> Option<Table> {
    let earlier = names.iter().find_map(|name| stored.get(*name));
    let is_stated = names.iter().any(|name| described.contains_key(*name));
    if is_stated || earlier.is_some_and(|earlier| *earlier != withheld) {
        return None;
    }
    Some(Table::from_iter([((*names.first()?).to_owned(), withheld)]))
}

/// Returns the tables of a list, each with its name.
fn named<'t>(settings: &'t Table, list: &str) -> impl Iterator<Item = (&'t Value, &'t Table)> {
    let items = settings.get(list).and_then(Value::as_array);
    let tables = items.into_iter().flatten().filter_map(Value::as_table);
    tables.filter_map(|table| Some((table.get("name")?, table)))
}

fn gateways<'a>(tree: &FileTree<'_>, last: &Renderer<'a>) -> anyhow::Result<Vec<Gateway<'a>>> {
    let mut gateways = Vec::new();
    for config in last.all_configs() {
        if config.role != Role::Gateway || config.is_client() {
            continue;
        }

        let (stored, described) = if last.plan.platform == Platform::Kubernetes {
            let generated = configs::gateway_routes(&last.plan.first_tenant(), false).to_text();
            let described = last.chart_config(Role::Gateway, generated)?;
            (chart_config(tree)?, toml_text::parse(&described)?)
        } else {
            (read(tree, &config.path())?, last.settings(&config)?)
        };
        if let Some(stored) = stored.filter(|stored| !stored.contains_key("version")) {
            gateways.push(Gateway {
                stored,
                described,
                layers: config.layers,
            });
        }
    }
    Ok(gateways)
}

fn read(tree: &FileTree<'_>, name: &str) -> anyhow::Result<Option<Table>> {
    if !tree.has(name)? {
        return Ok(None);
    }
    let settings = toml_text::parse(&tree.text(name)?);
    let path = tree.path(name);
    Ok(Some(settings.map_err(|error| {
        error.context(format!("cannot use `{}`", path.display()))
    })?))
}

fn chart_config(tree: &FileTree<'_>) -> anyhow::Result<Option<Table>> {
    if !tree.has(CHART_VALUES)? {
        return Ok(None);
    }
    let values: Json = serde_json::from_str(&tree.text(CHART_VALUES)?)?;
    let config = values.pointer("/gateway/config").and_then(Json::as_str);
    config.map(toml_text::parse).transpose()
}
