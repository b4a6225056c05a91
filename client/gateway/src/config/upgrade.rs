//! Keeps an upgrade from storing prompts, or sharing answers between sessions, unasked.
//!
//! Earlier releases did neither unless a key said so. At its first start, a gateway that ran under
//! one lists the sources that rely on that. Each goes on as it did until its key is set. The list
//! is beside the journal, because a configuration is often read-only.

use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

use candor_client::find_config;
use candor_client::internal::ConfigFile;
use candor_storage::file;

use super::{CacheMode, Settings};
use crate::journal::Journal;

/// The name of the list in the journal's directory. It exists from the first start on.
const UPGRADE_FILE: &str = "kept-by-upgrade";

const HEADER: &str = "\
# Each line names a source that stores no contents, or keeps sessions apart, as it did before an
# upgrade. To choose, set the key that the line names. Deleting the line chooses the default.
";

const TELEMETRY: &str = "store_ingested_content";
const CONTENT: &str = "store_content";
const SESSIONS: &str = "cache_sessions";

/// The lines of the list, such as `store_content route openai`.
#[derive(Clone, Debug, Default)]
pub(super) struct Kept {
    sources: BTreeSet<String>,
}

/// A key of one source.
struct Choice {
    line: String,
    is_stated: bool,
}

impl Kept {
    /// Reads the list, without the choices that have been made. If there is none yet, an older
    /// gateway's gets every choice that is still open.
    fn settle(path: &Path, choices: &[Choice], is_older: bool) -> io::Result<Self> {
        let stored = match fs::read_to_string(path) {
            Ok(text) => Some(parse(&text)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };

        let mut sources = stored.clone().unwrap_or_default();
        for choice in choices {
            if choice.is_stated {
                sources.remove(&choice.line);
            } else if is_older && stored.is_none() {
                sources.insert(choice.line.clone());
            }
        }

        if stored.as_ref() != Some(&sources) {
            let lines: String = sources.iter().flat_map(|line| [line, "\n"]).collect();
            file::create_private_directory(file::parent(path))?;
            file::replace(path, format!("{HEADER}{lines}"))?;
        }
        Ok(Self { sources })
    }

    pub(super) fn withholds_telemetry(&self) -> bool {
        self.sources.contains(TELEMETRY)
    }

    pub(super) fn separates_sessions(&self, route: &str) -> bool {
        self.sources.contains(&route_line(SESSIONS, route))
    }
}

impl Settings {
    /// Applies what an upgrade has kept. It must precede the opening of the journal.
    ///
    /// # Errors
    /// Fails if the list cannot be read or written.
    pub fn apply_upgrade(&mut self) -> Result<(), String> {
        let path = self.folder.join(UPGRADE_FILE);
        // A journal that was lost or moved shows no age.
        let client = find_config(self.client.as_deref());
        let has_older_files =
            self.predates_defaults || client.is_ok_and(|file| ConfigFile::has_retired_keys(&file));
        let is_older = self.version.is_none() && (has_older_files || Journal::exists(&self.folder));
        self.kept = Kept::settle(&path, &self.choices(), is_older)
            .map_err(|error| format!("`{}`: {error}", path.display()))?;

        let kept = &self.kept.sources;
        for route in &mut self.routes {
            route.is_withheld = kept.contains(&route_line(CONTENT, &route.name));
        }
        for server in &mut self.mcp {
            server.is_withheld = kept.contains(&server_line(&server.name));
        }
        Ok(())
    }

    /// Returns a cause and a remedy for each kind of choice that awaits the operator. They name no
    /// route, because anybody may read them.
    pub(crate) fn open_choices(&self) -> Vec<String> {
        let is_withheld = self.routes.iter().any(|route| route.is_withheld)
            || self.mcp.iter().any(|server| server.is_withheld);
        let is_separate = self.routes.iter().any(|route| {
            route.cache != CacheMode::Off && self.kept.separates_sessions(&route.name)
        });

        let mut open = Vec::new();
        for (is_open, cause, key) in [
            (
                is_withheld,
                "a route or an MCP server stores no contents",
                CONTENT,
            ),
            (
                self.kept.withholds_telemetry(),
                "it stores no contents of telemetry",
                TELEMETRY,
            ),
            (
                is_separate,
                "a route's sessions share no cached answers",
                SESSIONS,
            ),
        ] {
            if is_open {
                open.push(format!(
                    "as before its upgrade, {cause}: choose by setting `{key}`; the file \
                     `{UPGRADE_FILE}` beside its journal lists the sources"
                ));
            }
        }
        open
    }

