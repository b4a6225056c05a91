//! The policy parser. Policies are written by hand, so every error gives the line and the cause.

use std::collections::BTreeSet;

use super::algorithms::{ALGORITHMS, date};
use super::former::FormerMembers;
use super::third_parties::{TimestampAuthority, Version2};
use super::{Cosigner, CosignerGroup, Pin, Policy, Role, Threshold};
use crate::format::ids::{NodeId, Seq, TreeSize};
use crate::format::text::{parse_base64, parse_base64_32, parse_decimal};
use crate::format::time::Micros;
use crate::tree::NodeHash;
use crate::trust::checkpoint::{CosignerPublic, parse_cosigner_name};
use crate::trust::keyset::{KeySet, KeySetError};
use crate::trust::note::{KeyKind, VerifierKey, VkeyError};
use crate::trust::signature::Algorithm;

/// The limit on each of key sets, cosigners (nodes plus witnesses) and pins. C2SP requires at least
/// 32, and a note has room for 61 cosigners.
pub const POLICY_KEYS_MAX: usize = 64;

/// Maximum number of groups. C2SP requires at least 32.
pub const POLICY_GROUPS_MAX: usize = 64;

/// Maximum policy size in bytes: 64 key sets of up to 4 KiB, and as much again for the rest.
pub const POLICY_LEN_MAX: usize = 512 * 1024;

/// The reserved name of the quorum that requires no cosignatures.
pub(super) const NONE: &str = "none";

/// The first line.
pub(super) const HEADER: &str = "candor-policy v1";

/// The first line of version 2.
pub(super) const HEADER_V2: &str = "candor-policy v2";

/// An error from parsing a policy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} of the policy: {problem}")]
pub struct PolicyError {
    /// The line number, from 1.
    pub line: usize,
    /// The cause.
    pub problem: PolicyProblem,
}

/// The cause of a policy error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PolicyProblem {
    /// The name is already in a group. A second membership would count its cosigners twice.
    #[error("`{name}` is already a member of a group")]
    AlreadyMember {
        /// The member.
        name: String,
    },
    /// A control byte; CRLF line ends are the usual cause.
    #[error("control character U+{0:04X}: a policy may contain only LF and tab")]
    Control(u32),
    /// The key is already in the policy, possibly under another name.
    #[error("the key of `{name}` is already in the policy")]
    DuplicateKey {
        /// The second owner.
        name: String,
    },
    /// The name is taken.
    #[error("`{0}` is already defined")]
    DuplicateName(String),
    /// The line has the wrong items for its keyword.
    #[error("expected `{0}`")]
    Form(&'static str),
    /// The three keys do not form a valid key set.
    #[error(transparent)]
    KeySet(#[from] KeySetError),
    /// A C2SP `log` line.
    #[error(
        "`log` lines are not supported because they accept a signature by any one key: use \
             `keyset <origin> <suite> <vkey> <vkey> <vkey>`, which requires all three"
    )]
    LogLine,
    /// No key set: nothing could ever be accepted.
    #[error("the policy has no `keyset` line")]
    NoKeySet,
    /// No quorum line.
    #[error("the policy has no `quorum` line; use `quorum none` to require no cosignatures")]
    NoQuorum,
    /// A node's key is not named after a log defined on an earlier line.
    #[error(
        "the key is named `{0}`: expected `<origin>/node/<id>` with the origin of an \
             earlier `keyset` line"
    )]
    NodeName(String),
    /// The operator's own node as a witness.
    #[error("`{0}` is a node of the log, and a witness must be an outside party: use `node`")]
    NodeAsWitness(String),
    /// The key is not a cosignature key, or is a node's key but not Ed25519.
    #[error("expected a cosignature key (type 0x04, or 0x06 for a witness), not `{0}`")]
    NotACosigner(KeyKind),
    /// The first line is not the policy header.
    #[error("expected `candor-policy v1` or `candor-policy v2` as the first line")]
    NotAPolicy,
    /// The name `none` is reserved.
    #[error("`none` is reserved and cannot name a node, witness, group or member")]
    Reserved,
    /// A second quorum line, a duplicate key set, or a second pin for one size.
    #[error("duplicate `{0}` line")]
    Second(&'static str),
    /// The threshold is zero, invalid, or greater than the number of members.
    #[error(
        "invalid threshold `{got}` for {members} members: expected `all`, `any` or a number \
         from 1 to {members}"
    )]
    Threshold {
        /// The threshold as written.
        got: String,
        /// The number of members.
        members: usize,
    },
    /// More lines of a kind than the limit.
    #[error("more than {max} `{item}` lines")]
    TooMany {
        /// The kind of line.
        item: &'static str,
        /// The limit.
        max: usize,
    },
    /// Longer than [`POLICY_LEN_MAX`].
    #[error("the policy has {len} bytes, the limit is {POLICY_LEN_MAX}")]
    TooLong {
        /// The actual length.
        len: usize,
    },
    /// The name is not defined on an earlier line.
    #[error("`{0}` is not defined on an earlier line")]
    Undefined(String),
    /// The line starts with an unknown keyword.
    #[error(
        "unknown keyword `{0}`: expected keyset, node, witness, group, quorum, pin or former; \
         after `candor-policy v2` also head, checker, checked-after, witnessed, tsa or retire"
    )]
    UnknownItem(String),
    /// A verifier key is invalid.
    #[error(transparent)]
    Vkey(#[from] VkeyError),
}

