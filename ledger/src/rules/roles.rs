//! A tenant's roles: which actors have which duty, such as approving models or lifting holds.
//!
//! Each grant and revocation is a record under one subject, and applies to the entries after it.
//! It states no time, so nothing can be backdated. Nodes check on admission who may write one. No
//! rule reads them.

use std::collections::BTreeMap;
use std::fmt;

use candor_verify::canonical::{Object, Value};
use candor_verify::entry::{Body, Entry, Subject};
use candor_verify::ids::Seq;
use candor_verify::internal::{ObjectExt as _, name_problem};
use candor_verify::time::Micros;

/// The decision id under which a tenant's roles are recorded.
pub const DECISION: &str = "candor.roles";

/// The kind of the records.
pub const KIND: &str = "candor.role";

/// The schema of the records.
pub const SCHEMA: &str = "candor.role/1";

/// The start of the name of each actor whom a console signs in by their groups.
pub const SIGN_IN_PREFIX: &str = "sso:";

/// The actor of a gateway's token. Only its records can vouch for a caller.
pub const GATEWAY: &str = "gateway";

/// A position after every entry, at which [`Roles`] answers for the present.
pub const NOW: Seq = Seq(u64::MAX);

/// Returns the subject of the records.
pub fn subject() -> Subject {
    Subject::Decision(DECISION.to_owned())
}

/// Returns whether a subject is that of the roles, and so is no case.
pub fn is_subject(subject: &Subject) -> bool {
    matches!(subject, Subject::Decision(id) if id == DECISION)
}

/// A duty that a tenant can reserve for named actors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Role {
    /// Grants and revokes roles, and changes the settings.
    Administer,
    /// Approves model versions.
    Approve,
    /// Passes evaluations, and supplies required documents.
    Evaluate,
    /// Reviews decisions.
    Review,
    /// Closes findings.
    Resolve,
    /// Retracts imported records.
    Retract,
    /// Lifts legal holds.
    LiftHold,
    /// Declares expiries, and removes them.
    Expire,
    /// Lets an invited person erase contents. For anybody else, the right `write` does. It is not in
    /// [`Role::ALL`].
    Erase,
    /// Marks an invited person, who has only the roles that they are granted. Those grants reserve
    /// nothing, so that an invitation takes no duty from anybody else. It is not in [`Role::ALL`].
    Invited,
    /// Marks an actor as a further name of the one who granted this. It is not in [`Role::ALL`].
    SamePerson,
}

impl Role {
    /// All roles, in the order of display.
    pub const ALL: &[Self] = &[
        Self::Administer,
        Self::Approve,
        Self::Evaluate,
        Self::Review,
        Self::Resolve,
        Self::Retract,
        Self::LiftHold,
        Self::Expire,
    ];

    /// An invited person needs one of these to set a legal hold. Erasures and expiries first extend
    /// the holds that they meet.
    pub const SETTING_HOLDS: &[Self] = &[Self::LiftHold, Self::Erase, Self::Expire];

    /// Returns the name in records and commands.
    pub fn name(self) -> &'static str {
        match self {
            Self::Administer => "administer",
            Self::Approve => "approve",
            Self::Evaluate => "evaluate",
            Self::Review => "review",
            Self::Resolve => "resolve",
            Self::Retract => "retract",
            Self::LiftHold => "lift-hold",
            Self::Expire => "expire",
            Self::Erase => "erase",
            Self::Invited => "invited",
            Self::SamePerson => "same-person",
        }
    }

    /// Returns the role with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|role| role.name() == name)
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// The fields of one record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RoleChange {
    /// The role.
    pub role: Role,
    /// The actor who gains or loses it.
    pub holder: String,
    /// Whether the role is granted, and not revoked.
    pub is_grant: bool,
}

impl RoleChange {
    /// Describes a grant.
    pub fn grant(role: Role, holder: impl Into<String>) -> Self {
        Self {
            role,
            holder: holder.into(),
            is_grant: true,
        }
    }