    fn choices(&self) -> Vec<Choice> {
        let mut choices = vec![Choice {
            line: TELEMETRY.to_owned(),
            is_stated: self.store_ingested_content.is_some(),
        }];
        for route in &self.routes {
            choices.push(Choice {
                line: route_line(CONTENT, &route.name),
                is_stated: route.store_content.is_some(),
            });
            choices.push(Choice {
                line: route_line(SESSIONS, &route.name),
                is_stated: route.cache_sessions.or(self.cache_sessions).is_some(),
            });
        }
        choices.extend(self.mcp.iter().map(|server| Choice {
            line: server_line(&server.name),
            is_stated: server.store_content.is_some(),
        }));
        choices
    }
}

/// Returns whether `candor mcp` stores a server's contents. `journal` is the first of its journals,
/// and must not be open yet.
pub(crate) fn stdio_stores_content(
    journal: &Path,
    server: &str,
    stated: Option<bool>,
) -> Result<bool, String> {
    let path = journal.join(UPGRADE_FILE);
    let choice = Choice {
        line: server_line(server),
        is_stated: stated.is_some(),
    };
    let kept = Kept::settle(&path, &[choice], Journal::exists(journal))
        .map_err(|error| format!("`{}`: {error}", path.display()))?;

    let is_withheld = !kept.sources.is_empty();
    if is_withheld {
        tracing::warn!(
            "as before the upgrade, no arguments or results are stored: choose with \
             `--store-content` or `--store-content=false`"
        );
    }
    Ok(stated.unwrap_or(!is_withheld))
}

fn route_line(key: &str, route: &str) -> String {
    format!("{key} route {route}")
}

fn server_line(server: &str) -> String {
    format!("{CONTENT} mcp {server}")
}

fn parse(text: &str) -> BTreeSet<String> {
    let lines = text.lines().map(str::trim);
    let sources = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    sources.map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;
    use crate::config::{CacheSessions, McpSettings};

    const ROUTE: &str = "[[routes]]\nname = 'a'\nupstream = 'http://localhost'\ncache = 'all'\n";
    const SERVER: &str = "[[mcp]]\nname = 'a'\nupstream = 'http://localhost'\n";

    /// Starts a gateway. Returns what it stores and shares, and how many choices it asks for.
    fn start(folder: &Path, text: &str) -> (String, usize) {
        let mut settings = Settings::parse(text).unwrap();
        settings.folder = folder.to_owned();
        settings.apply_upgrade().unwrap();
        drop(Journal::open(folder).unwrap());

        let mut done = Vec::new();
        for route in &settings.routes {
            let is_shared = settings.cache_sessions(route) == CacheSessions::Shared;
            done.extend(
                route
                    .stores_content()
                    .then(|| format!("stores-{}", route.name)),
            );
            done.extend(is_shared.then(|| format!("shares-{}", route.name)));
        }
        let stores_tools = settings.mcp.iter().any(McpSettings::stores_content);
        done.extend(stores_tools.then(|| "mcp".to_owned()));
        done.extend(
            settings
                .stores_ingested_content()
                .then(|| "telemetry".to_owned()),
        );
        (done.join(" "), settings.open_choices().len())
    }

    fn older_journal() -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        drop(Journal::open(folder.path()).unwrap());
        folder
    }

    #[test]
    fn an_upgrade_keeps_what_each_existing_source_did_until_its_key_is_set() {
        let folder = older_journal();
        let file = format!("{ROUTE}{SERVER}");
        assert_eq!(start(folder.path(), &file), (String::new(), 3));

        let added = format!("{file}{}", ROUTE.replace("'a'", "'b'"));
        assert_eq!(
            start(folder.path(), &added),
            ("stores-b shares-b".into(), 3)
        );

        // A file that is half written drops no source from the list.
        start(folder.path(), "");
        assert_eq!(start(folder.path(), &file), (String::new(), 3));

        let chosen = format!(
            "store_ingested_content = false\ncache_sessions = 'shared'\n\
             {ROUTE}store_content = true\n{SERVER}store_content = false"
        );
        assert_eq!(
            start(folder.path(), &chosen),
            ("stores-a shares-a".into(), 0)
        );
    }

    #[test]
    fn only_an_older_journal_or_a_retired_key_makes_a_gateway_older() {
        let new = || tempfile::tempdir().unwrap();
        let everything = "stores-a shares-a mcp telemetry";
        let files = new();
        let client = files.path().join("client.toml");
        let older = "endpoints = []\ntenant = 'a'\npolicy_file = 'p'\njoin_chats = true";
        fs::write(&client, older).unwrap();
        let older_client = format!("client = '{}'\n", client.display());

        for (folder, keys, expected) in [
            (new(), older_client.as_str(), ("", 3)),
            (new(), "", (everything, 0)),
            (new(), "number_records = true\n", ("", 3)),
            (older_journal(), "version = 2\n", (everything, 0)),
        ] {
            let file = format!("{keys}{ROUTE}{SERVER}");
            for _ in 0..2 {
                let (done, open) = start(folder.path(), &file);
                assert_eq!((done.as_str(), open), expected, "{keys}");
            }
        }
    }

    #[test]
    fn a_local_mcp_server_that_stored_nothing_goes_on_so_until_it_is_told() {
        let stores = |folder: &Path, stated| stdio_stores_content(folder, "a", stated).unwrap();
        assert!(stores(tempfile::tempdir().unwrap().path(), None));

        let older = older_journal();
        let answers = [None, None, Some(true), None].map(|stated| stores(older.path(), stated));
        assert_eq!(answers, [false, false, true, true]);
    }
}
