//! Refuses on admission what the SDK would not send, so that a plain gRPC client cannot make it
//! permanent. The rules allow all of it, and no error repeats a value.

use candor_ledger::canonical::{Object, Value};
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::Subject;
use candor_ledger::entry::tenant::{self, PERSONS_FIELD, Register};
use candor_ledger::fingerprint::FingerprintFields;
use candor_ledger::internal::{TaggedDigestExt as _, expiry};
use candor_ledger::rules::register::{is_keyed, is_under_a_usable_key, requires_keys};
use candor_ledger::rules::roles::{self, RoleChange};
use candor_ledger::rules::{
    AddRecord, Key, Operation, RULES_V4, RULES_V5, RULES_V6, Record, Request, Set, StateView as _,
    ViewError, settings,
};
use candor_schemas::Verdict;
use candor_schemas::personal::{CONTENT_DIGESTS, is_person_alias};

use super::Api;
use super::convert::{FieldPrefix, NOT_A_PSEUDONYM};
use crate::cluster::events;
use crate::data::state::LiveState;
use crate::env::Env;
use crate::error::ApiError;

const NOT_KEYED: &str = "is not under a registered tenant key, although the tenant is strict: \
    write with a client that has the tenant's current key";
const RESERVED_FOR_ROLES: &str = "is reserved for the tenant's roles: use another id";
const RESERVED_FOR_SETTINGS: &str = "is reserved for the tenant's settings: use another id";
const RESERVED_FOR_EXPIRY: &str = "is reserved for expiry: use another id";
/// The role of the content that holds the key of a record's other contents.
const KEY_ROLE: &str = "key";

/// A refused field of a request, and its problem.
struct InvalidField {
    field: String,
    problem: String,
}

type CheckResult = Result<(), InvalidField>;

/// The settings by which a tenant's request is checked.
struct Validator<'a> {
    rules: u32,
    register: &'a Register,
    /// Whether the tenant is strict, so that unregistered keys and lax schemas are refused.
    is_strict: bool,
}

impl<E: Env> Api<E> {
    /// Checks a record or cache write.
    pub(super) fn validate(
        &self,
        request: &Request,
        rules: u32,
        at: FieldPrefix,
    ) -> Result<(), ApiError> {
        let is_write = matches!(
            request.operation,
            Operation::AddRecord(_) | Operation::Set(_)
        );

        // Only nodes write the access trail, and they retry an event until it is recorded.
        if !is_write || request.tenant == events::TENANT {
            return Ok(());
        }

        let register = self.ledger.state.read().register(&request.tenant)?;
        let is_strict = if register.changes() > 0 {
            register.is_strict()
        } else {
            self.cluster.genesis_rules() >= RULES_V4
        };
        let validator = Validator {
            rules,
            register: &register,
            is_strict,
        };
        let Err(InvalidField { field, problem }) = validator.check_operation(&request.operation)
        else {
            return Ok(());
        };

        // A follower may not know the tenant's settings yet.
        self.cluster.require_leader()?;
        if is_repeated(&self.ledger.state.read(), request)? {
            return Ok(());
        }
        Err(ApiError::field(format!("{at}{field}"), problem))
    }
}

/// Keeps the subject of the roles to valid changes, because every report carries all its records.
fn check_role_change(add: &AddRecord) -> CheckResult {
    match (roles::is_subject(&add.subject), add.kind == roles::KIND) {
        (false, false) => Ok(()),
        (true, false) => refuse("subject", RESERVED_FOR_ROLES),
        (false, true) => refuse("kind", "is reserved: use `candor role`"),
        (true, true) => require(
            RoleChange::read(&add.record).is_some() && add.content.is_empty(),
            "record",
            "must have only a valid `action`, `role` and `holder`: use `candor role`",
        ),
    }
}

