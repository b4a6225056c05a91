//! Recognises a file by its content. This only selects a verifier: nothing here is trusted.

use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

use candor_ledger::export::{ENTRIES_FILE, EXPORT_FILE};
use candor_ledger::head::Head;
use candor_ledger::internal::without_bom;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::anchors::CHECKPOINT_EXTENSION;

// The starts of a feed's lines.
const ENTRY: &str = "{\"actor\":";
pub(super) const CHECKPOINT: &str = "{\"checkpoint\":";
pub(super) const GAP: &str = "{\"frontier\":";
pub(super) const HIDDEN: &str = "{\"leaf\":";

/// The encoded object identifier of a `TSTInfo`, which every RFC 3161 token has near its start.
const TST_INFO: &[u8] = b"\x06\x0b\x2a\x86\x48\x86\xf7\x0d\x01\x09\x10\x01\x04";

/// The tag with which a token starts.
pub(super) const DER_SEQUENCE: u8 = 0x30;

/// The position of `ustar` in a tar archive.
const TAR_MAGIC: std::ops::Range<usize> = 257..262;

const UNKNOWN: &str = "this is no file that Candor can verify: `verify --help` lists them";
const IN_EXPORT: &str = "this is one file of an export: verify the directory that it belongs to";
const SECRET: &str = "this is a secret key or token, which proves nothing: do not pass it on";
const PACKED: &str = "this is a packed archive: unpack it, and verify what it contains";

/// Files that cannot be verified alone, by their first bytes.
const NOT_ALONE: [(&[u8], &str); 14] = [
    (
        b"candor-policy ",
        "this is a trust policy, which cannot vouch for itself: compare the key set ID that \
         `candor audit policy --check` prints with the operator, and then pass it with --trust",
    ),
    (
        b"candor-backup-",
        "this is the manifest of a backup: verify the directory that it belongs to",
    ),
    (b"EXPORT FROM A CANDOR LEDGER", IN_EXPORT),
    (b"{\"heads\":", IN_EXPORT),
    (b"[\"{", IN_EXPORT),
    (b"candor-log-keys ", SECRET),
    (b"candor-attest-key ", SECRET),
    (b"candor-cosigner-key ", SECRET),
    (b"candor-head-key ", SECRET),
    (b"candor-tenant-key ", SECRET),
    (b"candor-witness-key ", SECRET),
    (b"PK\x03\x04", PACKED),
    (
        b"\x1f\x8b",
        "this file is compressed: unpack it, or, if it is from a ledger's archive, verify the \
         ledger directory with --archive",
    ),
    (
        b"PAR1",
        "this is a Parquet file, which carries no proof: ask for a report or an export",
    ),
];

/// A kind of file or directory that can be verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Anchors,
    Backup,
    Checkpoint,
    CompleteAnswer,
    Evidence,
    Export,
    Feed,
    Head,
    Ledger,
    Misbehaviour,
    Receipt,
    Report,
    Timeline,
    Timestamp,
    TlogProof,
}

/// The members that tell JSON files apart.
#[derive(Deserialize)]
struct JsonMembers {
    format: Option<String>,
    /// In the output of `candor prove receipt`.
    receipt: Option<String>,
    /// In the output of `candor prove checkpoint`, among others.
    note: Option<String>,
    schema_version: Option<IgnoredAny>,
    report: Option<IgnoredAny>,
    spans: Option<IgnoredAny>,
}

