//! Project rules that the compiler does not enforce: dependency direction, I/O boundaries, file
//! sizes, and the lists of invariants and error codes.
//!
//! The checks are plain text searches over the source tree, so each failure points to one line.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use walkdir::{DirEntry, WalkDir};

mod idioms;
mod links;
mod modules;

/// The workspace crates that each workspace crate may have as normal dependencies, beside
/// `candor-macros`.
const DIRECTION: &[(&str, &[&str])] = &[
    ("candor-macros", &[]),
    ("candor-ledger-tests", &[]),
    ("candor-mock-upstream", &["candor-runtime"]),
    ("candor-proto", &[]),
    ("candor-verify", &[]),
    ("candor-ledger", &["candor-verify"]),
    ("candor-report", &["candor-ledger", "candor-records"]),
    ("candor-verifier", &["candor-report", "candor-verify"]),
    (
        "candor-node",
        &[
            "candor-proto",
            "candor-ledger",
            "candor-schemas",
            "candor-storage",
        ],
    ),
    ("candor-schemas", &[]),
    (
        "candor-sample",
        &["candor-client", "candor-ledger", "candor-records"],
    ),
    ("candor-records", &["candor-ledger", "candor-schemas"]),
    ("candor-storage", &["candor-ledger"]),
    ("candor-runtime", &["candor-ledger"]),
    (
        "candor-client",
        &[
            "candor-proto",
            "candor-ledger",
            "candor-records",
            "candor-report",
            "candor-runtime",
            "candor-storage",
        ],
    ),
    (
        "candor-console",
        &[
            "candor-audit",
            "candor-client",
            "candor-ledger",
            "candor-records",
            "candor-report",
            "candor-runtime",
            "candor-storage",
        ],
    ),
    (
        "candor-journal",
        &[
            "candor-client",
            "candor-ledger",
            "candor-records",
            "candor-runtime",
            "candor-storage",
        ],
    ),
    (
        "candor-gateway",
        &[
            "candor-client",
            "candor-journal",
            "candor-ledger",
            "candor-mock-upstream",
            "candor-records",
            "candor-runtime",
            "candor-storage",
        ],
    ),
    (
        "candor-python",
        &[
            "candor-runtime",
            "candor-client",
            "candor-journal",
            "candor-ledger",
            "candor-records",
        ],
    ),
    (
        "candor-services",
        &[
            "candor-audit",
            "candor-client",
            "candor-ledger",
            "candor-node",
            "candor-proto",
            "candor-runtime",
            "candor-storage",
        ],
    ),
    (
        "candor-local",
        &[
            "candor-admin",
            "candor-client",
            "candor-gateway",
            "candor-ledger",
            "candor-mock-upstream",
            "candor-node",
            "candor-records",
            "candor-report",
            "candor-runtime",
            "candor-sample",
            "candor-services",
            "candor-storage",
        ],
    ),
    (
        "candor-admin",
        &[
            "candor-audit",
            "candor-client",
            "candor-ledger",
            "candor-node",
            "candor-records",
            "candor-runtime",
            "candor-services",
            "candor-storage",
        ],
    ),
    (
        "candor-import",
        &[
            "candor-client",
            "candor-ledger",
            "candor-records",
            "candor-runtime",
            "candor-services",
        ],
    ),
    (
        "candor",
        &[
            "candor-admin",
            "candor-import",
            "candor-audit",
            "candor-client",
            "candor-gateway",
            "candor-journal",
            "candor-ledger",
            "candor-local",
            "candor-node",
            "candor-records",
            "candor-runtime",
            "candor-services",
            "candor-storage",
        ],
    ),
    (
        "candor-audit",
        &[
            "candor-ledger",
            "candor-client",
            "candor-records",
            "candor-report",
            "candor-runtime",
            "candor-storage",
        ],
    ),
    (
        "candor-jepsen",
        &[
            "candor-client",
            "candor-ledger",
            "candor-local",
            "candor-node",
            "candor-proto",
            "candor-runtime",
        ],
    ),
    (
        "candor-test-support",
        &["candor-client", "candor-ledger", "candor-proto"],
    ),
    (
        "candor-fuzz",
        &[
            "candor-audit",
            "candor-gateway",
            "candor-journal",
            "candor-ledger",
            "candor-node",
            "candor-records",
            "candor-report",
        ],
    ),
    (
        "candor-sim",
        &[
            "candor-client",
            "candor-jepsen",
            "candor-ledger",
            "candor-node",
            "candor-proto",
        ],
    ),
];
/// The folders with crates, from the bottom up. `client` itself is the SDK.
const LAYERS: &[&str] = &[
    "ledger",
    "proto",
    "node",
    "client",
    "client/sample",
    "client/journal",
    "client/auditor",
    "client/gateway",
    "client/python",
    "client/console",
    "client/services",
    "client/cli",
    "jepsen-tests",
];
const TOP_LEVEL: &[&str] = &[
    ".ci",
    ".github",
    "README.md",
    "client",
    "deploy",
    "docs",
    "jepsen-tests",
    "ledger",
    "node",
    "proto",
];
/// The maximum number of crates in the trusted core, including itself and macros.
const CORE_CRATES_MAX: usize = 60;
const FILE_LINES_MAX: usize = 1_000;
const BLOB_BYTES_MAX: u64 = 512 * 1024;
/// I/O and runtime APIs that the node may only use in `node/src/env/`.
const NODE_SEAM: [&str; 12] = [
    "std::fs",
    "tokio::fs",
    "tokio::net",
    "std::net::Tcp",
    "std::thread",
    "SystemTime",
    "tokio::spawn",
    "spawn_blocking",
    "Handle::current",
    "std::env::var",
    ".exists()",
    "read_dir(",
];
const LEDGER_BANS: [&str; 9] = [
    "std::fs",
    "std::env",
    "std::thread",
    "std::time",
    "tokio",
    "tonic",
    "tracing",
    "HashMap",
    "HashSet",
];

