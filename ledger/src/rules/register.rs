//! The rules of version 4: which entries a tenant's [`Register`] allows.
//!
//! `decide` refuses a request that breaks them, on every node and at the request's position in the
//! ledger. `evolve` reports an entry that does.

use std::fmt;

use candor_verify::canonical::{Object, Value};
use candor_verify::digest::{DigestAlgorithm, TaggedDigest};
use candor_verify::entry::tenant::{self, Change, KEY_FIELD, PERSONS_FIELD, Register};
use candor_verify::entry::{Body, RecordAdd, Subject, reserved};
use candor_verify::internal::FieldErrorExt as _;

use super::allowed::{RULES_V4, RULES_V6};
use super::operation::RequestError;
pub use super::state::register::{
    change_in, changes, is_keyed, is_under_a_usable_key, read, requires_keys,
};
use super::state::{StateView, ViewError};

/// Maximum number of keys in a register, including retired ones.
pub const KEYS_MAX: usize = 100;

/// Maximum number of records in a register.
pub const CHANGES_MAX: usize = 1_000;

const USE_A_KEY: &str = "write with a client of 0.2.0 or later that has a registered tenant key";
const USE_THE_COMMAND: &str = "change the register with `candor ops keys tenant`";

/// The way in which an entry breaks these rules. It never repeats a person.
#[derive(Debug)]
pub(super) struct Breach {
    field: &'static str,
    problem: String,
    remedy: &'static str,
}

/// Returns the breach of an entry with this subject and body, if it has one.
pub(super) fn find_breach<V: StateView>(
    view: &V,
    rules: u32,
    tenant: &str,
    subject: &Subject,
    body: &Body,
) -> Result<Option<Breach>, ViewError> {
    if rules < RULES_V4 {
        return Ok(None);
    }

    let checked = match (body, tenant::is_subject(subject)) {
        (Body::RecordAdd(add), true) if add.kind == tenant::KIND => {
            check_change(&*view.register(tenant)?, add)
        }
        (Body::RecordAdd(add), false)
            if tenant == reserved::TENANT && add.kind == reserved::INDEX =>
        {
            check_index_subject(subject, rules)
        }
        // Earlier rules allowed contents under this subject.
        (Body::RecordRead(_), _) => Ok(()),
        (_, true) => refuse("subject", "is reserved for the register", "use another id"),
        (Body::RecordAdd(add), false) if add.kind == tenant::KIND => {
            refuse("kind", "is reserved for the register", USE_THE_COMMAND)
        }
        (Body::RecordAdd(add), false) if has_a_key_or_person(&add.record) => {
            check_record(&*view.register(tenant)?, &add.record)
        }
        (Body::Write(write), false) => match write.told.person {
            Some(person) => {
                check_cached_person(&*view.register(tenant)?, person, &write.media_type, rules)
            }
            None => Ok(()),
        },
        _ => Ok(()),
    };
    Ok(checked.err())
}

/// An earlier builder lacks the names that depend on a register, so its runs would be false for good.
fn check_index_subject(subject: &Subject, rules: u32) -> Result<(), Breach> {
    if *subject == reserved::index_subject(rules) {
        return Ok(());
    }

    let problem = "is that of an index from before rules 4";
    refuse(
        "subject",
        problem,
        "upgrade `candor ops anchor` to 0.2.0 or later",
    )
}

fn has_a_key_or_person(record: &Object) -> bool {
    let mut fields = [KEY_FIELD, PERSONS_FIELD, "person"].into_iter();
    fields.any(|name| record.get(name).is_some())
}

