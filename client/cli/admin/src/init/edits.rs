//! Moves the operator's edits of the hosts' files into the description, so that new hosts get them.
//!
//! An edit that all hosts of a role share becomes the role's, and any other stays its host's. A file
//! is taken over only if the description still renders what the operator started from. Otherwise
//! both have changed, and the file gets a proposal like any other.

use std::collections::BTreeMap;
use std::path::Path;

use candor_client::internal::CONFIG_VERSION;
use toml::Table;
use zeroize::Zeroizing;

use super::description::{self, Description, HOSTS};
use super::plan::{Host, Plan, Platform, Role};
use super::render::{Config, ENVIRONMENT, FILES, Layers, Renderer, variables};
use super::tree::{FileTree, Listing};
use super::{overlay, toml_text, upgrade};

type Bytes = Zeroizing<Vec<u8>>;

/// The changes to the directory that follow from the edits. Finding them changes no file.
#[derive(Default)]
pub(super) struct Edits {
    /// Each edited file, with the place that has its edits from now on.
    adopted: Vec<(String, String)>,
    /// The new contents of `files/`, by path.
    sources: BTreeMap<String, Bytes>,
    warnings: Vec<String>,
}

impl Edits {
    /// Finds the edits since the run of `last`, and adds their settings to `description`.
    pub(super) fn find(
        tree: &FileTree<'_>,
        last: &Renderer<'_>,
        description: &mut Description,
    ) -> anyhow::Result<Self> {
        let mut edits = Self::default();
        if last.plan.platform == Platform::Kubernetes {
            return Ok(edits);
        }

        let configs = last.all_configs();
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for config in &configs {
            groups
                .entry(&config.layers.shared)
                .or_default()
                .push(config);
        }
        for group in groups.values() {
            edits.adopt_settings(tree, last, group, description)?;
        }

        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (host, role) in last.plan.processes() {
            groups
                .entry((Layers::of(host, role).shared, role))
                .or_default()
                .push(host);
        }
        for ((_, role), hosts) in groups {
            edits.adopt_files(tree, last, role, &hosts)?;
        }
        Ok(edits)
    }