impl Kind {
    /// Returns the name in JSON output.
    pub(super) fn name(self) -> &'static str {
        let (name, _) = self.name_and_description();
        name
    }

    /// Returns the description for people.
    pub(super) fn description(self) -> &'static str {
        let (_, description) = self.name_and_description();
        description
    }

    fn name_and_description(self) -> (&'static str, &'static str) {
        match self {
            Self::Anchors => ("anchors", "a directory of daily anchors"),
            Self::Backup => ("backup", "a backup"),
            Self::Checkpoint => ("checkpoint", "a checkpoint"),
            Self::CompleteAnswer => ("complete-answer", "a complete answer"),
            Self::Evidence => ("evidence", "an evidence file"),
            Self::Export => ("export", "an export"),
            Self::Feed => ("feed", "a list of ledger entries"),
            Self::Head => ("head", "a head for witnesses"),
            Self::Ledger => ("ledger", "a ledger directory"),
            Self::Misbehaviour => ("misbehaviour", "a proof of misbehaviour"),
            Self::Receipt => ("receipt", "a receipt"),
            Self::Report => ("report", "a report"),
            Self::Timeline => ("timeline", "a timeline page"),
            Self::Timestamp => ("timestamp", "a time-stamp token"),
            Self::TlogProof => ("tlog-proof", "a tlog-proof"),
        }
    }

    /// Returns the question that a file with a single claim answers.
    pub(super) fn question(self) -> String {
        match self {
            Self::Anchors => "Did the ledger sign these daily anchors, and is no day missing?",
            Self::Backup => "Is this a backup of the ledger, unchanged and within its rules?",
            Self::Checkpoint => "Is this a checkpoint that the ledger signed?",
            Self::Feed => "Are the entries of this feed in the ledger, unchanged?",
            Self::Head => "Is this a head that keys of your policy signed?",
            Self::Misbehaviour => "Is the ledger consistent, despite this proof of misbehaviour?",
            Self::Timestamp => "Is this a time-stamp token over a checkpoint of the ledger?",
            other => return format!("Is this {other} that you can rely on?"),
        }
        .to_owned()
    }

    /// Recognises a directory by the files in it.
    pub(super) fn detect_directory(dir: &Path) -> Result<Self, &'static str> {
        let has_any = |names: [&str; 2]| names.iter().any(|name| dir.join(name).exists());
        if has_any([EXPORT_FILE, ENTRIES_FILE]) {
            Ok(Self::Export)
        } else if crate::directory::is_backup(dir) {
            Ok(Self::Backup)
        } else if has_any(["entries", "ledger/entries"]) || crate::directory::is_served(dir) {
            Ok(Self::Ledger)
        } else if daily_anchors(dir).is_ok_and(|files| !files.is_empty()) {
            Ok(Self::Anchors)
        } else {
            Err(
                "this directory is not an export, a backup, a ledger or a set of daily anchors; \
                 an archive is verified together with its ledger directory, by --archive",
            )
        }
    }

    /// Recognises the kinds that are not read as one text, from the start of a file.
    pub(super) fn detect_from_start(start: &[u8]) -> Result<Option<Self>, &'static str> {
        let start = without_bom(start);
        let start = start.trim_ascii_start();
        if let Some((_, problem)) = NOT_ALONE
            .iter()
            .find(|(prefix, _)| start.starts_with(prefix))
        {
            return Err(problem);
        }
        if start.get(TAR_MAGIC) == Some(b"ustar") {
            return Err(PACKED);
        }
        if start.starts_with(&[DER_SEQUENCE]) && memchr::memmem::find(start, TST_INFO).is_some() {
            return Ok(Some(Self::Timestamp));
        }

        let has = |byte| start.trim_ascii_end().contains(&byte);
        if has(b'\r') && !has(b'\n') && !has(0) {
            return Err("the lines end with CR alone: save the file with LF or CRLF");
        }

        // A receipt starts with an entry too, but continues with its proof.
        let lines = start.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
        let second = lines.filter(|line| !line.is_empty()).nth(1);
        let is_feed = is_feed_line(start) && second.is_none_or(|line| line.starts_with(b"{"));
        Ok(is_feed.then_some(Self::Feed))
    }

    /// Recognises a text. If it is a command's JSON output, also returns the member to verify.
    pub(super) fn detect_text(text: &str) -> Result<(Self, Option<String>), String> {
        let kind = if text.is_empty() {
            return Err("the file is empty".to_owned());
        } else if candor_report::is_html(text) {
            // Any other page must verify as a report, so that one cannot shed its data and pass.
            let titles = ["<title>Timeline of ", "<title>The story of "];
            let is_released =
                titles.iter().any(|title| text.contains(title)) && !text.contains("<script");
            if is_released || candor_report::TimelinePage::is_in(text) {
                Self::Timeline
            } else {
                Self::Report
            }
        } else if is_tlog_proof(text) {
            Self::TlogProof
        } else if text.lines().nth(1).is_some_and(is_tlog_proof) || is_feed_line(text.as_bytes()) {
            Self::Receipt
        } else if text.starts_with('{') {
            return Self::detect_json(text);
        } else if text.starts_with("candor_") {
            return Err(SECRET.to_owned());
        } else if Head::parse_prefix(text).is_err() && !text.contains("\n\n— ") {
            return Err(UNKNOWN.to_owned());
        } else if text.lines().nth(3) == Some("") {
            // A head has only origin, size and root before the blank line.
            Self::Head
        } else {
            Self::Checkpoint
        };
        Ok((kind, None))
    }

    fn detect_json(text: &str) -> Result<(Self, Option<String>), String> {
        let file: JsonMembers = serde_json::from_str(text).map_err(|error| {
            if text.contains("\"candor.") || text.contains('—') {
                format!("the file is cut off, damaged, or rewritten by another program: {error}")
            } else {
                UNKNOWN.to_owned()
            }
        })?;

        // The verifier of each format refuses the versions that it does not know.
        let format = file
            .format
            .as_deref()
            .and_then(|format| format.rsplit_once(".v"));
        let is_output = file.schema_version.is_some() || file.report.is_some();
        let problem = match (format.map(|(name, _)| name), file.receipt, file.note) {
            (Some("candor.evidence" | "candor.evidence-set"), ..) => {
                return Ok((Self::Evidence, None));
            }
            (Some("candor.index-evidence"), ..) => return Ok((Self::CompleteAnswer, None)),
            (Some("candor.misbehaviour"), ..) => return Ok((Self::Misbehaviour, None)),
            (_, Some(proof), _) if is_output && is_tlog_proof(&proof) => {
                return Ok((Self::TlogProof, Some(proof)));
            }
            (_, receipt @ Some(_), _) if is_output => return Ok((Self::Receipt, receipt)),
            (_, _, note @ Some(_)) if is_output => return Ok((Self::Checkpoint, note)),
            (Some("candor.export"), ..) => IN_EXPORT,
            _ if is_output => {
                "this is the output of a command, which carries no proof: ask for the file that \
                 `candor evidence SUBJECT` writes"
            }
            _ if file.spans.is_some() => "this is the data of a report: verify the complete page",
            _ => UNKNOWN,
        };
        Err(problem.to_owned())
    }
}

fn is_tlog_proof(text: &str) -> bool {
    text.starts_with("c2sp.org/tlog-proof@")
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.description())
    }
}

/// Lists the checkpoints in a directory of daily anchors, oldest first.
pub(super) fn daily_anchors(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files: Vec<_> = fs::read_dir(dir)?
        .map(|file| Ok(file?.path()))
        .collect::<io::Result<_>>()?;
    files.retain(|path| {
        path.extension()
            .is_some_and(|extension| extension == CHECKPOINT_EXTENSION)
    });
    files.sort();
    Ok(files)
}

/// Returns whether the bytes start like a line of a feed.
fn is_feed_line(bytes: &[u8]) -> bool {
    let starts = [ENTRY, CHECKPOINT, GAP, HIDDEN];
    starts
        .iter()
        .any(|start| bytes.starts_with(start.as_bytes()))
}
