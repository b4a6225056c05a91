//! Bodies of the entries about the log itself.

use core::fmt;
use std::collections::BTreeSet;

use super::fields::{Fields, base64, int, sha3};
use super::{EntryError, REASON_LEN_MAX};
use crate::format::canonical::{Object, Value};
use crate::format::ids::{NodeId, Seq, TreeSize};
use crate::format::text;
use crate::trust::keyset::{KeySet, KeySetError, ORIGIN_LEN_MAX, SUITE_1, is_origin};

/// Maximum number of members at a time. Each adds a cosignature line to every checkpoint.
pub const MEMBERS_MAX: usize = 31;

/// The random id that distinguishes a cluster from all others.
///
/// Text form: 32 lower-case hex digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub [u8; 16]);

/// `ledger.genesis`: the initial configuration of a ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Genesis {
    /// The log's name, first line of every checkpoint.
    pub origin: String,
    /// The cluster that initializes the ledger.
    pub cluster_id: ClusterId,
    /// The log's public keys.
    pub keys: LogKeys,
    /// The initial members, by ascending id; 1 to [`MEMBERS_MAX`].
    pub members: Vec<Member>,
    /// The initial rules version.
    pub rules: u32,
    /// The parameters of the rules.
    pub params: Params,
    /// The log that this one replaces, if a sealed entry of that log may have been lost.
    pub former: Option<Former>,
}

/// The log's raw public keys in their standard encodings, in suite order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogKeys {
    /// The suite, which determines the algorithms.
    pub suite: u16,
    /// The keys.
    pub raw: [Vec<u8>; 3],
}

/// A node that is a member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The node's id: at least 1, and never reused within an origin.
    pub node: NodeId,
    /// The node's Ed25519 key for cosignatures named `<origin>/node/<node>`.
    pub cosigner: [u8; 32],
}

/// The final state of a replaced log, as recorded by its successor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Former {
    /// The old origin.
    pub origin: String,
    /// The number of entries that the successor's operator still has.
    pub size: TreeSize,
    /// Root of the tree of these entries.
    pub root: [u8; 32],
    /// The reason that the log ended; 1 to [`REASON_LEN_MAX`] bytes.
    pub cause: String,
}

/// `ledger.seal`: closes a group of entries and names the key set that signs its checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seal {
    /// Id of the key set that signs.
    pub keyset: [u8; 32],
    /// The seal before this one.
    pub prev_seal: Option<Seq>,
}

/// `ledger.member`: written before a member joins or after it leaves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// The node becomes a member.
    Join(Member),
    /// The node is no longer a member.
    Leave(NodeId),
}

/// `ledger.keys`: the keys of every seal after the next one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeysChange {
    /// The new keys.
    pub keys: LogKeys,
    /// The reason; 1 to [`REASON_LEN_MAX`] bytes.
    pub reason: String,
}

/// `ledger.params`: the complete set of parameters from the next entry on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ParamsChange {
    /// The new parameters.
    pub params: Params,
}

/// `ledger.rules`: the version of the rules from the next entry on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RulesChange {
    /// The new version.
    pub rules: u32,
}

/// The parameters of the rules, checkpoint pruning, the file layout and verifiers. They are stored
/// in the ledger so that every reader uses the same values. [`Params::check`] enforces their
/// ranges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Params {
    /// The number of state-changing requests remembered per tenant to deduplicate retries.
    pub dedup_window: u64,
    /// The number of entries per entry file; fixed at genesis.
    pub entries_per_file: u64,
    /// Maximum number of entries that one operation or tick appends.
    pub entries_per_operation_max: u64,
    /// Maximum time between seals, so that an idle log can be told apart from a withheld one.
    pub max_silence_ms: u64,
    /// Maximum clock skew between nodes, and between request ids and ledger time.
    pub max_skew_ms: u64,
    /// The age after which only the last checkpoint of each hour is retained.
    pub thin_hour_after_ms: u64,
    /// The age after which only the last checkpoint of each minute is retained.
    pub thin_minute_after_ms: u64,
    /// Maximum time that a result may be served without being set again.
    pub ttl_ms_max: u64,
    /// Maximum length of a value in bytes.
    pub value_len_max: u64,
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl ClusterId {
    /// Parses the text form. Returns `None` for anything else.
    pub fn parse(text: &str) -> Option<Self> {
        text::parse_hex(text).map(Self)
    }
}