    /// Describes a revocation.
    pub fn revoke(role: Role, holder: impl Into<String>) -> Self {
        Self {
            is_grant: false,
            ..Self::grant(role, holder)
        }
    }

    /// Reads a record's fields. Returns `None` if one is missing, unknown or invalid.
    pub fn read(record: &Object) -> Option<Self> {
        let text = |name: &str| record.get(name).and_then(Value::as_str);
        let holder = text("holder").filter(|holder| name_problem(holder).is_none())?;
        let role = text("role")?;
        let mut others = [Role::Erase, Role::Invited, Role::SamePerson].into_iter();
        let change = Self {
            role: Role::named(role).or_else(|| others.find(|known| known.name() == role))?,
            holder: holder.to_owned(),
            is_grant: text("action")? == "grant",
        };

        // The round trip exposes an unknown field or action.
        (change.to_object() == *record).then_some(change)
    }

    /// Returns the record's fields.
    pub fn to_object(&self) -> Object {
        let action = if self.is_grant { "grant" } else { "revoke" };
        Object::new()
            .with("action", Some(Value::from(action)))
            .with("holder", Some(Value::from(self.holder.as_str())))
            .with("role", Some(Value::from(self.role.name())))
    }
}

/// The entry of a grant or a revocation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RoleEntry {
    /// Its position.
    pub seq: Seq,
    /// When the ledger recorded it.
    pub time: Micros,
    /// The authenticated actor who wrote it.
    pub actor: String,
    is_grant: bool,
}

/// A period in which an actor held a role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Tenure<'r> {
    /// The role.
    pub role: Role,
    /// The actor who held it.
    pub holder: &'r str,
    /// The grant.
    pub granted: &'r RoleEntry,
    /// The revocation, unless the actor still holds the role.
    pub revoked: Option<&'r RoleEntry>,
}

/// The history of one tenant's roles.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roles {
    /// By role and holder.
    entries: BTreeMap<Role, BTreeMap<String, BTreeMap<Seq, RoleEntry>>>,
    /// The grant that reserved each role.
    first_grants: BTreeMap<Role, Seq>,
}