#[test]
fn dependencies_point_one_way() {
    let tree = metadata();
    let allowed: BTreeMap<_, _> = DIRECTION.iter().copied().collect();
    for package in tree["packages"].as_array().unwrap() {
        let name = package["name"].as_str().unwrap();
        let may = allowed
            .get(name)
            .unwrap_or_else(|| panic!("`{name}` is missing from DIRECTION"));
        for dependency in package["dependencies"].as_array().unwrap() {
            let on = dependency["name"].as_str().unwrap();
            let normal = dependency["kind"].is_null();
            assert!(
                !normal || !allowed.contains_key(on) || may.contains(&on) || on == "candor-macros",
                "`{name}` must not depend on `{on}`"
            );
        }
    }
}

#[test]
fn no_import_runs_upwards_between_folders() {
    let tree = metadata();
    let root = tree["workspace_root"].as_str().unwrap();
    let layer_of = |path: &str| {
        let path = Path::new(path).strip_prefix(root).unwrap();
        // A folder is listed after its parent, so the last match is the closest.
        let layer = LAYERS.iter().rposition(|folder| path.starts_with(folder));
        layer.unwrap()
    };

    let mut seen = 0;
    for package in tree["packages"].as_array().unwrap() {
        let name = &package["name"];
        let layer = layer_of(package["manifest_path"].as_str().unwrap());
        for dependency in package["dependencies"].as_array().unwrap() {
            let on = &dependency["name"];
            // The tests of any crate may use the samples and mocks.
            if dependency["kind"] == "dev" && on == "candor-test-support" {
                continue;
            }

            if let Some(path) = dependency["path"].as_str() {
                seen += 1;
                assert!(layer_of(path) <= layer, "{name} must not depend on {on}");
            }
        }
    }
    assert!(seen > 50, "only {seen} dependencies were read");
}

#[test]
fn the_trusted_core_stays_small_enough_to_trust() {
    let output = cargo(&[
        "tree",
        "-p",
        "candor-verify",
        "-e",
        "normal",
        "--prefix",
        "none",
    ]);
    let crates: BTreeSet<&str> = output
        .lines()
        .filter_map(|line| line.split_whitespace().next())
        .collect();
    assert!(crates.len() > 5, "cargo tree printed nothing to count");
    assert!(
        crates.len() <= CORE_CRATES_MAX,
        "{} crates in the core's tree, at most {CORE_CRATES_MAX}",
        crates.len()
    );
}

#[test]
fn both_commands_of_the_readme_build_dependencies_with_the_same_features() {
    let features = |selection: &[&str]| -> BTreeSet<String> {
        let format = ["tree", "--prefix", "none", "--format", "{p} {f}"];
        let tree = cargo(&[&format, selection].concat()).replace(" (*)", "");
        tree.lines().map(str::to_owned).collect()
    };
    let run = features(&["--edges", "normal"]);
    let test = features(&["--workspace", "--edges", "normal,dev"]);
    assert!(run.len() > 100, "cargo tree printed nothing to compare");

    let twice: Vec<_> = run.difference(&test).collect();
    assert!(
        twice.is_empty(),
        "the tests add features to {twice:#?}: add them in jepsen-tests/Cargo.toml"
    );

    // Cargo compiles a crate of build scripts or macros with other flags once a program links it too.
    // `cargo run` takes the features of all default members, but links only `candor`.
    let built = features(&["-p", "candor", "--edges", "normal,build"]);
    let linked = features(&["-p", "candor", "--edges", "normal,no-proc-macro"]);
    let tested = features(&[
        "--workspace",
        "--exclude=candor-macros",
        "--edges",
        "normal,dev,no-proc-macro",
    ]);
    let twice = &(&built - &linked) & &tested;
    assert!(
        twice.is_empty(),
        "only the tests link {twice:#?}: add them to client/cli/Cargo.toml"
    );
}

