//! An export: a range of the ledger, stored as a directory that anyone can verify offline.
//!
//! ```text
//! README.txt        a human-readable description
//! checkpoint        the signed note that covers the range
//! entries.jsonl     a line for each position of the range, LF after each: the entry, or
//!                   {"leaf":"sha-256:<hex>"} if it is not disclosed, or its stub if it has expired
//! export.json       canonical JSON and a LF:
//!   { "files": { "README.txt": "sha3-256:<hex>", .. }, "format": "candor.export.v1",
//!     "from": seq, "frontier": ["<base64>", ..], "origin": .., "path": ["<base64>", ..],
//!     "size": S, "tenant": .., "to": seq }
//! genesis.receipt   the ledger's first entry under the same checkpoint
//! members.json      if members or keys changed: a JSON list of those receipts, oldest first
//! outside.json      optional: witnessed heads, time stamps and links, with their paths
//! policy.txt        the exporter's trust policy: for comparison only, never trusted
//! ```
//!
//! `frontier` holds the complete subtrees before `from`. Together with the lines they give the root
//! at size `to + 1`, and `path` proves that the signed root is consistent with it. The range
//! therefore needs one proof, not one per entry. If `tenant` is `""`, every entry is disclosed
//! unless it has expired. Otherwise that tenant's entries and the log's own are disclosed and the rest
//! are given as leaf hashes, so no position is omitted.
//!
//! `entries.jsonl` is not listed in `files`, because the tree commits to each of its lines.
//!
//! An export describes its contents and never states a verdict; see [`check::ExportCheck`].

use std::collections::BTreeMap;

use crate::format::canonical::{self, JsonError, Object, Value};
use crate::format::digest::{DigestAlgorithm, TaggedDigest};
use crate::format::ids::{Seq, TreeSize};
use crate::format::text::parse_base64_32;
use crate::tree::NodeHash;

pub mod check;

/// The required value of `format`.
pub const FORMAT: &str = "candor.export.v1";
/// The manifest.
pub const EXPORT_FILE: &str = "export.json";
/// The entries, one line per position.
pub const ENTRIES_FILE: &str = "entries.jsonl";
/// The signed note.
pub const CHECKPOINT_FILE: &str = "checkpoint";
/// The receipt of the ledger's first entry.
pub const GENESIS_FILE: &str = "genesis.receipt";
/// The receipts of membership changes and key rotations. Each is verified on its own, so `files`
/// omits this file.
pub const MEMBERS_FILE: &str = "members.json";
/// The [`crate::audit::anchoring::OutsideProofs`] about the checkpoint. `files` omits this file too.
pub const OUTSIDE_FILE: &str = "outside.json";
/// The exporter's trust policy.
pub const POLICY_FILE: &str = "policy.txt";
/// A human-readable description.
pub const README_FILE: &str = "README.txt";

/// The files that `files` must list.
pub const DIGESTED_FILES: [&str; 4] = [README_FILE, CHECKPOINT_FILE, GENESIS_FILE, POLICY_FILE];

/// Maximum size of `export.json`: four times the room for 2 x 64 hashes of 47 bytes, names of 256
/// bytes and four digests.
pub const EXPORT_LEN_MAX: usize = 64 * 1024;

/// Maximum number of hashes in a path or frontier.
const HASHES_MAX: usize = 64;

/// The unverified contents of `export.json`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Export {
    /// The log's name.
    pub origin: String,
    /// The tenant whose entries are disclosed along with the log's own; `""` for all tenants.
    pub tenant: String,
    /// The first position.
    pub from: Seq,
    /// The last position, inclusive.
    pub to: Seq,
    /// Ledger size of the checkpoint.
    pub size: TreeSize,
    /// The tree before `from`: roots of its complete subtrees, the largest first.
    pub frontier: Vec<NodeHash>,
    /// Consistency path from `to + 1` to `size`.
    pub path: Vec<NodeHash>,
    /// SHA3-256 of each of [`DIGESTED_FILES`].
    pub files: BTreeMap<String, [u8; 32]>,
}

/// An error from parsing `export.json`. The export cannot be judged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExportError {
    /// A field is missing, has the wrong type or is out of range.
    #[error("invalid `{key}`: expected {want}")]
    Field {
        /// The field's key.
        key: &'static str,
        /// A description of the expected value.
        want: &'static str,
    },
    /// The file has another format version, or is not an export.
    #[error("unsupported format `{0}`: expected `{FORMAT}`")]
    Format(String),
    /// Not canonical JSON.
    #[error("not canonical JSON: {0}")]
    Json(#[from] JsonError),
    /// The bytes differ from the canonical encoding, for example because of an extra key.
    #[error("not in canonical form")]
    Spelling,
    /// Longer than [`EXPORT_LEN_MAX`].
    #[error("{0} bytes, the limit is {EXPORT_LEN_MAX}")]
    TooLong(usize),
}

