//! Issues, retires and rotates the tokens of a deployment, and keeps the token file in step.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::Context as _;
use candor_node::api::tokens::{Tokens, new_token, token_line};
use candor_services::secrets::fill_random;

use super::configs::BACKUP_TOKEN;
use super::credentials::{METRICS_TOKEN, TOKENS};
use super::plan::{Grant, OFFICER, OPERATORS, Plan, Role};
use super::tree::{FileTree, Step};

/// The directory that holds the new tokens of a rotation, each under the path that it will get.
pub(super) const NEXT_TOKENS: &str = "next-tokens";
const UNTIL: &str = "until=";

/// Returns the IDs of the tokens that a cluster accepts, given its operator's client configuration.
pub type ListActiveTokens = fn(&Path) -> anyhow::Result<Vec<String>>;

/// A token that the deployment needs.
struct TokenFile<'a> {
    path: String,
    actor: &'a str,
    grant: Grant<'a>,
    /// An application's file may be deleted once the application has it.
    is_handed_out: bool,
}

fn needed(plan: &Plan) -> Vec<TokenFile<'_>> {
    let file = |path: &str, actor, grant| TokenFile {
        path: path.to_owned(),
        actor,
        grant,
        is_handed_out: false,
    };

    let operator = Grant::new(OPERATORS, "operate,admin,audit-all");
    let mut files = vec![file("operator/operator.token", "operator", operator)];
    for tenant in plan.tenants() {
        let officer = Grant::new(tenant.name, "read,write,audit");
        files.push(file(&tenant.file("token"), OFFICER, officer));
    }
    files.push(file(
        METRICS_TOKEN,
        "prometheus",
        Grant::new(OPERATORS, "metrics"),
    ));

    for tenant in plan.tenants() {
        for name in tenant.applications {
            let path = format!("{}/{name}.token", tenant.applications_directory);
            files.push(TokenFile {
                is_handed_out: true,
                ..file(&path, name, Grant::new(tenant.name, "gateway"))
            });
        }
    }

    for host in &plan.hosts {
        for &role in &host.roles {
            let path = if role == Role::Backup && plan.anchor_backs_up(host) {
                host.file(Role::Anchor, BACKUP_TOKEN)
            } else {
                host.file(role, "token")
            };
            files.extend(
                role.grant(plan, host)
                    .map(|grant| file(&path, role.name(), grant)),
            );
        }
    }
    files
}

/// Notes the rights and limits that the operator has given the services, for their later tokens.
pub(super) fn remember_grants(tree: &mut FileTree<'_>) -> anyhow::Result<()> {
    let text = tree.text(TOKENS)?;
    let hashes = hashes_under(tree, "hosts");
    let mut grants = BTreeMap::new();
    for line in text.lines().filter(|line| hashes.contains(hash_in(line))) {
        let words: Vec<_> = line.split_ascii_whitespace().collect();
        let [_, tenant, actor, rest @ ..] = words.as_slice() else {
            continue;
        };

        let grant = Some(without_expiry(rest.iter().copied()));
        let known = grants
            .entry(format!("{tenant} {actor}"))
            .or_insert(grant.clone());
        if *known != grant {
            *known = None;
        }
    }

    tree.written.grants.extend(grants);
    Ok(())
}

/// Takes the tokens at or under a path out of the token file, and retires the path.
pub(super) fn retire(tree: &mut FileTree<'_>, path: &str) -> anyhow::Result<()> {
    let hashes = hashes_under(tree, path);
    remove_lines(tree, &hashes)?;
    tree.retire(&format!("{NEXT_TOKENS}/{path}"))?;
    tree.retire(path)
}