/// Keeps the subject of the settings free of other records, and of contents that could be erased.
fn check_setting(add: &AddRecord) -> CheckResult {
    match (
        settings::is_subject(&add.subject),
        add.kind == settings::KIND,
    ) {
        (false, false) => Ok(()),
        (true, false) => refuse("subject", RESERVED_FOR_SETTINGS),
        (false, true) => refuse("kind", "is reserved: use `candor settings`"),
        (true, true) => require(
            settings::is_well_formed(&add.record) && add.content.is_empty(),
            "record",
            "must have only a `section`, `revision` and `value`: use `candor settings`",
        ),
    }
}

/// Returns whether the request already took effect. A retry must get the first response, even if
/// the request would be refused by now.
pub(super) fn is_repeated(state: &LiveState, request: &Request) -> Result<bool, ViewError> {
    let known = state.get(&Key::Request {
        tenant: request.tenant.clone(),
        request_id: request.request_id,
        actor: request.actor.clone(),
    })?;
    Ok(matches!(known, Some(Record::Request(known)) if Some(known.digest) == request.digest()))
}

impl Validator<'_> {
    fn check_operation(&self, operation: &Operation) -> CheckResult {
        match operation {
            Operation::AddRecord(add) => self.check_record(add),
            Operation::Set(set) => self.check_write(set),
            _ => Ok(()),
        }
    }

    fn check_record(&self, add: &AddRecord) -> CheckResult {
        if self.rules < RULES_V4
            && let Some(field) = add.field_of_version_4()
        {
            let problem = format!(
                "requires version 4 of the ledger's rules, but version {} is in force: run \
                 `candor cluster upgrade`",
                self.rules
            );
            return refuse(field, problem);
        }

        // The rules check the form of these records, which have no field of a client's choice.
        if expiry::is_kind(&add.kind) || expiry::is_subject(&add.subject) {
            let field = if expiry::is_kind(&add.kind) {
                "kind"
            } else {
                "subject"
            };
            let problem = "is reserved for expiry, which requires version 5 of the ledger's rules: \
                run `candor cluster upgrade`";
            return require(self.rules >= RULES_V5, field, problem);
        }

        check_role_change(add)?;
        check_setting(add)?;
        check_persons(&add.record)?;
        self.check_schema(add)?;
        if add.schema == "candor.model/1" && !matches!(add.subject, Subject::Model(_)) {
            return refuse("subject", "a model's event needs `model:<name>/<version>`");
        }

        if self.is_strict {
            check_aliases(&add.record)?;
        }
        if requires_keys(self.register) {
            check_digests(&add.record)?;
            self.check_contents(add)?;
        }
        Ok(())
    }

    fn check_schema(&self, add: &AddRecord) -> CheckResult {
        let check = if self.is_strict {
            candor_schemas::check_text
        } else {
            candor_schemas::check_as_first_released
        };
        let text = add.record.to_text();
        let Verdict::Differs(violations) = check(&add.kind, &add.schema, &text) else {
            return Ok(());
        };

        let violations: Vec<_> = violations.iter().map(ToString::to_string).collect();
        let schema = &add.schema;
        let violations = violations.join("; ");
        refuse(
            "record",
            format!("does not match schema `{schema}`: {violations}"),
        )
    }

    /// Checks that each content is encrypted: with a usable key, or with the record's own key,
    /// which in turn is.
    fn check_contents(&self, add: &AddRecord) -> CheckResult {
        let has_own_key = add.content.contains_key(KEY_ROLE);
        let is_protected = add.content.iter().all(|(role, content)| {
            if has_own_key && role != KEY_ROLE {
                content.media_type.starts_with(tenant::ENCRYPTED_MEDIA_TYPE)
            } else {
                is_under_a_usable_key(self.register, &content.media_type)
            }
        });
        require(is_protected, "contents", NOT_KEYED)
    }

    fn check_write(&self, set: &Set) -> CheckResult {
        let is_a_case = set.told.decision.as_deref() != Some(tenant::DECISION);
        require(
            is_a_case,
            "told.decision",
            "is reserved for the register: use another id",
        )?;
        if set.told.decision.as_deref() == Some(roles::DECISION) {
            return refuse("told.decision", RESERVED_FOR_ROLES);
        }
        if set.told.decision.as_deref() == Some(settings::DECISION) {
            return refuse("told.decision", RESERVED_FOR_SETTINGS);
        }
        if let Some(id) = &set.told.decision
            && expiry::is_subject(&Subject::Decision(id.clone()))
        {
            return refuse("told.decision", RESERVED_FOR_EXPIRY);
        }
        if tenant::has_own_key(&set.media_type) {
            let problem = "is that of an output with its own key, which requires version 6 of the \
                ledger's rules: run `candor cluster upgrade`";
            require(self.rules >= RULES_V6, "media_type", problem)?;
        }
        if !requires_keys(self.register) {
            return Ok(());
        }

        let key = tenant::output_key_id(&set.media_type);
        let is_protected = key.is_some_and(|id| self.register.is_usable(id));
        require(is_protected, "media_type", NOT_KEYED)?;
        if let FingerprintFields::Exact(fields) | FingerprintFields::Semantic(fields) = &set.fields
        {
            let system = &fields.system_prompt_hash;
            require(is_keyed(&fields.prompt_hash), "prompt_hash", NOT_KEYED)?;
            require(
                system.is_empty() || is_keyed(system),
                "system_prompt_hash",
                NOT_KEYED,
            )?;
        }

        if let Some(semantic) = &set.semantic {
            let hash = semantic.original_prompt_hash.to_string();
            require(is_keyed(&hash), "original_prompt_hash", NOT_KEYED)?;
        }
        Ok(())
    }
}

