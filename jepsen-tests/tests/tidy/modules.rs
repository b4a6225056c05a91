//! Checks that the modules of each crate have no import cycles.
//!
//! The rule applies to siblings at each depth, each including its descendants. A module and its
//! parent may import each other. Imports are parsed from the text: `use` and inline paths that
//! start with `crate`, `self` or `super`.

use std::collections::{BTreeMap, BTreeSet};

/// A module path from the crate's root, which is the empty path.
type Path = Vec<String>;
/// Maps each pair of importer and imported module to a module that contains such an import.
type Imports = BTreeMap<(String, String), String>;

#[test]
fn modules_have_no_import_cycles() {
    let mut crates: BTreeMap<String, BTreeMap<Path, String>> = BTreeMap::new();
    for (path, text) in super::sources("rs") {
        if let Some((folder, file)) = path.split_once("/src/") {
            let modules = crates.entry(folder.to_owned()).or_default();
            modules.entry(module_of(file)).or_default().push_str(&text);
        }
    }

    assert!(crates.len() > 5, "only {} crates were read", crates.len());
    let cycles: Vec<_> = crates
        .iter()
        .flat_map(|(name, modules)| {
            let results = cycles(modules);
            results
                .into_iter()
                .map(move |cycle| format!("{name}: {cycle}"))
        })
        .collect();
    assert!(cycles.is_empty(), "\n{}", cycles.join("\n"));
}

#[test]
fn a_cycle_is_found_through_directories_braces_and_re_exports() {
    let source = |module: &str, text: &str| (path(module), text.to_owned());
    let mut modules = BTreeMap::from([
        source(
            "",
            "mod a; mod b; pub use b::deep::{Thing, Other as Another};",
        ),
        source("a", "use crate::{Another, c};"),
        source("b", "mod deep;"),
        source("b::deep", "fn f() { let _ = super::super::c::new(); }"),
        source("c", "#[cfg(test)] use crate::a;"),
    ]);
    assert_eq!(cycles(&modules), Vec::<String>::new());
    modules.extend([source(
        "c",
        "use std::{fmt, io}; use super::{\n  d,\n  a::Part,\n};",
    )]);

    let results = cycles(&modules);
    assert_eq!(results.len(), 1, "{results:?}");
    for part in ["a -> b (a)", "b -> c (b::deep)", "c -> a (c)"] {
        assert!(results[0].contains(part), "`{part}` is not in {results:?}");
    }
}

/// Lists each cycle among siblings, with the imports that form it.
fn cycles(modules: &BTreeMap<Path, String>) -> Vec<String> {
    let parents: BTreeSet<&[String]> = modules
        .keys()
        .flat_map(|module| (0..module.len()).map(|depth| &module[..depth]))
        .collect();
    let exports = exports(modules);
    let mut uses = Vec::new();
    for (module, text) in modules.iter().filter(|(module, _)| !is_test(module)) {
        for used in paths_in(text, module) {
            uses.push((module, home(used, modules, &exports)));
        }
    }

    let mut results = Vec::new();
    for parent in parents {
        let child = |path: &Path| path.strip_prefix(parent)?.first().cloned();
        let mut imports = Imports::new();
        for (from, to) in &uses {
            if let (Some(one), Some(other)) = (child(from), child(to))
                && one != other
            {
                imports
                    .entry((one, other))
                    .or_insert_with(|| from.join("::"));
            }
        }

        let within = |(one, other): &(String, String)| reaches(&imports, other, one);
        let cycle: Vec<String> = imports
            .iter()
            .filter(|(pair, _)| within(pair))
            .map(|((one, other), by)| format!("{one} -> {other} ({by})"))
            .collect();
        if !cycle.is_empty() {
            results.push(cycle.join(", "));
        }
    }
    results
}

fn reaches(imports: &Imports, from: &str, to: &str) -> bool {
    let mut seen = BTreeSet::new();
    let mut next = vec![from];
    while let Some(at) = next.pop() {
        if at == to {
            return true;
        }
        if seen.insert(at) {
            let onward = imports.keys().filter(|(one, _)| one == at);
            next.extend(onward.map(|(_, other)| other.as_str()));
        }
    }
    false
}