impl Roles {
    /// Collects the role records among one tenant's entries, given in any order.
    pub fn of<'e>(entries: impl IntoIterator<Item = &'e Entry>) -> Self {
        let mut roles = Self::default();
        for entry in entries {
            roles.add(entry);
        }
        roles
    }

    /// Adds an entry, in any order. Any other than a valid role record is ignored.
    pub fn add(&mut self, entry: &Entry) {
        let Body::RecordAdd(add) = &entry.body else {
            return;
        };
        if add.kind != KIND || !is_subject(&entry.subject) {
            return;
        }
        let Some(change) = RoleChange::read(&add.record) else {
            return;
        };

        if change.is_grant && !self.holds(&change.holder, Role::Invited, entry.seq) {
            let first = self.first_grants.entry(change.role).or_insert(entry.seq);
            *first = entry.seq.min(*first);
        }

        let recorded = RoleEntry {
            seq: entry.seq,
            time: entry.time,
            actor: entry.actor.clone(),
            is_grant: change.is_grant,
        };
        let holders = self.entries.entry(change.role).or_default();
        let history = holders.entry(change.holder).or_default();
        history.insert(entry.seq, recorded);

        if change.role == Role::Invited {
            self.find_first_grants();
        }
    }

    /// Entries come in any order, so a mark can arrive after the grants that it covers.
    fn find_first_grants(&mut self) {
        let mut first_grants = BTreeMap::new();
        for (role, holders) in &self.entries {
            for (holder, history) in holders {
                let reserving = history.values().find(|change| {
                    change.is_grant && !self.holds(holder, Role::Invited, change.seq)
                });
                if let Some(grant) = reserving {
                    let first = first_grants.entry(*role).or_insert(grant.seq);
                    *first = grant.seq.min(*first);
                }
            }
        }
        self.first_grants = first_grants;
    }

    /// Returns whether no role was ever granted.
    pub fn is_empty(&self) -> bool {
        self.first_grants.is_empty()
    }

    /// Returns whether the role is reserved, or an invited person holds it now.
    pub fn names_anybody(&self, role: Role) -> bool {
        self.is_reserved(role, NOW) || !self.holders(role).is_empty()
    }

    /// Returns whether the role was granted before the entry `at`, to anybody but an
    /// [invited](Role::Invited) person. It then stays reserved, so that revoking it from its last
    /// holder does not open it to everybody.
    pub fn is_reserved(&self, role: Role, at: Seq) -> bool {
        self.first_grants.get(&role).is_some_and(|seq| *seq < at)
    }

    /// Returns whether an actor held the role when the entry `at` was recorded.
    pub fn holds(&self, actor: &str, role: Role, at: Seq) -> bool {
        self.entries
            .get(&role)
            .and_then(|holders| holders.get(actor)?.range(..at).next_back())
            .is_some_and(|(_, latest)| latest.is_grant)
    }

    /// Returns the actor who had [taken this name](Role::SamePerson) before the entry `at`, or else the
    /// name itself. No revocation makes two persons of them.
    pub fn first_name<'r>(&'r self, actor: &'r str, at: Seq) -> &'r str {
        let marks = self.entries.get(&Role::SamePerson);
        let history = marks.and_then(|holders| holders.get(actor));
        let mark = history.and_then(|history| history.range(..at).find(|(_, mark)| mark.is_grant));
        mark.map_or(actor, |(_, mark)| &mark.actor)
    }

    /// Returns whether the actor held the role, or it was open to all but invited persons.
    pub fn permits(&self, actor: &str, role: Role, at: Seq) -> bool {
        let is_open = !self.is_reserved(role, at) && !self.holds(actor, Role::Invited, at);
        is_open || self.holds(actor, role, at)
    }

    /// Returns whether the actor was no invited person, or held one of these roles. It decides an
    /// act for which anybody else needs only a right.
    pub fn is_invited_for(&self, actor: &str, roles: &[Role], at: Seq) -> bool {
        let holds = |role: &Role| self.holds(actor, *role, at);
        !holds(&Role::Invited) || roles.iter().any(holds)
    }

    /// Returns whether an actor's roles allow expiries now. [`Role::Expire`] is never open to all,
    /// because nodes can check neither a declaration's counts nor whether a checker has seen it.
    pub fn may_expire(&self, actor: &str) -> bool {
        self.holds(actor, Role::Expire, NOW) || self.holds(actor, Role::Administer, NOW)
    }

    /// Returns the actors who hold the role now.
    pub fn holders(&self, role: Role) -> Vec<&str> {
        let actors = self.entries.get(&role).into_iter().flat_map(BTreeMap::keys);
        actors
            .map(String::as_str)
            .filter(|actor| self.holds(actor, role, NOW))
            .collect()
    }

    /// Returns whether an actor's roles allow erasures now. They limit only invited persons.
    pub fn may_erase(&self, actor: &str) -> bool {
        self.is_invited_for(actor, &[Role::Erase], NOW)
    }

    /// Returns every tenure but those of the two marks, by role, holder and time. A repeated
    /// grant starts no new one.
    pub fn tenures(&self) -> Vec<Tenure<'_>> {
        let mut tenures = Vec::new();
        for (role, holders) in self.entries.range(..Role::Invited) {
            for (holder, history) in holders {
                let mut entries = history.values();
                while let Some(granted) = entries.find(|entry| entry.is_grant) {
                    tenures.push(Tenure {
                        role: *role,
                        holder,
                        granted,
                        revoked: entries.find(|entry| !entry.is_grant),
                    });
                }
            }
        }
        tenures
    }
}
