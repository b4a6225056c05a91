//! One ledger entry, parsed without the product's parser.
//!
//! Fields are read from plain JSON on demand. The checker that needs a missing field reports it.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use candor_client::Fields as _;
use candor_ledger::digest::sha3_256;
use candor_ledger::time::Micros;
use serde_json::Value;

use super::merkle::{Hash, leaf};
use crate::expiry;
use crate::history::{Invocation, Miss, OpResult, hex_of, key_of};
use crate::workload::{OWN_MODEL, fields_with_own_model};

/// An entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Its bytes, without LF.
    pub line: String,
    /// The parsed JSON, or [`Value::Null`] if the line is invalid.
    json: Value,
}

impl Record {
    /// Wraps a line without validating it.
    pub fn read(line: &str) -> Self {
        Self {
            line: line.to_owned(),
            json: serde_json::from_str(line).unwrap_or_default(),
        }
    }

    /// Returns the tagged SHA3-256 of the line, which is the next entry's `prev`.
    pub fn digest(&self) -> String {
        let stated = self.stub_hash("chain");
        let hash = stated.unwrap_or_else(|| sha3_256(self.line.as_bytes()));
        format!("sha3-256:{}", hex::encode(hash))
    }

    /// Returns the leaf hash of the entry at the line's position.
    pub(super) fn leaf(&self) -> Hash {
        let stated = self.stub_hash("leaf");
        stated.unwrap_or_else(|| leaf(self.line.as_bytes()))
    }

    /// Returns the position of the declaration, if the line is the stub of an expired entry.
    pub(super) fn expiry(&self) -> Option<u64> {
        if self.int("v") == Some(2) {
            self.int("expiry")
        } else {
            None
        }
    }

    /// Whether the line belongs to the workload that expires, whose requests are in no history.
    pub(super) fn is_of_expiry_workload(&self) -> bool {
        self.expiry().is_some() || self.str("tenant") == Some(expiry::TENANT)
    }

    /// Returns a field of the record, if the entry adds one of this kind.
    pub(super) fn record_field(&self, kind: &str, key: &str) -> Option<&Value> {
        if self.body_str("kind") != Some(kind) {
            return None;
        }
        self.json.get("body")?.get("record")?.get(key)
    }

    fn stub_hash(&self, key: &str) -> Option<Hash> {
        self.expiry()?;
        BASE64_STANDARD.decode(self.str(key)?).ok()?.try_into().ok()
    }

    /// Returns a string field.
    pub fn str(&self, key: &str) -> Option<&str> {
        self.json.get(key)?.as_str()
    }

    /// Returns an integer field.
    pub fn int(&self, key: &str) -> Option<u64> {
        self.json.get(key)?.as_u64()
    }

    /// Returns a nullable integer field. The outer `None` means that it is neither.
    pub fn int_or_null(&self, key: &str) -> Option<Option<u64>> {
        match self.json.get(key)? {
            Value::Null => Some(None),
            other => other.as_u64().map(Some),
        }
    }

    /// Returns a string field of the body.
    pub fn body_str(&self, key: &str) -> Option<&str> {
        self.body_value(key)?.as_str()
    }

    fn body_value(&self, key: &str) -> Option<&Value> {
        self.json.get("body")?.get(key)
    }

    /// Returns an integer field of the body.
    pub fn body_int(&self, key: &str) -> Option<u64> {
        self.body_value(key)?.as_u64()
    }

    /// Returns the operation's name.
    pub fn op(&self) -> &str {
        self.str("op").unwrap_or_default()
    }

    /// Returns the sequence number.
    pub fn seq(&self) -> Option<u64> {
        self.int("seq")
    }

    /// Returns the time in microseconds since the Unix epoch.
    pub fn time_us(&self) -> Option<u64> {
        Micros::parse(self.str("time")?).ok().map(|time| time.0)
    }

    /// Returns the tenant and subject.
    pub fn lifecycle(&self) -> Option<(&str, &str)> {
        Some((self.str("tenant")?, self.str("subject")?))
    }

    /// Returns the client's request ID.
    pub fn request(&self) -> Option<&str> {
        self.str("request_id")
    }

    /// Whether the log appended the entry by itself.
    pub fn is_of_the_log(&self) -> bool {
        self.str("actor") == Some("log")
    }

    /// Whether the entry's request takes effect at most once. Such entries contain the request's
    /// digest.
    pub fn is_change(&self) -> bool {
        self.body_str("request").is_some()
    }

    /// Returns the result's key, as written in histories. A key's own model has that key too.
    pub fn key(&self) -> Option<String> {
        let (tenant, subject) = self.lifecycle()?;
        let Some(name) = self.own_model() else {
            return Some(key_of(tenant, subject));
        };

        let fields = fields_with_own_model(name).to_fingerprint_fields().ok()?;
        Some(key_of(tenant, &fields.fingerprint().to_string()))
    }

    /// Returns the version, if the subject is a model that has only one key.
    pub(super) fn own_model(&self) -> Option<&str> {
        let model = self.str("subject")?.strip_prefix("model:")?;
        model.strip_prefix(OWN_MODEL)?.strip_prefix('/')
    }