/// Needs `git`, which applies the patches.
#[cfg(feature = "outside-tools")]
#[test]
fn bugs_can_still_be_planted() {
    let mut list = Command::new(env!("CARGO_BIN_EXE_candor-jepsen"));
    let list = list
        .args(["mutants", "--list"])
        .output()
        .expect("cannot run `candor-jepsen`");
    let stderr = String::from_utf8_lossy(&list.stderr);
    assert!(list.status.success(), "{stderr}");
}

#[test]
fn io_is_confined_to_the_environment_layer() {
    let mut seen = 0;
    for (path, text) in sources("rs") {
        let in_node = path.starts_with("node/src/") && !path.starts_with("node/src/env/");
        let in_ledger = path.starts_with("ledger/src/") || path.starts_with("ledger/verify/src/");
        let bans: &[&str] = match (in_node, in_ledger) {
            (true, _) => &NODE_SEAM,
            (_, true) => &LEDGER_BANS,
            _ => &[],
        };
        for (number, line) in code_lines(&text) {
            seen += 1;
            for ban in bans {
                assert!(
                    !line.contains(ban),
                    "{path}:{number}: `{ban}` is not allowed here: do I/O through `env`, \
                         outside the ledger crates"
                );
            }

            let outside_consensus = !path.starts_with("node/src/commit/consensus/");
            let ours = path.starts_with("node/src/") || path.starts_with("client/");
            assert!(
                !(ours && outside_consensus && line.contains("openraft::")),
                "{path}:{number}: openraft may only be used in node/src/commit/consensus"
            );
        }
    }
    assert!(seen > 1_000, "too little source was read: {seen} lines");
}

#[test]
fn sources_are_finished_and_of_readable_size() {
    for (path, text) in sources("rs") {
        let lines = text.lines().count();
        assert!(
            lines <= FILE_LINES_MAX,
            "{path}: {lines} lines, at most {FILE_LINES_MAX}"
        );
        for (number, line) in text.lines().enumerate() {
            let here = format!("{path}:{}", number + 1);
            for left in [
                "FIX\u{4d}E",
                "todo\u{21}(",
                "unimplemented\u{21}(",
                "dbg\u{21}(",
            ] {
                assert!(!line.contains(left), "{here}: `{left}` left behind");
            }

            if let Some((_, rest)) = line.split_once(".expect(\"")
                && product(&path)
            {
                assert!(
                    rest.starts_with("invariant:"),
                    "{here}: expect without its invariant"
                );
            }
        }
    }

    for path in files() {
        let bytes = root().join(&path).metadata().map_or(0, |m| m.len());
        assert!(
            bytes <= BLOB_BYTES_MAX,
            "{path}: {bytes} bytes, at most {BLOB_BYTES_MAX}"
        );
    }
}

#[test]
fn every_invariant_is_documented_and_referenced_by_code_and_a_test() {
    let register = read("node/ARCHITECTURE.md");
    let listed = invariants(&register);
    assert_eq!(
        listed,
        (1..=10).collect(),
        "the register lists INV-1 to INV-10"
    );

    let mut in_code = BTreeSet::new();
    let mut in_tests = BTreeSet::new();
    for (path, text) in sources("rs") {
        let tests = path.contains("/tests") || path.ends_with("tests.rs");
        let (code, inline) = match text.split_once("#[cfg(test)]") {
            Some((code, inline)) if !tests => (code, inline),
            _ if tests => ("", text.as_str()),
            _ => (text.as_str(), ""),
        };
        in_code.extend(invariants(code));
        in_tests.extend(invariants(inline));
    }

    for number in listed {
        assert!(in_code.contains(&number), "no code refers to INV-{number}");
        assert!(in_tests.contains(&number), "no test refers to INV-{number}");
    }
}

#[test]
fn every_error_code_is_documented() {
    let register = read("docs/reference/errors.md");
    let codes = read("proto/src/code.rs");
    let mut seen = 0;
    for line in codes.lines() {
        let Some((_, rest)) = line.split_once(" = \"") else {
            continue;
        };
        let Some((code, _)) = rest.split_once('"') else {
            continue;
        };
        if code.bytes().all(|b| b.is_ascii_uppercase() || b == b'_') {
            seen += 1;
            assert!(
                register.contains(&format!("`{code}`")),
                "`{code}` is not in the table"
            );
        }
    }
    assert!(seen > 10, "no error codes were found to check");
}