impl Policy {
    /// Parses a policy.
    ///
    /// # Errors
    /// [`PolicyError`] for the first line that breaks a rule; nothing is skipped.
    pub fn parse(text: &str) -> Result<Self, PolicyError> {
        let at_line = |line| move |problem| PolicyError { line, problem };
        let len = text.len();
        if len > POLICY_LEN_MAX {
            return Err(at_line(1)(PolicyProblem::TooLong { len }));
        }

        let mut parser = PolicyParser::default();
        // `str::lines` would accept CRLF.
        let lines = text.strip_suffix('\n').unwrap_or(text).split('\n');
        let count = lines.clone().count();
        for (line, content) in (1..).zip(lines) {
            check_characters(content).map_err(at_line(line))?;
            if line == 1 {
                parser.is_v2 = content == HEADER_V2;
                if content != HEADER && !parser.is_v2 {
                    return Err(at_line(line)(PolicyProblem::NotAPolicy));
                }
            } else {
                parser.line(content).map_err(at_line(line))?;
            }
        }

        parser.finish().map_err(at_line(count + 1))
    }
}

fn check_characters(line: &str) -> Result<(), PolicyProblem> {
    match line.chars().find(|c| c.is_control() && *c != '\t') {
        Some(control) => Err(PolicyProblem::Control(control.into())),
        None => Ok(()),
    }
}

/// A partially parsed policy.
#[derive(Default)]
struct PolicyParser {
    keysets: Vec<KeySet>,
    cosigners: Vec<Cosigner>,
    groups: Vec<CosignerGroup>,
    /// The quorum as written; `None` until its line is parsed.
    quorum: Option<String>,
    pins: Vec<Pin>,
    former: Vec<FormerMembers>,
    members: BTreeSet<String>,
    is_v2: bool,
    v2: Version2,
}

impl PolicyParser {
    fn line(&mut self, content: &str) -> Result<(), PolicyProblem> {
        let items: Vec<_> = content
            .split([' ', '\t'])
            .filter(|item| !item.is_empty())
            .collect();

        match items.as_slice() {
            [] => Ok(()),
            [first, ..] if first.starts_with('#') => Ok(()),
            ["keyset", rest @ .., "until", size] if self.is_v2 => self.retired_keyset(rest, size),
            ["head", rest @ ..] if self.is_v2 => self.head(rest),
            ["checker", rest @ ..] if self.is_v2 => self.checker(rest),
            ["checked-after", rest @ ..] if self.is_v2 => self.checked_after(rest),
            ["witnessed", rest @ ..] if self.is_v2 => self.witnessed(rest),
            ["tsa", rest @ ..] if self.is_v2 => self.authority(rest),
            ["retire", rest @ ..] if self.is_v2 => self.retire(rest),
            ["keyset", rest @ ..] => self.keyset(rest),
            ["node", rest @ ..] => self.node(rest),
            ["witness", rest @ ..] => self.witness(rest),
            ["group", rest @ ..] => self.group(rest),
            ["quorum", rest @ ..] => self.quorum(rest),
            ["pin", rest @ ..] => self.pin(rest),
            ["former", rest @ ..] => self.former(rest),
            ["log", ..] => Err(PolicyProblem::LogLine),
            [other, ..] => Err(PolicyProblem::UnknownItem((*other).to_owned())),
        }
    }