fn check_persons(record: &Object) -> CheckResult {
    let is_pseudonym = |value: &Value| {
        value
            .as_str()
            .and_then(TaggedDigest::parse_tagged)
            .is_some()
    };
    let first = record.get("person");
    require(
        first.is_none_or(is_pseudonym),
        "record.person",
        NOT_A_PSEUDONYM,
    )?;

    let Some(others) = record.get(PERSONS_FIELD) else {
        return Ok(());
    };
    let field = "record.candor_persons";
    match others.as_array() {
        Some(others) if first.is_some() => {
            require(others.iter().all(is_pseudonym), field, NOT_A_PSEUDONYM)
        }
        _ => refuse(
            field,
            "expected a list of the persons after the one in `person`",
        ),
    }
}

/// Refuses a field that the SDK would have turned into `person`, because no search would find it.
/// Beside a `person`, such a field is a custom one, which a client may list as permanent.
fn check_aliases(record: &Object) -> CheckResult {
    if record.get("person").is_some() {
        return Ok(());
    }

    let alias = record.iter().find(|(name, value)| match value {
        Value::Str(_) | Value::Array(_) => *name == "persons" || is_person_alias(name),
        Value::Int(_) => is_person_alias(name),
        _ => false,
    });
    let problem = "names a person: put their pseudonym in `person` instead";
    match alias {
        Some((name, _)) => refuse(format!("record.{name}"), problem),
        None => Ok(()),
    }
}

/// Refuses an unkeyed hash in the fields that the SDK keys.
fn check_digests(record: &Object) -> CheckResult {
    let is_hash = |text: &str| {
        let hex = text.rsplit(':').next().unwrap_or(text);
        hex.len() >= 32 && hex.bytes().all(|byte| byte.is_ascii_hexdigit())
    };

    let unkeyed = CONTENT_DIGESTS
        .into_iter()
        .chain(["source_id"])
        .find(|name| {
            let text = record.get(name).and_then(Value::as_str);
            text.is_some_and(|text| is_hash(text) && !is_keyed(text))
        });
    match unkeyed {
        Some(name) => refuse(format!("record.{name}"), NOT_KEYED),
        None => Ok(()),
    }
}

fn require(condition: bool, field: &str, problem: &str) -> CheckResult {
    if condition {
        Ok(())
    } else {
        refuse(field, problem)
    }
}

fn refuse(field: impl Into<String>, problem: impl Into<String>) -> CheckResult {
    Err(InvalidField {
        field: field.into(),
        problem: problem.into(),
    })
}