impl Export {
    /// Parses the file, which must be in canonical form.
    ///
    /// # Errors
    /// [`ExportError`].
    pub fn parse(bytes: &[u8]) -> Result<Self, ExportError> {
        if bytes.len() > EXPORT_LEN_MAX {
            return Err(ExportError::TooLong(bytes.len()));
        }

        let text = bytes.strip_suffix(b"\n").ok_or(ExportError::Spelling)?;
        let Value::Object(file) = canonical::parse_canonical(text)? else {
            return Err(ExportError::Format(String::new()));
        };
        let format = file
            .get("format")
            .and_then(Value::as_str)
            .unwrap_or_default();
        if format != FORMAT {
            return Err(ExportError::Format(format.to_owned()));
        }

        let export = Self {
            origin: read_text(&file, "origin")?,
            tenant: read_text(&file, "tenant")?,
            from: Seq(read_number(&file, "from")?),
            to: Seq(read_number(&file, "to")?),
            size: TreeSize(read_number(&file, "size")?),
            frontier: read_hashes(&file, "frontier")?,
            path: read_hashes(&file, "path")?,
            files: read_digests(&file)?,
        };

        if export.from > export.to {
            let want = "a position at or after `from`";
            return Err(ExportError::Field { key: "to", want });
        }
        if !export.size.covers(export.to) {
            let want = "a size greater than `to`";
            return Err(ExportError::Field { key: "size", want });
        }

        // Rendering again exposes any extra key, and any other way to write a value.
        if export.render().as_bytes() == bytes {
            Ok(export)
        } else {
            Err(ExportError::Spelling)
        }
    }

    /// Renders the file.
    pub fn render(&self) -> String {
        let hashes = |list: &[NodeHash]| -> Value {
            let list = list.iter().map(|hash| hash.to_string().into());
            list.collect::<Vec<Value>>().into()
        };
        let files: Object = self
            .files
            .iter()
            .map(|(name, hash)| (name.clone(), TaggedDigest::sha3(*hash).to_string().into()))
            .collect();

        let object = Object::from([
            ("files", files.into()),
            ("format", FORMAT.into()),
            ("from", Value::number(self.from.0)),
            ("frontier", hashes(&self.frontier)),
            ("origin", self.origin.as_str().into()),
            ("path", hashes(&self.path)),
            ("size", Value::number(self.size.0)),
            ("tenant", self.tenant.as_str().into()),
            ("to", Value::number(self.to.0)),
        ]);
        Value::Object(object).to_text() + "\n"
    }
}

/// Returns the placeholder line for an entry that is not disclosed.
pub fn hidden_line(leaf: NodeHash) -> String {
    format!("{HIDDEN_PREFIX}{}{HIDDEN_SUFFIX}", hex::encode(leaf.0))
}

/// Returns the leaf hash if the line is a placeholder.
pub fn parse_hidden(line: &[u8]) -> Option<NodeHash> {
    let text = core::str::from_utf8(line).ok()?;
    let digest = text
        .strip_prefix(r#"{"leaf":""#)?
        .strip_suffix(HIDDEN_SUFFIX)?;
    let digest = TaggedDigest::parse(digest).ok()?;
    let leaf = NodeHash(digest.bytes);
    (digest.algorithm == DigestAlgorithm::Sha256 && hidden_line(leaf) == text).then_some(leaf)
}

const HIDDEN_PREFIX: &str = r#"{"leaf":"sha-256:"#;
const HIDDEN_SUFFIX: &str = r#""}"#;

fn read_text(file: &Object, key: &'static str) -> Result<String, ExportError> {
    let text = file.get(key).and_then(Value::as_str).map(str::to_owned);
    text.ok_or(ExportError::Field {
        key,
        want: "a string",
    })
}

fn read_number(file: &Object, key: &'static str) -> Result<u64, ExportError> {
    let want = "a non-negative integer";
    let number = file.get(key).and_then(Value::as_u64);
    number.ok_or(ExportError::Field { key, want })
}

fn read_hashes(file: &Object, key: &'static str) -> Result<Vec<NodeHash>, ExportError> {
    let want = "at most 64 hashes of 32 bytes, each in base64";
    let invalid = ExportError::Field { key, want };
    let list = file
        .get(key)
        .and_then(Value::as_array)
        .filter(|list| list.len() <= HASHES_MAX)
        .ok_or(invalid.clone())?;

    let hash = |value: &Value| value.as_str().and_then(parse_base64_32).map(NodeHash);
    list.iter().map(hash).collect::<Option<_>>().ok_or(invalid)
}

fn read_digests(file: &Object) -> Result<BTreeMap<String, [u8; 32]>, ExportError> {
    let want = "the SHA3-256 digests of exactly README.txt, checkpoint, genesis.receipt and \
         policy.txt";
    let invalid = ExportError::Field { key: "files", want };
    let listed = file
        .get("files")
        .and_then(Value::as_object)
        .ok_or(invalid.clone())?;

    let digest = |name: &str| {
        let digest = TaggedDigest::parse(listed.get(name)?.as_str()?).ok()?;
        let is_sha3 = digest.algorithm == DigestAlgorithm::Sha3_256;
        is_sha3.then(|| (name.to_owned(), digest.bytes))
    };
    let files: Option<_> = DIGESTED_FILES.into_iter().map(digest).collect();
    files.ok_or(invalid)
}
