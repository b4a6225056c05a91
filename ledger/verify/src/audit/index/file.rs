//! Index evidence: one JSON file with all entries under some names, and the proof that they are
//! all. Like other evidence, it holds no verdict, and no key in it is trusted.

use super::leaf::{LEAF_LEN, Leaf};
use super::name::{By, Name, is_indexed};
use super::run::{RunProof, Slice};
use crate::audit::evidence::read::{self, ObjectReader};
use crate::audit::evidence::{ENTRIES_MAX, EvidenceError, OutsideProofs, PATH_LEN_MAX};
use crate::audit::receipt::Receipt;
use crate::format::canonical::{Object, Value};
use crate::format::fingerprint::name_problem;
use crate::format::ids::Seq;
use crate::format::text::base64;
use crate::tree::NodeHash;

/// The value of `format`.
pub const INDEX_FORMAT: &str = "candor.index-evidence.v1";

/// The value of `format` in a file that version 1 cannot express.
pub const INDEX_FORMAT_V2: &str = "candor.index-evidence.v2";

/// The value of `format` in a file that proves the tenant's expiries.
pub const INDEX_FORMAT_V3: &str = "candor.index-evidence.v3";

const FORMATS: [&str; 3] = [INDEX_FORMAT, INDEX_FORMAT_V2, INDEX_FORMAT_V3];

/// Maximum number of names in a file of version 1.
pub const NAMES_MAX: usize = 16;

/// Maximum number of names in a file of version 2: three spellings under more than 160 keys.
pub const NAMES_MAX_V2: usize = 512;

/// The most matches that a producer puts into a file. More would rarely fit its size limit.
pub const MATCHES_MAX: u64 = 100_000;

const RUNS_MAX: usize = 100_000;
const CHANGES_MAX: usize = 2_048;

/// Maximum number of hashes in a slice's frontier or path.
const HASHES_MAX: usize = 64;

/// The contents of an index evidence file. The verifier trusts none of the fields.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct IndexEvidence {
    /// The log's name.
    pub origin: String,
    /// The tenant that owns the entries.
    pub tenant: String,
    /// The names, in ascending order.
    pub names: Vec<Name>,
    /// The first entry that the file accounts for.
    pub from: Seq,
    /// The last entry that the file accounts for.
    pub to: Seq,
    /// The checkpoint that all paths lead to.
    pub note: String,
    /// The receipts of changes of members and keys, oldest first.
    pub changes: Vec<Receipt>,
    /// Witnessed heads, time stamps and links to earlier trees.
    pub outside: OutsideProofs,
    /// The runs' records, the register, the matching entries and erasures of their contents, by
    /// position.
    pub entries: Vec<IndexEntry>,
    /// What each run lists under the names, in the order of the runs.
    pub runs: Vec<RunProof>,
    /// The proof of the tenant's register, from entry 0 on; empty if the file does not show it.
    pub register: Vec<RunProof>,
    /// The proof of the tenant's expiries, from entry 0 on; empty unless entries have expired.
    pub expiries: Vec<RunProof>,
}

/// An entry with its inclusion path.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct IndexEntry {
    /// The entry's position.
    pub index: Seq,
    /// The entry, without its LF.
    pub line: String,
    /// The path to the root of the file's checkpoint.
    pub path: Vec<NodeHash>,
}

impl IndexEntry {
    /// Combines an entry with its path.
    pub fn new(index: Seq, line: String, path: Vec<NodeHash>) -> Self {
        Self { index, line, path }
    }
}

/// Returns whether a file is index evidence, as opposed to another kind or no JSON at all.
pub fn is_index_evidence(bytes: &[u8]) -> bool {
    // The search spares other files from being parsed twice.
    let is_named = core::str::from_utf8(bytes)
        .is_ok_and(|text| FORMATS.iter().any(|format| text.contains(format)));
    is_named && read::open(bytes, &FORMATS).is_ok()
}