    fn keyset(&mut self, items: &[&str]) -> Result<(), PolicyProblem> {
        let form = PolicyProblem::Form("keyset <origin> <suite> <vkey> <vkey> <vkey>");
        let &[origin, suite, first, second, third] = items else {
            return Err(form);
        };

        let suite = parse_decimal(suite)
            .and_then(|suite| u16::try_from(suite).ok())
            .ok_or(form)?;
        let keys = KeySet::from_vkeys(origin, suite, [first, second, third])?;
        check_limit("keyset", self.keysets.len(), POLICY_KEYS_MAX)?;
        if self.keysets.iter().any(|other| other.id() == keys.id()) {
            return Err(PolicyProblem::Second("keyset"));
        }

        for key in keys.keys() {
            let mut others = self
                .cosigners
                .iter()
                .map(|cosigner| &cosigner.key)
                .chain(&self.v2.head_keys);
            if others.any(|other| other.public_key() == key.public_key()) {
                let name = origin.to_owned();
                return Err(PolicyProblem::DuplicateKey { name });
            }
        }

        self.keysets.push(keys);
        Ok(())
    }

    fn retired_keyset(&mut self, items: &[&str], size: &str) -> Result<(), PolicyProblem> {
        let form = PolicyProblem::Form("keyset <origin> <suite> <vkey> <vkey> <vkey> until <size>");
        let last_size = parse_decimal(size).map(TreeSize).ok_or(form)?;
        self.keyset(items)?;
        if let Some(keys) = self.keysets.last() {
            self.v2.retired.push((keys.id(), last_size));
        }
        Ok(())
    }

    fn head(&mut self, items: &[&str]) -> Result<(), PolicyProblem> {
        let form = PolicyProblem::Form("head <vkey of type 0x01, named as the origin>");
        let &[vkey] = items else {
            return Err(form);
        };

        let key = VerifierKey::parse(vkey)?;
        if key.kind() != KeyKind::Log(Algorithm::Ed25519) {
            return Err(form);
        }
        if !self.keysets.iter().any(|keys| keys.origin() == key.name()) {
            return Err(PolicyProblem::Undefined(key.name().to_owned()));
        }

        check_limit("head", self.v2.head_keys.len(), POLICY_KEYS_MAX)?;
        self.check_new_key("head", &key)?;
        self.v2.head_keys.push(key);
        Ok(())
    }

    fn checker(&mut self, items: &[&str]) -> Result<(), PolicyProblem> {
        let (&[name, _] | &[name, _, _]) = items else {
            return Err(PolicyProblem::Form("checker <name> <vkey> [<url>]"));
        };
        self.witness(items)?;
        self.v2.checkers.insert(name.to_owned());
        Ok(())
    }

    fn checked_after(&mut self, items: &[&str]) -> Result<(), PolicyProblem> {
        let form = || PolicyProblem::Form("checked-after <checker> <position>");
        let &[name, position] = items else {
            return Err(form());
        };
        if !self.v2.checkers.contains(name) {
            return Err(form());
        }

        let position = parse_decimal(position).map(Seq).ok_or_else(form)?;
        let known = self.v2.checked_after.entry(name.to_owned()).or_default();
        *known = position.max(*known);
        Ok(())
    }

    fn witnessed(&mut self, items: &[&str]) -> Result<(), PolicyProblem> {
        let form = PolicyProblem::Form("witnessed <witness, checker or group without nodes>");
        let &[name] = items else {
            return Err(form);
        };
        if self.v2.witnessed.is_some() {
            return Err(PolicyProblem::Second("witnessed"));
        }

        self.check_defined(name)?;
        if self.has_node(name) {
            return Err(form);
        }

        self.v2.witnessed = Some(name.to_owned());
        Ok(())
    }

    fn authority(&mut self, items: &[&str]) -> Result<(), PolicyProblem> {
        let form = || PolicyProblem::Form("tsa <name> <base64 of a DER certificate>");
        let &[name, certificate] = items else {
            return Err(form());
        };

        check_limit("tsa", self.v2.authorities.len(), POLICY_KEYS_MAX)?;
        let name = name.to_owned();
        if self.v2.authorities.iter().any(|other| other.name == name) {
            return Err(PolicyProblem::DuplicateName(name));
        }

        let certificate = parse_base64(certificate).ok_or_else(form)?;
        let authority = TimestampAuthority { name, certificate };
        self.v2.authorities.push(authority);
        Ok(())
    }

    fn retire(&mut self, items: &[&str]) -> Result<(), PolicyProblem> {
        let form = || {
            PolicyProblem::Form("retire ed25519|ml-dsa-44|ml-dsa-65|slh-dsa-sha2-128f <YYYY-MM-DD>")
        };
        let &[name, day] = items else {
            return Err(form());
        };

        let algorithm = ALGORITHMS
            .into_iter()
            .find(|algorithm| algorithm.name() == name)
            .ok_or_else(form)?;
        let from = Micros::parse_typed(day).map_err(|_| form())?;
        // `parse_typed` also accepts a time of day, which this line must not have.
        if date(from) != day {
            return Err(form());
        }

        match self.v2.retired_algorithms.insert(algorithm, from) {
            Some(_) => Err(PolicyProblem::Second("retire")),
            None => Ok(()),
        }
    }