/// Resolves a path to the module that defines its item, following re-exports.
fn home(mut used: Path, modules: &BTreeMap<Path, String>, exports: &BTreeMap<Path, Path>) -> Path {
    for _ in 0..8 {
        let known = (0..=used.len())
            .rev()
            .find(|end| modules.contains_key(&used[..*end]));
        let known = known.unwrap_or_default();
        let moved = used.get(..=known).and_then(|name| exports.get(name));
        let Some(moved) = moved.filter(|moved| !moved.starts_with(&used[..=known])) else {
            used.truncate(known);
            return used;
        };
        used.splice(..=known, moved.iter().cloned());
    }
    used
}

/// Maps each re-exported name to its origin.
fn exports(modules: &BTreeMap<Path, String>) -> BTreeMap<Path, Path> {
    let mut exports = BTreeMap::new();
    for (module, text) in modules {
        let code = code_of(text);
        for (at, _) in code.match_indices("pub") {
            let rest = code[at + 3..].trim_start();
            let rest = match rest.strip_prefix('(') {
                Some(inside) => inside
                    .split_once(')')
                    .map_or("", |(_, rest)| rest.trim_start()),
                None => rest,
            };
            let Some(tree) = rest.strip_prefix("use ") else {
                continue;
            };

            for (names, called) in leaves(tree) {
                let mut exported = module.clone();
                exported.push(called);
                exports.insert(exported, absolute(names, module));
            }
        }
    }
    exports
}

/// Lists all paths in a module's code that start within this crate.
fn paths_in(text: &str, module: &Path) -> Vec<Path> {
    let code = code_of(text);
    let mut results = Vec::new();
    for start in ["crate::", "self::", "super::"] {
        for (at, _) in code.match_indices(start) {
            let before = code[..at].chars().next_back();
            let inner = before.is_some_and(|c| c.is_alphanumeric() || "_:$".contains(c));
            if !inner {
                let leaves = leaves(&code[at..]).into_iter();
                results.extend(leaves.map(|(names, _)| absolute(names, module)));
            }
        }
    }
    results
}

/// Expands a use tree such as `a::{b, c::{d as e}}` into paths, each with the name that it binds.
fn leaves(tree: &str) -> Vec<(Path, String)> {
    let mut results = Vec::new();
    let mut prefix = Path::new();
    let mut outer: Vec<usize> = Vec::new();
    let mut rest = tree;
    loop {
        rest = rest.trim_start();
        let end = rest.find(|c: char| !c.is_alphanumeric() && c != '_' && c != '*');
        let (name, after) = rest.split_at(end.unwrap_or(rest.len()));
        if !name.is_empty() {
            prefix.push(name.to_owned());
        }

        rest = after;
        if let Some(deeper) = rest.strip_prefix("::") {
            rest = deeper;
            continue;
        }
        if let Some(group) = rest.strip_prefix('{') {
            outer.push(prefix.len());
            rest = group;
            continue;
        }

        if !name.is_empty() {
            let other = rest.trim_start().strip_prefix("as ");
            let other = other.and_then(|other| other.split([',', '}', ';', ' ']).next());
            results.push((prefix.clone(), other.unwrap_or(name).trim().to_owned()));
        }

        // Move to the next element of the innermost group, or leave the group.
        loop {
            let Some(length) = outer.last().copied() else {
                return results;
            };

            prefix.truncate(length);
            let Some(at) = rest.find([',', '}', ';']) else {
                return results;
            };
            let mark = rest.as_bytes()[at];
            let after = &rest[at + 1..];
            rest = after;
            match mark {
                b',' => break,
                b'}' => outer.truncate(outer.len() - 1),
                _ => return results,
            }
        }
    }
}

fn absolute(names: Path, module: &Path) -> Path {
    let mut path = module.clone();
    for name in names {
        match name.as_str() {
            "crate" => path.clear(),
            "self" | "*" => {}
            "super" => path.truncate(path.len().saturating_sub(1)),
            _ => path.push(name),
        }
    }
    path
}

/// Strips comments and inline tests.
fn code_of(text: &str) -> String {
    let lines = super::code_lines(text).map(|(_, line)| line.split(" // ").next().unwrap_or(line));
    lines.collect::<Vec<_>>().join("\n")
}

fn is_test(module: &Path) -> bool {
    let names = ["tests", "testing", "fixture"];
    module.iter().any(|name| names.contains(&name.as_str()))
}

fn module_of(file: &str) -> Path {
    let mut path = path(&file.trim_end_matches(".rs").replace('/', "::"));
    if ["lib", "main", "mod"].contains(&path.last().map_or("", String::as_str)) {
        path.pop();
    }
    path
}

fn path(text: &str) -> Path {
    text.split("::")
        .filter(|name| !name.is_empty())
        .map(str::to_owned)
        .collect()
}