impl Genesis {
    /// Returns the body's members, as stored in `genesis.json` and in the entry.
    pub fn to_object(&self) -> Object {
        Object::from([
            ("cluster_id", self.cluster_id.to_string().into()),
            ("keys", self.keys.keys_value()),
            ("members", members_to_value(&self.members)),
            ("origin", self.origin.as_str().into()),
            ("params", self.params.to_object().into()),
            ("rules", self.rules.into()),
            ("suite", self.keys.suite_value()),
        ])
        .with("former", self.former.as_ref().map(Former::to_value))
    }

    /// Parses the body's members.
    ///
    /// # Errors
    /// The same as [`super::Entry::parse`].
    pub fn from_object(object: Object) -> Result<Self, EntryError> {
        let mut fields = Fields::from_entry(Value::Object(object))?;
        let genesis = Self::read(&mut fields)?;
        fields.finish()?;
        Ok(genesis)
    }

    pub(super) fn read(fields: &mut Fields) -> Result<Self, EntryError> {
        Ok(Self {
            origin: read_origin(fields)?,
            cluster_id: fields.parsed("cluster_id", ClusterId::parse)?,
            keys: LogKeys::read(fields)?,
            members: read_members(fields)?,
            rules: read_u32(fields, "rules")?,
            params: Params::read(fields)?,
            former: fields.optional("former", Former::read)?,
        })
    }
}

impl LogKeys {
    /// Extracts the raw keys from a key set.
    pub fn of(set: &KeySet) -> Self {
        let raw = set
            .keys()
            .each_ref()
            .map(|key| key.public_key().as_bytes().to_vec());
        Self {
            suite: set.suite(),
            raw,
        }
    }

    /// Decodes the keys into a key set.
    ///
    /// # Errors
    /// [`KeySetError`] if the bytes are not valid keys for the suite.
    pub fn key_set(&self, origin: &str) -> Result<KeySet, KeySetError> {
        let [a, b, c] = &self.raw;
        KeySet::from_raw(origin, self.suite, [a, b, c])
    }

    fn keys_value(&self) -> Value {
        self.raw
            .iter()
            .map(|key| base64(key))
            .collect::<Vec<_>>()
            .into()
    }

    fn suite_value(&self) -> Value {
        u32::from(self.suite).into()
    }

    /// Checks the suite first, because another suite may have different keys.
    fn read(fields: &mut Fields) -> Result<Self, EntryError> {
        let suite = fields.int("suite")?;
        if suite != u64::from(SUITE_1) {
            return Err(fields.not_understood("suite", &suite.to_string()));
        }

        let keys = fields.array("keys")?;
        let decode = |key: Value| text::parse_base64(key.as_str()?);
        let keys: Option<Vec<_>> = keys.into_iter().map(decode).collect();
        let raw = keys.and_then(|keys| keys.try_into().ok());
        Ok(Self {
            suite: SUITE_1,
            raw: raw.ok_or_else(|| {
                fields.malformed("keys", "is not three keys in canonical base64".to_owned())
            })?,
        })
    }
}

impl Member {
    fn to_object(&self) -> Object {
        Object::from([
            ("cosigner", base64(&self.cosigner)),
            ("node", int(self.node.0)),
        ])
    }

    fn read(fields: &mut Fields) -> Result<Self, EntryError> {
        Ok(Self {
            node: NodeId(fields.int("node")?),
            cosigner: fields.base64("cosigner")?,
        })
    }
}

impl Former {
    fn to_value(&self) -> Value {
        let object = Object::from([
            ("cause", self.cause.as_str().into()),
            ("origin", self.origin.as_str().into()),
            ("root", base64(&self.root)),
            ("size", int(self.size.0)),
        ]);
        object.into()
    }

    fn read(fields: &mut Fields, key: &str) -> Result<Self, EntryError> {
        let mut fields = fields.object(key)?;
        let former = Self {
            origin: read_origin(&mut fields)?,
            size: TreeSize(fields.int("size")?),
            root: fields.base64("root")?,
            cause: fields.text_within("cause", REASON_LEN_MAX)?,
        };
        fields.finish()?;
        Ok(former)
    }
}

