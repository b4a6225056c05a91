//! The meaning of one revision of the retention settings.

use candor_verify::canonical::{Object, Value};

use super::facts::{Facts, Labels};

/// The longest period: a hundred years. Far longer ones overflow the timestamps of queries.
pub const DAYS_MAX: u32 = 36_525;

/// The days from a declaration to its removal, unless the settings name others.
pub const GRACE_DAYS_DEFAULT: u32 = 7;

/// The days from a revision's confirmation until the earlier ones stop binding.
pub const DELAY_DAYS: u32 = 7;

const KEYS: [&str; 4] = ["expire", "grace_days", "replica_days", "rule"];

const RULE_KEYS: [&str; 8] = [
    "at_most",
    "category",
    "days",
    "kind",
    "legacy_sql",
    "model",
    "name",
    "preset",
];

#[derive(Clone, Debug)]
pub(super) struct Terms {
    pub(super) is_on: bool,
    pub(super) grace_days: u32,
    rules: Vec<Rule>,
}

#[derive(Clone, Debug)]
pub(super) struct Rule {
    pub(super) name: String,
    pub(super) days: u32,
    is_maximum: bool,
    /// No verifier can apply SQL, so such a rule keeps everything, and lets nothing expire.
    has_sql: bool,
    scope: Labels,
}

impl Terms {
    /// Reads a section's value. An unknown key could be a limit, so it makes the value unreadable.
    pub(super) fn read(value: &Object) -> Option<Self> {
        if value.iter().any(|(key, _)| !KEYS.contains(&key)) {
            return None;
        }

        let rules = optional(value, "rule", Value::as_array).ok()?;
        let rules = rules.unwrap_or_default().iter().map(Rule::read);
        let grace_days = optional(value, "grace_days", read_days).ok()?;
        Some(Self {
            is_on: optional(value, "expire", Value::as_bool).ok()? == Some(true),
            grace_days: grace_days.unwrap_or(GRACE_DAYS_DEFAULT),
            rules: rules.collect::<Option<_>>()?,
        })
    }

    /// Returns the longest minimum that matches a subject.
    pub(super) fn minimum_days(&self, facts: &Facts) -> u32 {
        let minimums = self.matching(facts).filter(|rule| !rule.is_maximum);
        minimums.map(|rule| rule.days).max().unwrap_or(0)
    }

    /// Returns the days for which a subject is kept unless somebody requests its erasure: the longest
    /// minimum or the shortest maximum, whichever ends later.
    pub(super) fn period_days(&self, facts: &Facts) -> u32 {
        let minimum = self.minimum_days(facts);
        // The maximum is that of the case, which has passed by the time that the case goes.
        if facts.follows_cases() {
            return minimum;
        }

        let maximums = self.matching(facts).filter(|rule| rule.is_maximum);
        let maximum = maximums.map(|rule| rule.days).min();
        minimum.max(maximum.unwrap_or(0))
    }

    /// Returns the rules under which a subject can expire.
    pub(super) fn citable(&self, facts: &Facts) -> Vec<&Rule> {
        let applies = |rule: &&Rule| facts.follows_cases() || facts.is_in(&rule.scope);
        let rules = self.rules.iter().filter(|rule| !rule.has_sql);
        rules.filter(applies).collect()
    }

    pub(super) fn has_rule(&self, name: &str) -> bool {
        let mut rules = self.rules.iter();
        rules.any(|rule| rule.name == name && !rule.has_sql)
    }

    fn matching<'a>(&'a self, facts: &'a Facts) -> impl Iterator<Item = &'a Rule> {
        let rules = self.rules.iter();
        rules.filter(move |rule| rule.has_sql || facts.is_in(&rule.scope))
    }
}

impl Rule {
    fn read(value: &Value) -> Option<Self> {
        let rule = value.as_object()?;
        if rule.iter().any(|(key, _)| !RULE_KEYS.contains(&key)) {
            return None;
        }

        let text = |key| optional(rule, key, Value::as_str).ok();
        let has_sql = text("legacy_sql")?.is_some();
        let at_most = optional(rule, "at_most", Value::as_bool).ok()?;
        Some(Self {
            name: rule.get("name")?.as_str()?.to_owned(),
            days: read_days(rule.get("days")?)?,
            is_maximum: at_most == Some(true) && !has_sql,
            has_sql,
            scope: [
                text("kind")?.map(str::to_owned),
                text("model")?.map(encode_name),
                text("category")?.map(str::to_owned),
            ],
        })
    }
}

/// Encodes a name for the ledger, which allows only printable ASCII without spaces. Any other name
/// is percent-encoded: `my model` becomes `my%20model`.
pub fn encode_name(name: &str) -> String {
    if name.bytes().all(|byte| byte.is_ascii_graphic()) {
        return name.to_owned();
    }

    let encode = |byte: u8| match byte {
        b'%' => "%25".to_owned(),
        _ if byte.is_ascii_graphic() => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    name.bytes().map(encode).collect()
}

pub(super) fn days_to_millis(days: u32) -> u64 {
    u64::from(days) * 86_400_000
}

/// Reads a member that may be absent or null. Fails if it has another type.
fn optional<'v, T>(
    object: &'v Object,
    key: &str,
    read: impl Fn(&'v Value) -> Option<T>,
) -> Result<Option<T>, ()> {
    match object.get(key) {
        None | Some(Value::Null) => Ok(None),
        Some(value) => read(value).map(Some).ok_or(()),
    }
}

fn read_days(value: &Value) -> Option<u32> {
    let days = u32::try_from(value.as_u64()?).ok()?;
    (days <= DAYS_MAX).then_some(days)
}