/// Creates the missing tokens, and retires those that are no longer needed. One that exists stays as
/// it is, even if it has been revoked.
pub(super) fn issue(tree: &mut FileTree<'_>, plan: &Plan) -> anyhow::Result<()> {
    let invalid = format!("`{}`", tree.path(TOKENS).display());
    Tokens::parse(&tree.text(TOKENS)?).context(invalid)?;

    let files = needed(plan);
    let known: Vec<_> = tree.written.tokens.keys().cloned().collect();
    for path in known {
        if files.iter().all(|file| file.path != path) {
            retire(tree, &path)?;
        }
    }

    for TokenFile {
        path,
        actor,
        grant,
        is_handed_out,
    } in files
    {
        if is_handed_out && tree.written.tokens.contains_key(&path) {
            continue;
        }

        if !tree.has(&path)? {
            let holder = format!("{} {actor}", grant.tenant);
            let remembered = tree.written.grants.get(&holder).cloned();
            if remembered == Some(None) {
                tree.warnings.push(format!(
                    "you gave the tokens of `{actor}` different rights, and the new one in `{path}` \
                     has the usual ones: see `{TOKENS}`"
                ));
            }

            let rights = remembered.flatten().unwrap_or(grant.rights.to_owned());
            create(tree, &path, &format!("{holder} {rights}"))?;
        }
        note_hash(tree, &path, &path)?;
    }
    Ok(())
}

/// Has the next rotation end a token that `candor serve` made, which gets no successor.
pub(super) fn inherit(tree: &mut FileTree<'_>, token: &str) {
    tree.written.outgoing_tokens.insert(hash_of(token));
}

/// Takes a step of the rotation. Each can be repeated. With `active_ids`, no other token is replaced.
pub(super) fn rotate(
    tree: &mut FileTree<'_>,
    step: Step,
    active_ids: Option<&[String]>,
) -> anyhow::Result<()> {
    for (path, hashes) in tree.written.tokens.clone() {
        let next = format!("{NEXT_TOKENS}/{path}");
        if let Some(ids) = active_ids
            && let Some(present) = present_hash(tree, &next, &hashes)?
            && !ids.iter().any(|id| present.starts_with(id.as_str()))
        {
            withhold_next(tree, &path, &next, hashes, &present)?;
            continue;
        }

        match step {
            Step::Start => create_next(tree, &path, &next, hashes)?,
            Step::Switch if tree.has(&next)? => {
                if tree.has(&path)? {
                    tree.keep_copy(&path)?;
                }
                tree.rename(&next, &path)?;
            }
            Step::Switch | Step::Finish => {}
        }
    }

    match step {
        // While this directory is offline, the later steps would end tokens without a successor.
        Step::Start => {
            tree.written.originals.insert(NEXT_TOKENS.to_owned());
            warn_of_inherited(tree)?;
            tree.written.replaces_revoked = active_ids.is_none();
        }
        Step::Switch => tree.retire(NEXT_TOKENS)?,
        Step::Finish => end_outgoing(tree)?,
    }
    tree.written.token_rotation = Some(step);
    Ok(())
}

/// Returns the hash of the newest of these tokens that the token file has, apart from the successor.
fn present_hash(
    tree: &FileTree<'_>,
    next: &str,
    hashes: &BTreeSet<String>,
) -> anyhow::Result<Option<String>> {
    let mut candidates = hashes.clone();
    if tree.has(next)? {
        candidates.remove(&hash_of(tree.text(next)?.trim()));
    }

    let text = tree.text(TOKENS)?;
    let mut listed = text.lines().map(hash_in);
    let present = listed.rfind(|hash| candidates.contains(*hash));
    Ok(present.map(str::to_owned))
}

/// Leaves a token without a successor, and withdraws one that it already has.
fn withhold_next(
    tree: &mut FileTree<'_>,
    path: &str,
    next: &str,
    hashes: BTreeSet<String>,
    present: &str,
) -> anyhow::Result<()> {
    if tree.has(next)? {
        let successor = hash_of(tree.text(next)?.trim());
        remove_lines(tree, &BTreeSet::from([successor]))?;
        tree.retire(next)?;
    }

    // The holder's earlier tokens end. This one keeps its line, from which a later rotation can
    // take the rights.
    tree.written.outgoing_tokens.extend(hashes);
    tree.written.outgoing_tokens.remove(present);
    tree.warnings.push(format!(
        "`{path}` gets no successor, because its token is revoked, expired or not installed: to \
         give it one, start a rotation with `--replace-revoked`"
    ));
    Ok(())
}