    /// Reconstructs the invocation as far as possible. Returns `None` for operations that histories
    /// do not have.
    pub fn invocation(&self) -> Option<Invocation> {
        let key = self.key()?;
        let output = |name| self.body_str(name).map(hex_of);
        Some(match self.op() {
            "cache.read_hit" | "cache.read_miss" => Invocation::Get { key },
            "cache.verify" => Invocation::Attest { key },
            "cache.write" => Invocation::Set {
                key,
                output: output("output_hash")?,
                ttl_ms: self.body_int("ttl_ms")?,
            },
            "cache.write_conflict" => Invocation::Set {
                key,
                output: output("offered")?,
                ttl_ms: 0,
            },
            "cache.revoke" => Invocation::Revoke {
                key,
                output: output("output_hash")?,
            },
            "cache.reinstate" => Invocation::Reinstate {
                key,
                output: output("output_hash")?,
            },
            "cache.supersede" => Invocation::Supersede {
                successor: key_of(self.str("tenant")?, self.body_str("successor")?),
                key,
            },
            "model.supersede" if self.body_value("to")? == self.body_value("from")? => {
                Invocation::ReinstateModel { key }
            }
            "model.supersede" => Invocation::RetireModel { key },
            "cache.refused" => self.refused(key)?,
            _ => return None,
        })
    }

    /// A refusal records only the arguments that caused it; the others are left empty.
    fn refused(&self, key: String) -> Option<Invocation> {
        let output = self.body_str("output_hash").map(hex_of).unwrap_or_default();
        Some(match self.body_str("asked")? {
            "cache.write" => Invocation::Set {
                key,
                output,
                ttl_ms: 0,
            },
            "cache.revoke" => Invocation::Revoke { key, output },
            "cache.reinstate" => Invocation::Reinstate { key, output },
            "cache.supersede" => Invocation::Supersede {
                successor: self.successor().unwrap_or_default(),
                key,
            },
            "cache.verify" => Invocation::Attest { key },
            "model.supersede" => Invocation::RetireModel { key },
            _ => return None,
        })
    }

    /// Whether the entry matches this invocation, in all arguments that its kind records.
    pub fn is_of(&self, invocation: &Invocation) -> bool {
        let Some(recorded) = self.invocation() else {
            return false;
        };

        // A refusal records the output only if that is the reason.
        let output_matches = |recorded: &String, output| {
            recorded == output || (recorded.is_empty() && self.op() == "cache.refused")
        };
        let same = match (invocation, &recorded) {
            (
                Invocation::Set { output, ttl_ms, .. },
                Invocation::Set {
                    output: recorded,
                    ttl_ms: recorded_ttl,
                    ..
                },
            ) => {
                output_matches(recorded, output)
                    && (self.op() != "cache.write" || ttl_ms == recorded_ttl)
            }
            (
                Invocation::Revoke { output, .. },
                Invocation::Revoke {
                    output: recorded, ..
                },
            )
            | (
                Invocation::Reinstate { output, .. },
                Invocation::Reinstate {
                    output: recorded, ..
                },
            ) => output_matches(recorded, output),
            // A refusal due to the state records the existing successor, not the requested one.
            (
                Invocation::Supersede { successor, .. },
                Invocation::Supersede {
                    successor: recorded,
                    ..
                },
            ) => {
                let is_refused_for_state =
                    self.op() == "cache.refused" && !self.is_about_successor();
                is_refused_for_state || recorded == successor
            }
            _ => invocation.f() == recorded.f(),
        };
        same && invocation.key() == recorded.key()
    }

    fn is_about_successor(&self) -> bool {
        let reason = self.body_str("reason").unwrap_or_default();
        reason.starts_with("successor_")
    }

    /// Reconstructs the result as far as possible.
    pub fn result(&self) -> Option<OpResult> {
        let version = || self.body_int("version");
        Some(match self.op() {
            "cache.read_hit" => OpResult::Hit {
                output: hex_of(self.body_str("output_hash")?),
                version: version()?,
                write_seq: self.body_int("write_seq")?,
            },
            "cache.read_miss" => OpResult::Missed(self.miss()?),
            "cache.write" => OpResult::Written {
                version: version()?,
                renewed: false,
                expires_us: self
                    .body_int("ttl_ms")?
                    .checked_mul(1_000)?
                    .checked_add(self.time_us()?)?,
            },
            "cache.write_conflict" => OpResult::Conflict {
                held: hex_of(self.body_str("held")?),
            },
            "cache.revoke" => OpResult::Revoked {
                version: version()?,
            },
            "cache.reinstate" => OpResult::Reinstated {
                version: version()?,
            },
            "cache.supersede" | "model.supersede" => OpResult::Superseded,
            "cache.verify" => OpResult::Attested,
            "cache.refused" => OpResult::Refused {
                reason: self.body_str("reason")?.to_owned(),
                successor: self.successor(),
            },
            _ => return None,
        })
    }

    fn miss(&self) -> Option<Miss> {
        let successor = || self.successor().ok_or(());
        Miss::of_word(self.body_str("reason")?, successor).ok()?
    }

    fn successor(&self) -> Option<String> {
        let tenant = self.str("tenant")?;
        Some(key_of(tenant, self.body_str("successor")?))
    }
}