    fn node(&mut self, items: &[&str]) -> Result<(), PolicyProblem> {
        let &[name, vkey] = items else {
            return Err(PolicyProblem::Form("node <name> <vkey>"));
        };
        let key = cosigner_key(vkey, &[KeyKind::Cosignature])?;
        let Some((origin, node)) = self.as_node(&key) else {
            return Err(PolicyProblem::NodeName(key.name().to_owned()));
        };
        self.cosigner(name, Role::Node { origin, node }, key)
    }

    fn witness(&mut self, items: &[&str]) -> Result<(), PolicyProblem> {
        let (&[name, vkey] | &[name, vkey, _]) = items else {
            return Err(PolicyProblem::Form("witness <name> <vkey> [<url>]"));
        };

        let url = items.get(2).map(|url| (*url).to_owned());
        let key = cosigner_key(vkey, &[KeyKind::Cosignature, KeyKind::TreeCosignature])?;
        if self.as_node(&key).is_some() {
            return Err(PolicyProblem::NodeAsWitness(key.name().to_owned()));
        }
        self.cosigner(name, Role::Witness { url }, key)
    }

    fn cosigner(&mut self, name: &str, role: Role, key: VerifierKey) -> Result<(), PolicyProblem> {
        check_limit("node and witness", self.cosigners.len(), POLICY_KEYS_MAX)?;
        self.check_new_name(name)?;
        self.check_new_key(name, &key)?;
        let name = name.to_owned();
        self.cosigners.push(Cosigner { name, role, key });
        Ok(())
    }

    fn group(&mut self, items: &[&str]) -> Result<(), PolicyProblem> {
        let [name, threshold, members @ ..] = items else {
            return Err(PolicyProblem::Form("group <name> all|any|<k> <members...>"));
        };

        check_limit("group", self.groups.len(), POLICY_GROUPS_MAX)?;
        self.check_new_name(name)?;
        let threshold = parse_threshold(threshold, members.len())?;
        for member in members {
            self.check_defined(member)?;
            if !self.members.insert((*member).to_owned()) {
                let name = (*member).to_owned();
                return Err(PolicyProblem::AlreadyMember { name });
            }
        }

        self.groups.push(CosignerGroup {
            name: (*name).to_owned(),
            threshold,
            members: members.iter().map(|member| (*member).to_owned()).collect(),
        });
        Ok(())
    }

    fn quorum(&mut self, items: &[&str]) -> Result<(), PolicyProblem> {
        let &[name] = items else {
            return Err(PolicyProblem::Form("quorum <name>|none"));
        };
        if self.quorum.is_some() {
            return Err(PolicyProblem::Second("quorum"));
        }
        if name != NONE {
            self.check_defined(name)?;
        }

        self.quorum = Some(name.to_owned());
        Ok(())
    }

    fn pin(&mut self, items: &[&str]) -> Result<(), PolicyProblem> {
        let form = || PolicyProblem::Form("pin <origin> <size> <base64 root>");
        let &[origin, size, root] = items else {
            return Err(form());
        };

        let pin = Pin {
            origin: origin.to_owned(),
            size: parse_decimal(size).map(TreeSize).ok_or_else(form)?,
            root: parse_base64_32(root).map(NodeHash).ok_or_else(form)?,
        };

        check_limit("pin", self.pins.len(), POLICY_KEYS_MAX)?;
        if !self.keysets.iter().any(|keys| keys.origin() == origin) {
            return Err(PolicyProblem::Undefined(origin.to_owned()));
        }
        if self
            .pins
            .iter()
            .any(|other| other.origin == pin.origin && other.size == pin.size)
        {
            return Err(PolicyProblem::Second("pin"));
        }

        self.pins.push(pin);
        Ok(())
    }