fn warn_of_inherited(tree: &mut FileTree<'_>) -> anyhow::Result<()> {
    let issued = hashes_under(tree, "");
    let text = tree.text(TOKENS)?;
    let actors: Vec<_> = text
        .lines()
        .filter(|line| tree.written.outgoing_tokens.contains(hash_in(line)))
        .filter(|line| !issued.contains(hash_in(line)))
        .filter_map(|line| line.split_ascii_whitespace().nth(2))
        .collect();

    if !actors.is_empty() {
        tree.warnings.push(format!(
            "`finish` also ends the tokens that `candor serve` made, and they get no successors: {}",
            actors.join(", ")
        ));
    }
    Ok(())
}

fn end_outgoing(tree: &mut FileTree<'_>) -> anyhow::Result<()> {
    let mut outgoing = tree.written.outgoing_tokens.clone();
    for path in tree.written.tokens.keys() {
        if tree.has(path)? && outgoing.remove(&hash_of(tree.text(path)?.trim())) {
            tree.warnings.push(format!(
                "`{path}` has its old token again, which stays valid"
            ));
        }
    }

    remove_lines(tree, &outgoing)?;
    for hashes in tree.written.tokens.values_mut() {
        hashes.retain(|hash| !outgoing.contains(hash));
    }
    tree.written.outgoing_tokens.clear();
    Ok(())
}

/// Creates the successor of a token, with its rights and limits.
fn create_next(
    tree: &mut FileTree<'_>,
    path: &str,
    next: &str,
    mut hashes: BTreeSet<String>,
) -> anyhow::Result<()> {
    if !tree.has(next)? {
        let text = tree.text(TOKENS)?;
        // A token whose line the operator has deleted does not come back.
        let Some(line) = text.lines().rfind(|line| hashes.contains(hash_in(line))) else {
            return Ok(());
        };
        if line.contains(UNTIL) {
            let note =
                format!("the next token for `{path}` does not expire, unlike the present one");
            tree.warnings.push(note);
        }
        create(
            tree,
            next,
            &without_expiry(line.split_ascii_whitespace().skip(1)),
        )?;
    }

    hashes.remove(&note_hash(tree, path, next)?);
    tree.written.outgoing_tokens.extend(hashes);
    Ok(())
}

/// Creates a token. `grant` is its line in the token file, without the hash.
fn create(tree: &mut FileTree<'_>, path: &str, grant: &str) -> anyhow::Result<()> {
    let mut random = [0; 32];
    fill_random(&mut random);
    let token = new_token(random);

    let text = tree.text(TOKENS)?;
    let lines: String = text.lines().flat_map(|line| [line, "\n"]).collect();
    // The hash comes first: without its token it is harmless, and the next run starts over.
    tree.replace(TOKENS, format!("{lines}{} {grant}\n", hash_of(&token)))?;
    tree.create(path, &format!("{token}\n"))
}

/// Notes that the token in `file` belongs to `path`, and returns its hash.
fn note_hash(tree: &mut FileTree<'_>, path: &str, file: &str) -> anyhow::Result<String> {
    let hash = hash_of(tree.text(file)?.trim());
    let hashes = tree.written.tokens.entry(path.to_owned()).or_default();
    hashes.insert(hash.clone());
    Ok(hash)
}

fn remove_lines(tree: &mut FileTree<'_>, hashes: &BTreeSet<String>) -> anyhow::Result<()> {
    let text = tree.text(TOKENS)?;
    let lines = text.split_inclusive('\n');
    let remaining: String = lines
        .filter(|line| !hashes.contains(hash_in(line)))
        .collect();
    if remaining != *text {
        tree.replace(TOKENS, remaining)?;
    }
    Ok(())
}

fn hashes_under(tree: &FileTree<'_>, directory: &str) -> BTreeSet<String> {
    let tokens = tree.written.tokens.iter();
    let inside = tokens.filter(|(path, _)| Path::new(path).starts_with(directory));
    inside
        .flat_map(|(_, hashes)| hashes.iter().cloned())
        .collect()
}

fn without_expiry<'a>(words: impl Iterator<Item = &'a str>) -> String {
    let kept: Vec<_> = words.filter(|word| !word.starts_with(UNTIL)).collect();
    kept.join(" ")
}

fn hash_of(token: &str) -> String {
    hash_in(&token_line(token, "", "", &[])).to_owned()
}

/// Returns the hash with which a line of the token file starts.
fn hash_in(line: &str) -> &str {
    line.split_ascii_whitespace().next().unwrap_or_default()
}