impl Seal {
    pub(super) fn to_object(&self) -> Object {
        let prev_seal = self.prev_seal.map_or(Value::Null, |seq| int(seq.0));
        Object::from([("keyset", sha3(&self.keyset)), ("prev_seal", prev_seal)])
    }

    pub(super) fn read(fields: &mut Fields) -> Result<Self, EntryError> {
        Ok(Self {
            keyset: fields.sha3("keyset")?,
            prev_seal: fields.int_or_null("prev_seal")?.map(Seq),
        })
    }
}

impl MemberChange {
    pub(super) fn to_object(&self) -> Object {
        let (action, object) = match self {
            Self::Join(member) => ("join", member.to_object()),
            Self::Leave(node) => ("leave", Object::from([("node", int(node.0))])),
        };
        object.with("action", Some(action.into()))
    }

    pub(super) fn read(fields: &mut Fields) -> Result<Self, EntryError> {
        match &*fields.text("action")? {
            "join" => Member::read(fields).map(Self::Join),
            "leave" => Ok(Self::Leave(NodeId(fields.int("node")?))),
            other => Err(fields.not_understood("action", other)),
        }
    }
}

impl KeysChange {
    pub(super) fn to_object(&self) -> Object {
        Object::from([
            ("keys", self.keys.keys_value()),
            ("reason", self.reason.as_str().into()),
            ("suite", self.keys.suite_value()),
        ])
    }

    pub(super) fn read(fields: &mut Fields) -> Result<Self, EntryError> {
        Ok(Self {
            keys: LogKeys::read(fields)?,
            reason: fields.text_within("reason", REASON_LEN_MAX)?,
        })
    }
}

impl ParamsChange {
    pub(super) fn to_object(self) -> Object {
        Object::from([("params", self.params.to_object().into())])
    }

    pub(super) fn read(fields: &mut Fields) -> Result<Self, EntryError> {
        let params = Params::read(fields)?;
        Ok(Self { params })
    }
}

impl RulesChange {
    pub(super) fn to_object(self) -> Object {
        Object::from([("rules", self.rules.into())])
    }

    pub(super) fn read(fields: &mut Fields) -> Result<Self, EntryError> {
        let rules = read_u32(fields, "rules")?;
        Ok(Self { rules })
    }
}

impl Params {
    /// The parameters of ledgers that versions up to 0.1.0 created. See [`Params::RECOMMENDED`].
    pub const DEFAULT: Self = Self {
        // Four minutes of a tenant that makes 1,000 state-changing requests a second, at about
        // 150 bytes of state each: 40 MB.
        dedup_window: 1 << 18,
        // 65,536 entries of about 1 KiB: files of 64 MiB.
        entries_per_file: 1 << 16,
        // 1,000 entries of at most 64 KiB bound what one operation adds to a command's work.
        entries_per_operation_max: 1_000,
        max_silence_ms: 60_000,
        max_skew_ms: 2_000,
        thin_hour_after_ms: 7 * 24 * 3_600_000,
        thin_minute_after_ms: 3_600_000,
        // Ten years of 365.25 days.
        ttl_ms_max: 315_576_000_000,
        value_len_max: 8 << 20,
    };

    /// The parameters of a new ledger.
    pub const RECOMMENDED: Self = Self {
        // Over three minutes of a tenant that makes 10,000 state-changing requests a second. It
        // takes 300 MB of a node's disk, and about as much of an auditor's memory.
        dedup_window: 2_000_000,
        ..Self::DEFAULT
    };

    /// Checks that every parameter is within its range. The error names the first that is not.
    pub fn check(&self) -> Result<(), ParamsError> {
        for (name, found, least, most) in self.ranges() {
            if !(least..=most).contains(&found) {
                return Err(ParamsError {
                    name,
                    found,
                    least,
                    most,
                });
            }
        }
        Ok(())
    }