    /// Takes over the edits of the files that share one layer of settings.
    fn adopt_settings(
        &mut self,
        tree: &FileTree<'_>,
        last: &Renderer<'_>,
        group: &[&Config<'_>],
        description: &mut Description,
    ) -> anyhow::Result<()> {
        let mut edited = Vec::new();
        for config in group {
            if let Some(settings) = self.edited_settings(tree, last, config)? {
                edited.push((config, toml_text::parse(&config.generated)?, settings));
            }
        }

        let mut changes = Vec::new();
        for (config, _, settings) in &edited {
            changes.push(overlay::difference(&last.settings(config)?, settings));
        }
        if let Some((config, generated, _)) = edited.first()
            && edited.len() == group.len()
        {
            let mut common = changes
                .into_iter()
                .reduce(|a, b| overlay::common(&a, &b))
                .unwrap_or_default();
            overlay::take_addresses(&mut common);

            let mut settings = generated.clone();
            for layer in description
                .get(&config.layers.shared)
                .into_iter()
                .chain([&common])
            {
                overlay::apply(&mut settings, layer);
            }
            description.set(
                &config.layers.shared,
                overlay::difference(generated, &settings),
            );
        }

        for (config, mut inherited, settings) in edited {
            if let Some(shared) = description.get(&config.layers.shared) {
                overlay::apply(&mut inherited, shared);
            }

            let own = overlay::difference(&inherited, &settings);
            let mut place = format!("`{}`", description::FILE);
            if !own.is_empty() {
                let keys: Vec<_> = own.keys().map(String::as_str).collect();
                place = format!(
                    "{place}; only this host gets its `{}`",
                    keys.join("` and `")
                );
            }
            self.adopted.push((config.path(), place));
            description.set(&config.layers.own, own);
        }
        Ok(())
    }

    /// Returns the settings of a file if it is edited, and can be taken over.
    fn edited_settings(
        &mut self,
        tree: &FileTree<'_>,
        last: &Renderer<'_>,
        config: &Config<'_>,
    ) -> anyhow::Result<Option<Table>> {
        let path = config.path();
        // The run reports an invalid description itself.
        let Ok(rendered) = last.render(config) else {
            return Ok(None);
        };

        let is_as_rendered = tree.was_written(&path, &rendered);
        let is_candidate = is_as_rendered || last.plan.version < CONFIG_VERSION;
        if !is_candidate || !tree.is_edited(&path)? || tree.has(&format!("proposed/{path}"))? {
            return Ok(None);
        }

        let parsed = tree.text(&path).and_then(|text| toml_text::parse(&text));
        match parsed.and_then(|settings| last.check(config, &settings).map(|()| settings)) {
            Ok(settings) if is_as_rendered => Ok(Some(settings)),
            Ok(settings) => upgrade::edited_settings(last, config, settings),
            Err(error) => {
                self.warnings.push(format!(
                    "`{}` has edits that no other host gets, because it is invalid: {error:#}",
                    tree.path(&path).display()
                ));
                Ok(None)
            }
        }
    }

    /// Takes over the files that the operator has added to a role's directories, or changed there.
    fn adopt_files(
        &mut self,
        tree: &FileTree<'_>,
        last: &Renderer<'_>,
        role: Role,
        hosts: &[&Host],
    ) -> anyhow::Result<()> {
        let mut by_name: BTreeMap<String, Vec<_>> = BTreeMap::new();
        for host in hosts {
            for name in tree.list(&host.role_directory(role), Listing::Files)? {
                if let Some(bytes) = edited_file(tree, last, host, role, &name)? {
                    by_name.entry(name).or_default().push((host, bytes));
                }
            }
        }

        for (name, copies) in by_name {
            let mut is_shared = copies.len() == hosts.len();
            for (host, bytes) in &copies {
                let own = Layers::of(host, role).own_directory();
                is_shared &= copies.iter().all(|(_, other)| other == bytes);
                is_shared &= !tree.has(&format!("{own}/{name}"))?;
            }

            for (host, bytes) in copies {
                let layers = Layers::of(host, role);
                let directory = if is_shared {
                    layers.shared_directory()
                } else {
                    layers.own_directory()
                };
                let source = format!("{directory}/{name}");
                self.adopted
                    .push((host.file(role, &name), format!("`{source}`")));
                self.sources.insert(source, bytes);
            }
        }
        Ok(())
    }

    /// Writes the new contents of `files/`.
    pub(super) fn store_files(&self, tree: &mut FileTree<'_>) -> anyhow::Result<()> {
        for (path, bytes) in &self.sources {
            tree.retire(path)?;
            tree.replace(path, &**bytes)?;
        }
        Ok(())
    }

    /// Lets the run update the edited files, once the description and `files/` have their edits.
    /// `retired` lists the directories that the run is about to retire whole.
    pub(super) fn release_files(
        self,
        tree: &mut FileTree<'_>,
        retired: &[String],
    ) -> anyhow::Result<()> {
        for (name, place) in self.adopted {
            // Only the copy keeps the comments.
            let is_retired = retired
                .iter()
                .any(|directory| Path::new(&name).starts_with(directory));
            if !is_retired && name.rsplit('.').next() == Some("toml") {
                tree.keep_copy(&name)?;
            }
            tree.accept(&name)?;

            let path = tree.path(&name);
            tree.notes.push(format!(
                "what you set in `{}` is now in {place}",
                path.display()
            ));
        }
        tree.warnings.extend(self.warnings);
        Ok(())
    }
}

/// Returns what `files/` needs to produce a file of the operator's, if it does not have that yet.
fn edited_file(
    tree: &FileTree<'_>,
    last: &Renderer<'_>,
    host: &Host,
    role: Role,
    name: &str,
) -> anyhow::Result<Option<Bytes>> {
    let path = host.file(role, name);
    let is_unused = name == ENVIRONMENT && last.plan.platform != Platform::Systemd;
    if is_unused || last.provides(host, role, name) || !tree.is_edited(&path)? {
        return Ok(None);
    }

    let rendered = last.own_files(tree, host, role)?.remove(name);
    let is_unchanged = rendered.is_none_or(|bytes| tree.was_written(&path, &*bytes));
    if !is_unchanged || tree.has(&format!("proposed/{path}"))? {
        return Ok(None);
    }
    if name != ENVIRONMENT {
        return tree.bytes(&path).map(Some);
    }

    // A later line can change an inherited variable, but not take it away.
    let text = tree.text(&path)?;
    let inherited = last.inherited_environment(tree, host, role)?;
    let present = variables(&text);
    if !variables(&inherited)
        .keys()
        .all(|name| present.contains_key(name))
    {
        return Ok(None);
    }

    let is_own = |line: &&str| inherited.lines().all(|other| other != *line);
    let own: String = text
        .lines()
        .filter(is_own)
        .flat_map(|line| [line, "\n"])
        .collect();
    Ok(Some(Zeroizing::new(own.into_bytes())))
}

/// Hands the settings of a lost host to the one that replaces it under another name. Returns a
/// warning if they had the old one's addresses.
pub(super) fn hand_over_settings(
    description: &mut Description,
    old: &str,
    new: &str,
) -> Option<String> {
    let entry = description.take(&[HOSTS, old]);
    description.set(&[HOSTS, new], entry);

    let mut dropped = Vec::new();
    for role in Role::ALL {
        let path = [HOSTS, new, role.name()];
        let mut settings = description.take(&path);
        for (key, value) in overlay::take_addresses(&mut settings) {
            dropped.push(format!("`{}.{key} = {value}`", role.name()));
        }
        description.set(&path, settings);
    }

    if dropped.is_empty() {
        return None;
    }
    Some(format!(
        "{new} does not get the addresses that you set for {old}: {}",
        dropped.join(", ")
    ))
}

/// Moves or retires the own files of the hosts that have left.
pub(super) fn hand_over_files(
    tree: &mut FileTree<'_>,
    before: &Plan,
    plan: &Plan,
    replaced: &[(String, String)],
) -> anyhow::Result<()> {
    let directory = |host: &str| format!("{FILES}/{HOSTS}/{host}");
    for (old, new) in replaced {
        if old != new && tree.has(&directory(old))? {
            tree.rename(&directory(old), &directory(new))?;
        }
    }

    for host in &before.hosts {
        if plan.host(&host.name).is_none() {
            warn_of_retired_edits(tree, &directory(&host.name))?;
            tree.retire(&directory(&host.name))?;
        }
    }
    Ok(())
}

/// Warns of each edit at or under a path that is about to be retired.
pub(super) fn warn_of_retired_edits(tree: &mut FileTree<'_>, name: &str) -> anyhow::Result<()> {
    if tree.path(name).is_dir() {
        for kind in [Listing::Files, Listing::Directories] {
            for child in tree.list(name, kind)? {
                warn_of_retired_edits(tree, &format!("{name}/{child}"))?;
            }
        }
        return Ok(());
    }

    // A run creates these once, and keeps no digest of them.
    let file = name.rsplit('/').next().unwrap_or_default();
    let is_secret =
        tree.written.tokens.contains_key(name) || matches!(file, "tls.key" | "node.key");
    let path = tree.path(name);
    if tree.written.originals.contains(name) {
        let warning =
            "is under `retired/`: keep it, because only it decrypts its tenant's contents";
        tree.warnings
            .push(format!("`{}` {warning}", path.display()));
    } else if !is_secret && tree.is_edited(name)? {
        tree.warnings.push(format!(
            "`{}` was your own or had your edits, and no host gets it now: it is under `retired/`",
            path.display()
        ));
    }
    Ok(())
}