impl IndexEvidence {
    /// Starts a file about these names, for entry 0 alone and without any proof.
    pub fn new(origin: &str, tenant: &str, mut names: Vec<Name>, note: String) -> Self {
        names.sort();
        Self {
            origin: origin.to_owned(),
            tenant: tenant.to_owned(),
            names,
            from: Seq(0),
            to: Seq(0),
            note,
            changes: Vec::new(),
            outside: OutsideProofs::default(),
            entries: Vec::new(),
            runs: Vec::new(),
            register: Vec::new(),
            expiries: Vec::new(),
        }
    }

    /// Parses a file. Nothing is verified.
    ///
    /// # Errors
    /// [`EvidenceError`] identifies the invalid part.
    pub fn parse(bytes: &[u8]) -> Result<Self, EvidenceError> {
        let (format, mut file) = read::open(bytes, &FORMATS)?;
        let mut evidence = Self {
            origin: file.text("origin")?,
            tenant: file.text("tenant")?,
            names: file.list("names", NAMES_MAX_V2, read_name)?,
            from: Seq(file.number("from")?),
            to: Seq(file.number("to")?),
            note: file.text("note")?,
            changes: file.list("changes", CHANGES_MAX, read_receipt)?,
            outside: OutsideProofs::from_value(file.take("outside")?)?,
            entries: file.list("entries", ENTRIES_MAX, read_entry)?,
            runs: file.list("runs", RUNS_MAX, read_run)?,
            register: Vec::new(),
            expiries: Vec::new(),
        };

        if format == INDEX_FORMAT_V3 {
            evidence.expiries = file.list("expiries", RUNS_MAX, read_run)?;
        }
        if format != INDEX_FORMAT {
            evidence.register = file.list("register", RUNS_MAX, read_run)?;
        } else if evidence.format() != format {
            let problem = "version 1 has at most 16 names, and no `clear-person`";
            return Err(invalid("names", problem));
        }

        file.end()?;
        evidence.check_form()?;
        Ok(evidence)
    }

    /// Returns the oldest format that can express the file, so that most verifiers can read it.
    pub fn format(&self) -> &'static str {
        let has_clear = self.names.iter().any(|name| name.by() == By::ClearPerson);
        if !self.expiries.is_empty() {
            INDEX_FORMAT_V3
        } else if self.register.is_empty() && self.names.len() <= NAMES_MAX && !has_clear {
            INDEX_FORMAT
        } else {
            INDEX_FORMAT_V2
        }
    }

    /// Renders the file as canonical JSON followed by LF.
    pub fn render(&self) -> String {
        let name = |name: &Name| {
            object([
                ("by", name.by().as_str().into()),
                ("name", name.text().into()),
            ])
        };
        let change = |receipt: &Receipt| String::from_utf8_lossy(&receipt.encode()).as_ref().into();
        let entry = |entry: &IndexEntry| {
            object([
                ("index", Value::number(entry.index.0)),
                ("line", entry.line.as_str().into()),
                ("path", hashes(&entry.path)),
            ])
        };
        let run = |run: &RunProof| {
            let slices = list(&run.slices, slice_value);
            object([("record", Value::number(run.record.0)), ("slices", slices)])
        };

        let file = Object::from([
            ("changes", list(&self.changes, change)),
            ("entries", list(&self.entries, entry)),
            ("format", self.format().into()),
            ("from", Value::number(self.from.0)),
            ("names", list(&self.names, name)),
            ("note", self.note.as_str().into()),
            ("origin", self.origin.as_str().into()),
            ("outside", self.outside.to_value()),
            ("runs", list(&self.runs, run)),
            ("tenant", self.tenant.as_str().into()),
            ("to", Value::number(self.to.0)),
        ]);
        let register = (self.format() != INDEX_FORMAT).then(|| list(&self.register, run));
        let expiries = (!self.expiries.is_empty()).then(|| list(&self.expiries, run));
        let file = file.with("register", register).with("expiries", expiries);
        Value::from(file).to_text() + "\n"
    }

    /// Returns the positions of the index records that it uses.
    pub(super) fn records(&self) -> Vec<Seq> {
        let runs = self.runs.iter().chain(&self.register).chain(&self.expiries);
        runs.map(|run| run.record).collect()
    }

    /// Checks the constraints between fields.
    pub(super) fn check_form(&self) -> Result<(), EvidenceError> {
        let names = &self.names;
        if !is_indexed(&self.tenant) || name_problem(&self.tenant).is_some() {
            return Err(invalid(
                "tenant",
                "expected a tenant whose entries are indexed",
            ));
        }

        let are_possible = names.iter().all(Name::is_possible);
        let is_any_real = names.iter().any(|name| !name.is_wildcard());
        if !are_possible || !is_any_real {
            return Err(invalid("names", "expected a name that entries can have"));
        }
        if !names.is_sorted_by(|a, b| a < b) {
            return Err(invalid("names", "expected ascending names, each once"));
        }

        if self.from > self.to {
            return Err(invalid("from", "is after `to`"));
        }
        if !self.entries.is_sorted_by(|a, b| a.index < b.index) {
            return Err(invalid(
                "entries",
                "expected ascending positions, each once",
            ));
        }
        if self.runs.iter().any(|run| run.slices.len() != names.len()) {
            return Err(invalid("runs", "expected one slice for each name"));
        }
        Ok(())
    }
}