    /// Returns the name, value, minimum and maximum of each parameter.
    fn ranges(&self) -> [(&'static str, u64, u64, u64); 9] {
        let year_ms = 31_557_600_000;
        [
            // At least one request, so that its retry is recognized; at most 2.4 GB of state per
            // tenant.
            ("dedup_window", self.dedup_window, 1, 1 << 24),
            ("entries_per_file", self.entries_per_file, 1 << 8, 1 << 20),
            // At least two: a model's supersession and that of one of its results.
            (
                "entries_per_operation_max",
                self.entries_per_operation_max,
                2,
                10_000,
            ),
            ("max_silence_ms", self.max_silence_ms, 1_000, 86_400_000),
            ("max_skew_ms", self.max_skew_ms, 10, 3_600_000),
            (
                "thin_hour_after_ms",
                self.thin_hour_after_ms,
                60_000,
                100 * year_ms,
            ),
            (
                "thin_minute_after_ms",
                self.thin_minute_after_ms,
                60_000,
                100 * year_ms,
            ),
            ("ttl_ms_max", self.ttl_ms_max, 1, 100 * year_ms),
            ("value_len_max", self.value_len_max, 1, 1 << 30),
        ]
    }

    fn to_object(self) -> Object {
        self.ranges()
            .into_iter()
            .map(|(name, value, ..)| (name.to_owned(), int(value)))
            .collect()
    }

    fn read(fields: &mut Fields) -> Result<Self, EntryError> {
        let mut fields = fields.object("params")?;
        let params = Self {
            dedup_window: fields.int("dedup_window")?,
            entries_per_file: fields.int("entries_per_file")?,
            entries_per_operation_max: fields.int("entries_per_operation_max")?,
            max_silence_ms: fields.int("max_silence_ms")?,
            max_skew_ms: fields.int("max_skew_ms")?,
            thin_hour_after_ms: fields.int("thin_hour_after_ms")?,
            thin_minute_after_ms: fields.int("thin_minute_after_ms")?,
            ttl_ms_max: fields.int("ttl_ms_max")?,
            value_len_max: fields.int("value_len_max")?,
        };
        fields.finish()?;
        Ok(params)
    }
}

/// A parameter that is out of range.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("parameter `{name}` is `{found}`, outside the range {least} to {most}")]
pub struct ParamsError {
    /// The parameter's name.
    pub name: &'static str,
    /// The actual value.
    pub found: u64,
    /// The minimum.
    pub least: u64,
    /// The maximum.
    pub most: u64,
}

/// Validates the initial members and describes the first error.
pub fn members_problem(members: &[Member]) -> Option<String> {
    let nodes = members.iter().map(|member| member.node);
    let keys = members.iter().map(|member| member.cosigner);
    let distinct: BTreeSet<_> = keys.collect();

    if members.is_empty() || members.len() > MEMBERS_MAX {
        let count = members.len();
        Some(format!("has `{count}` members, not 1 to {MEMBERS_MAX}"))
    } else if nodes.clone().any(|node| node.0 == 0) || !nodes.is_sorted_by(|a, b| a < b) {
        Some("must list node ids of 1 or more in ascending order".to_owned())
    } else if distinct.len() < members.len() {
        Some("lists the same cosigner key twice".to_owned())
    } else {
        None
    }
}

/// Validates an origin. An error is a phrase that completes "field `x` ...".
pub fn origin_problem(origin: &str) -> Option<String> {
    if is_origin(origin) {
        return None;
    }
    let want = format!("1 to {ORIGIN_LEN_MAX} printable ASCII characters without space or `+`");
    Some(format!("is {origin:?}, not {want}"))
}

fn read_origin(fields: &mut Fields) -> Result<String, EntryError> {
    let origin = fields.text("origin")?;
    match origin_problem(&origin) {
        None => Ok(origin),
        Some(problem) => Err(fields.malformed("origin", problem)),
    }
}

fn read_members(fields: &mut Fields) -> Result<Vec<Member>, EntryError> {
    let mut members = Vec::new();
    for mut item in fields.objects("members")? {
        members.push(Member::read(&mut item)?);
        item.finish()?;
    }

    match members_problem(&members) {
        None => Ok(members),
        Some(problem) => Err(fields.malformed("members", problem)),
    }
}

fn members_to_value(members: &[Member]) -> Value {
    let members = members.iter().map(|member| member.to_object().into());
    members.collect::<Vec<Value>>().into()
}

fn read_u32(fields: &mut Fields, key: &str) -> Result<u32, EntryError> {
    let number = fields.int(key)?;
    u32::try_from(number).map_err(|_| fields.not_understood(key, &number.to_string()))
}