    fn former(&mut self, items: &[&str]) -> Result<(), PolicyProblem> {
        let form = || PolicyProblem::Form("former <size> <vkey>..., by ascending size");
        let (size, vkeys) = items.split_first().ok_or_else(form)?;
        let last_size = parse_decimal(size).map(TreeSize).ok_or_else(form)?;
        if vkeys.is_empty()
            || self
                .former
                .last()
                .is_some_and(|previous| previous.last_size >= last_size)
        {
            return Err(form());
        }

        let mut keys = Vec::new();
        let mut members = Vec::new();
        for vkey in vkeys {
            let key = cosigner_key(vkey, &[KeyKind::Cosignature])?;
            let not_a_node = || PolicyProblem::NodeName(key.name().to_owned());
            let (origin, node) = self.as_node(&key).ok_or_else(not_a_node)?;
            let bytes = key.public_key().as_bytes().try_into().map_err(|_| form())?;
            members.push(CosignerPublic::new(&origin, node, bytes));
            keys.push(key);
        }

        self.former.push(FormerMembers {
            last_size,
            keys,
            members,
        });
        Ok(())
    }

    fn finish(self) -> Result<Policy, PolicyProblem> {
        if self.keysets.is_empty() {
            return Err(PolicyProblem::NoKeySet);
        }

        let quorum = self.quorum.ok_or(PolicyProblem::NoQuorum)?;
        Ok(Policy {
            keysets: self.keysets,
            cosigners: self.cosigners,
            groups: self.groups,
            quorum: if quorum == NONE { None } else { Some(quorum) },
            pins: self.pins,
            former: self.former,
            distrusted: BTreeSet::new(),
            v2: self.v2,
        })
    }

    /// Returns the origin and node id in a key's name, if an earlier `keyset` line has that origin.
    fn as_node(&self, key: &VerifierKey) -> Option<(String, NodeId)> {
        let (origin, node) = parse_cosigner_name(key.name())?;
        let known = self.keysets.iter().any(|keys| keys.origin() == origin);
        known.then(|| (origin.to_owned(), node))
    }

    fn is_defined(&self, name: &str) -> bool {
        self.cosigners.iter().any(|cosigner| cosigner.name == name)
            || self.groups.iter().any(|group| group.name == name)
    }

    /// Whether a name is a node, or a group with a node at any depth.
    fn has_node(&self, name: &str) -> bool {
        if let Some(group) = self.groups.iter().find(|group| group.name == name) {
            return group.members.iter().any(|member| self.has_node(member));
        }
        let is_node = |cosigner: &Cosigner| {
            cosigner.name == name && matches!(cosigner.role, Role::Node { .. })
        };
        self.cosigners.iter().any(is_node)
    }

    /// Refuses a key that is already listed. Cosignatures do not sign the name, so one key under
    /// two names would count twice.
    fn check_new_key(&self, name: &str, key: &VerifierKey) -> Result<(), PolicyProblem> {
        let log_keys = self.keysets.iter().flat_map(KeySet::keys);
        let cosigners = self.cosigners.iter().map(|cosigner| &cosigner.key);
        let mut keys = log_keys.chain(cosigners).chain(&self.v2.head_keys);
        if keys.any(|other| other.public_key() == key.public_key()) {
            let name = name.to_owned();
            return Err(PolicyProblem::DuplicateKey { name });
        }
        Ok(())
    }

    fn check_new_name(&self, name: &str) -> Result<(), PolicyProblem> {
        if name == NONE {
            Err(PolicyProblem::Reserved)
        } else if self.is_defined(name) {
            Err(PolicyProblem::DuplicateName(name.to_owned()))
        } else {
            Ok(())
        }
    }

    fn check_defined(&self, name: &str) -> Result<(), PolicyProblem> {
        if name == NONE {
            Err(PolicyProblem::Reserved)
        } else if self.is_defined(name) {
            Ok(())
        } else {
            Err(PolicyProblem::Undefined(name.to_owned()))
        }
    }
}

fn check_limit(item: &'static str, len: usize, max: usize) -> Result<(), PolicyProblem> {
    if len < max {
        Ok(())
    } else {
        Err(PolicyProblem::TooMany { item, max })
    }
}

fn cosigner_key(vkey: &str, allowed: &[KeyKind]) -> Result<VerifierKey, PolicyProblem> {
    let key = VerifierKey::parse(vkey)?;
    if allowed.contains(&key.kind()) {
        Ok(key)
    } else {
        Err(PolicyProblem::NotACosigner(key.kind()))
    }
}

fn parse_threshold(text: &str, members: usize) -> Result<Threshold, PolicyProblem> {
    let threshold = match text {
        "all" => Some(Threshold::All),
        "any" => Some(Threshold::Any),
        number => parse_decimal(number)
            .and_then(|count| usize::try_from(count).ok())
            .filter(|count| (1..=members).contains(count))
            .map(Threshold::AtLeast),
    };

    match threshold {
        Some(threshold) if members > 0 => Ok(threshold),
        _ => Err(PolicyProblem::Threshold {
            got: text.to_owned(),
            members,
        }),
    }
}
