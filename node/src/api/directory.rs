//! The tenants and tokens that were created by command.
//!
//! Their changes are the lifecycle of one subject of the access trail. The state names its newest
//! entry, so one lookup tells whether a node's copy is current, and `subject_prev` leads to the
//! changes that it lacks.

use std::collections::BTreeMap;
use std::sync::Arc;

use candor_ledger::canonical::{self, Value};
use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::{NodeId, Seq, TreeSize};
use candor_ledger::internal::{ObjectExt as _, ValueExt as _};
use candor_ledger::rules;
use candor_ledger::time::Micros;
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};

use super::principal::Principal;
use super::saved;
use super::tokens::Tokens;
use crate::cluster::events::{self, Event};
use crate::commit::applied::Replica;
use crate::data::store::{LedgerReader, StoreError};
use crate::env::Disk;
use crate::error::ApiError;

const FILE: &str = "access-directory";

/// How long an expired token is remembered.
const EXPIRED_FOR_MS: u64 = 30 * 24 * 3_600_000;

/// A change, with the fields of its record.
#[derive(Debug, Deserialize, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub(super) enum DirectoryChange {
    TenantCreated {
        tenant: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        quota_bytes: Option<u64>,
    },
    TenantQuota {
        tenant: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        quota_bytes: Option<u64>,
    },
    TenantRemoved {
        tenant: String,
        approver: String,
    },
    TokenCreated {
        token_id: String,
        tenant: String,
        actor: String,
        /// The token's line in the syntax of the token file, which has only its hash.
        line: String,
    },
    TokenExpires {
        token_id: String,
        until: String,
    },
    TokenRights {
        token_id: String,
        /// Separated by commas.
        rights: String,
    },
}