fn read_name(at: &str, item: Value) -> Result<Name, EvidenceError> {
    let mut reader = ObjectReader::object(item, at)?;
    let name = Name::parse(&reader.text("by")?, &reader.text("name")?);
    reader.end()?;
    name.ok_or_else(|| invalid(at, "expected a name that entries can have"))
}

fn read_receipt(at: &str, item: Value) -> Result<Receipt, EvidenceError> {
    let Value::Str(text) = item else {
        return Err(invalid(at, "expected a string"));
    };
    Receipt::parse(text.as_bytes()).map_err(|error| invalid(at, &error.to_string()))
}

fn read_entry(at: &str, item: Value) -> Result<IndexEntry, EvidenceError> {
    let mut reader = ObjectReader::object(item, at)?;
    let entry = IndexEntry {
        index: Seq(reader.number("index")?),
        line: reader.text("line")?,
        path: reader.list("path", PATH_LEN_MAX, read::hash)?,
    };
    reader.end()?;
    Ok(entry)
}

fn read_run(at: &str, item: Value) -> Result<RunProof, EvidenceError> {
    let mut reader = ObjectReader::object(item, at)?;
    let record = Seq(reader.number("record")?);
    let slices = reader.list("slices", NAMES_MAX_V2, read_slice)?;
    reader.end()?;
    Ok(RunProof::new(record, slices))
}

fn read_slice(at: &str, item: Value) -> Result<Slice, EvidenceError> {
    let mut reader = ObjectReader::object(item, at)?;
    let leaves_at = format!("{at}.leaves");
    let bytes = read::bytes(&leaves_at, reader.take("leaves")?)?;
    let (leaves, []) = bytes.as_chunks::<LEAF_LEN>() else {
        return Err(invalid(&leaves_at, "expected a multiple of 48 bytes"));
    };

    let slice = Slice {
        start: reader.number("start")?,
        leaves: leaves.iter().map(Leaf::from_bytes).collect(),
        frontier: reader.list("frontier", HASHES_MAX, read::hash)?,
        path: reader.list("path", HASHES_MAX, read::hash)?,
    };
    reader.end()?;
    Ok(slice)
}

fn slice_value(slice: &Slice) -> Value {
    let leaves: Vec<u8> = slice
        .leaves
        .iter()
        .flat_map(|leaf| leaf.to_bytes())
        .collect();
    object([
        ("frontier", hashes(&slice.frontier)),
        ("leaves", base64(&leaves).into()),
        ("path", hashes(&slice.path)),
        ("start", Value::number(slice.start)),
    ])
}

fn object<const N: usize>(members: [(&str, Value); N]) -> Value {
    Object::from(members).into()
}

fn list<T>(items: &[T], to_value: impl Fn(&T) -> Value) -> Value {
    Value::Array(items.iter().map(to_value).collect())
}

fn hashes(hashes: &[NodeHash]) -> Value {
    list(hashes, |hash| hash.to_string().into())
}

fn invalid(at: &str, problem: &str) -> EvidenceError {
    EvidenceError::Field {
        at: at.to_owned(),
        problem: problem.to_owned(),
    }
}