/// The SDK's codes are the string literals of `Error::code`. The CLI's own are paired with an exit
/// status, in the file that defines `USAGE`.
#[test]
fn every_error_code_of_the_sdk_and_the_cli_is_documented() {
    let page = read("docs/reference/errors.md");
    let mut codes = BTreeSet::new();
    for (path, text) in sources("rs") {
        let (source, prefix) = match text.split_once("pub fn code(&self) -> &str {") {
            Some((_, rest)) if path.starts_with("client/src/") => {
                (rest.split("\n    }\n").next().unwrap(), "\"")
            }
            _ if path.starts_with("client/cli/src/") && text.contains("(\"USAGE\",") => {
                (text.split("#[cfg(test)]").next().unwrap(), "(\"")
            }
            _ => continue,
        };
        let is_code = |text: &&str| {
            !text.is_empty() && text.bytes().all(|b| b.is_ascii_uppercase() || b == b'_')
        };
        let literals = source.split(prefix).filter_map(|s| s.split('"').next());
        codes.extend(literals.filter(is_code).map(str::to_owned));
    }

    assert!(
        codes.contains("UNPROVEN") && codes.contains("FAILED"),
        "the codes of the SDK or of the CLI were not found: {codes:?}"
    );
    for code in codes {
        assert!(
            page.contains(&format!("| `{code}` |")),
            "`{code}` is not documented: add it to CLIENT_CODES in proto/src/code.rs"
        );
    }
}

#[test]
fn proto_fields_carry_their_comments() {
    let mut fields = 0;
    for (path, text) in sources("proto") {
        let mut commented = false;
        for (number, line) in text.lines().enumerate() {
            let line = line.trim();
            let field = line.contains(" = ") && line.ends_with(';') && !line.starts_with("option");
            if field {
                fields += 1;
                assert!(commented, "{path}:{}: `{line}` has no comment", number + 1);
            }
            commented = line.starts_with("//") || (commented && line.is_empty());
        }
    }
    assert!(fields > 50, "only {fields} proto fields were read");
}

fn product(path: &str) -> bool {
    path.contains("/src/") && !path.contains("tests") && !path.starts_with("jepsen-tests/")
}

/// Returns the lines before the file's inline tests, without comments.
fn code_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.split("#[cfg(test)]")
        .next()
        .unwrap_or_default()
        .lines()
        .enumerate()
        .filter(|(_, line)| !line.trim_start().starts_with("//"))
        .map(|(at, line)| (at + 1, line))
}

fn invariants(text: &str) -> BTreeSet<u32> {
    let number = |rest: &str| {
        rest.chars()
            .take_while(char::is_ascii_digit)
            .collect::<String>()
            .parse()
            .ok()
    };
    text.split("INV-").skip(1).filter_map(number).collect()
}

fn sources(extension: &str) -> Vec<(String, String)> {
    files()
        .into_iter()
        .filter(|path| !path.contains("/generated/"))
        .filter(|path| {
            Path::new(path)
                .extension()
                .is_some_and(|actual| actual == extension)
        })
        .map(|path| (path.clone(), read(&path)))
        .collect()
}

/// Lists the project's files, relative to its root. A source archive has no Git to ask.
fn files() -> Vec<String> {
    let root = root();
    let gitignore = read(".gitignore");
    let ignored: Vec<PathBuf> = gitignore
        .lines()
        .filter_map(|line| line.strip_prefix('/'))
        .map(|path| root.join(path))
        .collect();
    let is_source = |entry: &DirEntry| {
        let path = entry.path();
        // Cargo, Ruff and mypy mark their directories with the first file, and `venv` with the second.
        let is_generated = path.join("CACHEDIR.TAG").exists()
            || path.join("pyvenv.cfg").exists()
            || path.ends_with("node_modules");
        !is_generated && !ignored.iter().any(|ignored| ignored == path)
    };

    // The manual's commands leave clusters and exports at the top, so only known names are read.
    TOP_LEVEL
        .iter()
        .flat_map(|name| {
            WalkDir::new(root.join(name))
                .into_iter()
                .filter_entry(is_source)
        })
        .map(|entry| entry.unwrap().into_path())
        .filter(|path| path.is_file())
        .map(|path| path.strip_prefix(&root).unwrap().display().to_string())
        .collect()
}

fn metadata() -> serde_json::Value {
    let text = cargo(&["metadata", "--format-version", "1", "--no-deps"]);
    serde_json::from_str(&text).unwrap()
}

fn cargo(arguments: &[&str]) -> String {
    let output = Command::new(env!("CARGO"))
        .args(arguments)
        .current_dir(root())
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "cargo {arguments:?}: {errors}");
    String::from_utf8(output.stdout).unwrap()
}

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_else(|e| panic!("{path}: {e}"))
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .unwrap()
        .to_path_buf()
}