/// The result of all changes in the first `size` entries.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct Directory {
    /// The ledger's size after the newest change.
    pub(super) size: u64,
    pub(super) tenants: BTreeMap<String, TenantSettings>,
    /// By token ID.
    pub(super) issued: BTreeMap<String, IssuedToken>,
    /// The expiries that were set later, by token ID. They also apply to the token file.
    expiries: BTreeMap<String, u64>,
    /// The parsed lines of `issued`.
    #[serde(skip)]
    pub(super) tokens: Tokens,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct TenantSettings {
    pub(super) quota_bytes: Option<u64>,
    /// The entry of its latest removal.
    pub(super) removed: Option<u64>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct IssuedToken {
    pub(super) line: String,
    pub(super) seq: u64,
    pub(super) created_by: String,
}

/// A node's copy of the directory.
pub(crate) struct LocalDirectory {
    cached: RwLock<Arc<Directory>>,
    /// The changes that an unfinished update has read, newest first. Keeping them lets an update
    /// that needs many downloads from the archive make progress.
    unapplied: Mutex<Vec<Entry>>,
}

impl DirectoryChange {
    /// Returns the event that records the change.
    pub(super) fn to_event(&self, node: NodeId) -> Result<Event, ApiError> {
        let json = serde_json::to_vec(self).expect("invariant: strings and numbers serialize");
        let Ok(Value::Object(record)) = canonical::parse(&json) else {
            return Err(ApiError::field("quota_bytes", "expected less than 2^53"));
        };
        Ok(Event {
            subject: events::directory(),
            record: record.with("node", Some(Value::number(node.0))),
        })
    }

    /// Returns `None` for any other entry, such as a change that a later release has added.
    pub(super) fn from_entry(entry: &Entry) -> Option<Self> {
        let Body::RecordAdd(add) = &entry.body else {
            return None;
        };
        serde_json::from_str(&add.record.to_text()).ok()
    }
}

impl Directory {
    /// Lowers a principal's expiry to the one that was set by command.
    pub(super) fn with_expiry(&self, mut principal: Principal) -> Principal {
        if let Some(&until) = principal.token_id().and_then(|id| self.expiries.get(id)) {
            principal.until = Some(Micros(until).min(principal.until.unwrap_or(Micros::MAX)));
        }
        principal
    }

    /// Returns whether the removal of its tenant has revoked a credential. Only a token that was
    /// created afterwards escapes that, for example to finish the removal.
    pub(super) fn is_revoked_with_tenant(&self, principal: &Principal) -> bool {
        let tenant = self.tenants.get(&principal.tenant);
        let Some(removed_at) = tenant.and_then(|tenant| tenant.removed) else {
            return false;
        };
        let issued = principal.token_id().and_then(|id| self.issued.get(id));
        issued.is_none_or(|issued| issued.seq < removed_at)
    }

    fn apply(&mut self, entry: &Entry) {
        let seq = entry.seq.0;
        self.size = seq + 1;

        match DirectoryChange::from_entry(entry) {
            Some(
                DirectoryChange::TenantCreated {
                    tenant,
                    quota_bytes,
                }
                | DirectoryChange::TenantQuota {
                    tenant,
                    quota_bytes,
                },
            ) => self.tenants.entry(tenant).or_default().quota_bytes = quota_bytes,
            Some(DirectoryChange::TenantRemoved { tenant, .. }) => {
                self.tenants.entry(tenant).or_default().removed = Some(seq);
            }
            Some(DirectoryChange::TokenCreated {
                token_id,
                tenant,
                line,
                ..
            }) => {
                // Reserved tenants are not part of the directory.
                if !tenant.starts_with('_') {
                    self.tenants.entry(tenant).or_default();
                }
                let created_by = entry.actor.clone();
                self.issued.entry(token_id).or_insert(IssuedToken {
                    line,
                    seq,
                    created_by,
                });
            }
            Some(DirectoryChange::TokenExpires { token_id, until }) => {
                // An expiry only ever moves earlier, and an unreadable time ends the token at once.
                let until = Micros::parse(&until).unwrap_or_default().0;
                let expiry = self.expiries.entry(token_id).or_insert(until);
                *expiry = until.min(*expiry);
            }
            Some(DirectoryChange::TokenRights { token_id, rights }) => {
                if let Some(issued) = self.issued.get_mut(&token_id) {
                    issued.line = with_rights(&issued.line, &rights);
                }
            }
            None => {}
        }
    }

    fn parse_tokens(&mut self) {
        self.tokens = Tokens::from_lines(self.issued.values().map(|token| token.line.clone()));
    }

    /// Keeps the directory's size independent of the number of short-lived tokens in history.
    fn forget_expired(&mut self, now: Micros) {
        for principal in self.tokens.principals() {
            let principal = self.with_expiry(principal);
            let is_old = principal
                .until
                .is_some_and(|until| until.plus_millis(EXPIRED_FOR_MS) < now);
            if is_old && let Some(id) = principal.token_id() {
                self.issued.remove(id);
                self.expiries.remove(id);
            }
        }
    }
}

/// Replaces the rights in a token's line, which follow its hash, its tenant and its actor.
pub(super) fn with_rights(line: &str, rights: &str) -> String {
    let mut words: Vec<_> = line.split(' ').collect();
    if let Some(word) = words.get_mut(3) {
        *word = rights;
    }
    words.join(" ")
}

impl LocalDirectory {
    pub(crate) fn load<D: Disk>(disk: &D, ledger: &LedgerReader<D>) -> Self {
        let mut directory: Directory = saved::load(disk, FILE, ledger).unwrap_or_default();
        directory.parse_tokens();
        Self {
            cached: RwLock::new(Arc::new(directory)),
            unapplied: Mutex::default(),
        }
    }

    /// Saves the directory, so that authentication after a restart does not need the archive.
    pub(super) fn save<D: Disk>(&self, disk: &D, ledger: &LedgerReader<D>) {
        let cached = self.cached();
        saved::save(disk, FILE, ledger, TreeSize(cached.size), &*cached);
    }

    /// Returns the directory as of its last update.
    pub(super) fn cached(&self) -> Arc<Directory> {
        Arc::clone(&self.cached.read())
    }

    /// Returns the directory with every change that this node has applied. Fails if one of those
    /// that it lacks needs a download.
    pub(super) fn current<D: Disk>(&self, ledger: &Replica<D>) -> Result<Arc<Directory>, ApiError> {
        Ok(self.update(&ledger.reader, newest_change(ledger)?)?)
    }

    /// Like [`LocalDirectory::current`], but waits for the archive.
    pub(super) async fn fetch<D: Disk>(
        &self,
        ledger: &Replica<D>,
    ) -> Result<Arc<Directory>, ApiError> {
        let reader = &ledger.reader;
        let newest = newest_change(ledger)?;
        Ok(reader.fetching(|| self.update(reader, newest)).await?)
    }

    fn update<D: Disk>(
        &self,
        ledger: &LedgerReader<D>,
        newest: Option<Seq>,
    ) -> Result<Arc<Directory>, StoreError> {
        loop {
            let cached = self.cached();
            if newest.is_none_or(|seq| seq.0 < cached.size) {
                return Ok(cached);
            }
            self.advance(ledger, newest)?;
        }
    }

    /// Finishes the update that is under way, or else makes one up to `newest`.
    fn advance<D: Disk>(
        &self,
        ledger: &LedgerReader<D>,
        newest: Option<Seq>,
    ) -> Result<(), StoreError> {
        let mut unapplied = self.unapplied.lock();
        let cached = self.cached();

        let mut next = unapplied.last().map_or(newest, |entry| entry.subject_prev);
        while let Some(seq) = next
            && seq.0 >= cached.size
        {
            let entry = Entry::parse(&ledger.entry(seq)?).map_err(|error| {
                StoreError::damaged("ledger", seq.0, "an entry", error.to_string())
            })?;
            next = entry.subject_prev;
            unapplied.push(entry);
        }

        let mut directory = Directory::clone(&cached);
        if let Some(newest) = unapplied.first() {
            directory.forget_expired(newest.time);
        }
        for entry in unapplied.drain(..).rev() {
            directory.apply(&entry);
        }

        directory.parse_tokens();
        *self.cached.write() = Arc::new(directory);
        Ok(())
    }
}

pub(super) fn newest_change<D: Disk>(ledger: &Replica<D>) -> Result<Option<Seq>, ApiError> {
    let lifecycle = rules::lifecycle(&*ledger.state.read(), events::TENANT, &events::directory())?;
    Ok(lifecycle.map(|lifecycle| lifecycle.last))
}