/// Checks a record that changes the register.
fn check_change(register: &Register, add: &RecordAdd) -> Result<(), Breach> {
    let invalid = |field, problem: String| refuse(field, problem, USE_THE_COMMAND);
    if add.schema != tenant::SCHEMA {
        return invalid("schema", format!("is not `{}`", tenant::SCHEMA));
    }
    if !add.content.is_empty() {
        return invalid("contents", "is not empty".to_owned());
    }

    let change = match Change::read(&add.record) {
        Ok(change) => change,
        Err(error) => return invalid("record", format!("is invalid ({error})")),
    };
    if register.changes() >= CHANGES_MAX {
        let problem = format!("exceeds the register's limit of {CHANGES_MAX} changes");
        return refuse("record", problem, "continue under a new tenant");
    }
    if let Some(id) = change.retire.filter(|id| register.key(id).is_none()) {
        let problem = format!("names key `{id}`, which is not registered");
        return refuse("record.retire", problem, "check the id");
    }

    let Some(key) = change.key else {
        return Ok(());
    };
    match register.key(&key.id) {
        None if register.keys().len() >= KEYS_MAX => {
            let problem = format!("exceeds the register's limit of {KEYS_MAX} keys");
            refuse("record.key", problem, "keep using a registered key")
        }
        Some(registered) if *registered != key || !register.is_usable(&key.id) => {
            let problem = format!("is `{}`, the id of another or a retired key", key.id);
            refuse("record.key", problem, "generate a new key")
        }
        // Several clients may register the tenant's first key at the same time.
        None | Some(_) => Ok(()),
    }
}

/// Checks a record that names a key or a person.
fn check_record(register: &Register, record: &Object) -> Result<(), Breach> {
    let key = record.get(KEY_FIELD);
    let field = "record.candor_key";
    if let Some(key) = key {
        check_key(register, field, key.as_str())?;
    }
    if !requires_keys(register) {
        return Ok(());
    }

    for (name, field) in [
        ("person", "record.person"),
        (PERSONS_FIELD, "record.candor_persons"),
    ] {
        let persons = match record.get(name) {
            Some(Value::Array(persons)) if name == PERSONS_FIELD => persons.as_slice(),
            other => other.map(std::slice::from_ref).unwrap_or_default(),
        };
        let is_concealed = |person: &Value| person.as_str().is_some_and(is_keyed);
        if !persons.iter().all(is_concealed) {
            return refuse_unkeyed(field);
        }
    }

    // Without a key, the record is here because of its persons, who need one.
    if key.is_none() {
        check_key(register, field, None)?;
    }
    Ok(())
}

/// Checks the person of a `cache.write`, which names its key in its media type.
fn check_cached_person(
    register: &Register,
    person: TaggedDigest,
    media_type: &str,
    rules: u32,
) -> Result<(), Breach> {
    if !requires_keys(register) {
        return Ok(());
    }
    if person.algorithm != DigestAlgorithm::HmacSha3_256 {
        return refuse_unkeyed("told.person");
    }

    let is_known_form = rules >= RULES_V6 || !tenant::has_own_key(media_type);
    let id = if is_known_form {
        tenant::output_key_id(media_type)
    } else {
        None
    };
    check_key(register, "media_type", id)
}

/// Checks that `id` names a usable key. `None`, for an entry that names no key, always fails.
fn check_key(register: &Register, field: &'static str, id: Option<&str>) -> Result<(), Breach> {
    let problem = match id.filter(|id| tenant::is_key_id(id)) {
        Some(id) if register.is_usable(id) => return Ok(()),
        Some(id) if register.key(id).is_some() => format!("names key `{id}`, which is retired"),
        Some(id) => format!("names key `{id}`, which is not registered"),
        None => "does not name the tenant key".to_owned(),
    };
    refuse(field, problem, USE_A_KEY)
}

fn refuse_unkeyed(field: &'static str) -> Result<(), Breach> {
    let problem = "is not keyed, although the tenant is strict and has a key";
    refuse(field, problem, USE_A_KEY)
}

fn refuse(
    field: &'static str,
    problem: impl Into<String>,
    remedy: &'static str,
) -> Result<(), Breach> {
    let problem = problem.into();
    Err(Breach {
        field,
        problem,
        remedy,
    })
}

impl fmt::Display for Breach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` {}", self.field, self.problem)
    }
}

impl From<Breach> for RequestError {
    fn from(breach: Breach) -> Self {
        Self::new(
            breach.field,
            format!("{}: {}", breach.problem, breach.remedy),
        )
    }
}
