//! Rendering of policies, in Candor's format and in the weaker c2sp.org/tlog-policy format.

use core::fmt;
use std::collections::BTreeSet;

use super::algorithms::date;
use super::parse::{HEADER, HEADER_V2, NONE, PolicyError};
use super::third_parties::Version2;
use super::{Cosigner, CosignerGroup, Policy, Role, Threshold};
use crate::format::text::base64;

/// A policy in the C2SP format, with a warning about the requirements that it drops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct C2spExport {
    /// The policy file.
    pub text: String,
    /// The warning to read before using the file.
    pub warning: String,
}

const WARNING: &str = "this C2SP policy is weaker than the policy it was made from: it requires only the Ed25519 \
     signature, not ML-DSA-65 or SLH-DSA-SHA2-128f; it accepts any one of its log keys; it \
     treats the operator's own nodes as witnesses; it has no pins";

const WARNING_V2: &str = "; it leaves out retired key sets, head keys, time-stamp authorities, \
     retired algorithms and the `witnessed` line";

const WARNING_HEADS: &str = "this C2SP policy is for tlog-proofs, and trusts the head key and the witnesses \
     alone; it has no log keys, nodes, pins or retired algorithms";

impl Policy {
    /// Returns this policy with more lines, which may be those of version 2.
    ///
    /// # Errors
    /// [`PolicyError`], whose line number counts from the first of `lines`.
    pub fn with_lines(&self, lines: &str) -> Result<Self, PolicyError> {
        let own = self.to_text().replacen(HEADER, HEADER_V2, 1);
        let mut policy = Self::parse(&format!("{own}{lines}")).map_err(|error| PolicyError {
            line: error.line.saturating_sub(own.lines().count()).max(1),
            ..error
        })?;
        policy.distrusted.clone_from(&self.distrusted);
        Ok(policy)
    }

    /// Renders the policy in a canonical form, which [`Policy::parse`] reads back as the same
    /// policy. Comments and distrusted algorithms are omitted. The text is of version 1, which
    /// earlier releases can read, unless the policy needs version 2.
    pub fn to_text(&self) -> String {
        let is_v1 = self.v2 == Version2::default();
        let mut lines = vec![if is_v1 { HEADER } else { HEADER_V2 }.to_owned()];

        lines.extend(self.keysets.iter().map(|keys| {
            let origin = keys.origin();
            let suite = keys.suite();
            let vkeys = keys.vkeys().join(" ");
            match self.last_size(&keys.id()) {
                Some(size) => format!("keyset {origin} {suite} {vkeys} until {size}"),
                None => format!("keyset {origin} {suite} {vkeys}"),
            }
        }));
        lines.extend(self.head_keys().iter().map(|key| format!("head {key}")));

        lines.extend(self.cosigners.iter().map(|cosigner| match cosigner.role {
            Role::Node { .. } => format!("node {cosigner}"),
            Role::Witness { .. } if self.is_checker(&cosigner.name) => {
                format!("checker {cosigner}")
            }
            Role::Witness { .. } => format!("witness {cosigner}"),
        }));
        let late = self.v2.checked_after.iter();
        lines.extend(late.map(|(name, seq)| format!("checked-after {name} {seq}")));
        lines.extend(self.quorum_lines());
        lines.extend(self.witnessed().map(|name| format!("witnessed {name}")));
        lines.extend(
            self.timestamp_authorities().iter().map(|authority| {
                format!("tsa {} {}", authority.name, base64(&authority.certificate))
            }),
        );

        let retired = self.retired_algorithms();
        lines.extend(retired.map(|(algorithm, from)| format!("retire {algorithm} {}", date(from))));
        lines.extend(self.pins.iter().map(|pin| {
            let root = base64(&pin.root.0);
            format!("pin {} {} {root}", pin.origin, pin.size)
        }));
        lines.extend(self.former.iter().map(|former| {
            let keys: Vec<_> = former.keys.iter().map(ToString::to_string).collect();
            format!("former {} {}", former.last_size, keys.join(" "))
        }));

        lines.join("\n") + "\n"
    }

    /// Renders the parts of this policy that a C2SP tlog-policy can express.
    pub fn export_c2sp(&self) -> C2spExport {
        let mut warning = WARNING.to_owned();
        if self.v2 != Version2::default() {
            warning.push_str(WARNING_V2);
        }

        let mut lines: Vec<_> = warning
            .split("; ")
            .map(|part| format!("# {part}"))
            .collect();

        // Key sets may share a key, and C2SP rejects duplicates.
        let log_keys: BTreeSet<_> = self
            .keysets
            .iter()
            .filter(|keys| self.last_size(&keys.id()).is_none())
            .map(|keys| {
                let [ed25519, ..] = keys.vkeys();
                format!("log {ed25519}")
            })
            .collect();
        lines.extend(log_keys);

        lines.extend(
            self.cosigners
                .iter()
                .map(|cosigner| format!("witness {cosigner}")),
        );
        lines.extend(self.quorum_lines());

        C2spExport {
            text: lines.join("\n") + "\n",
            warning,
        }
    }

    /// Renders the C2SP tlog-policy under which other verifiers accept witnessed heads: the head
    /// keys as its logs, and the `witnessed` line as its quorum. Without that line, any one witness
    /// is enough. Returns `None` if this policy has no head key or no witness.
    pub fn export_c2sp_heads(&self) -> Option<C2spExport> {
        let is_witness = |cosigner: &&Cosigner| matches!(cosigner.role, Role::Witness { .. });
        let witnesses: Vec<_> = self.cosigners.iter().filter(is_witness).collect();
        if self.head_keys().is_empty() || witnesses.is_empty() {
            return None;
        }

        let warning = WARNING_HEADS.split("; ");
        let mut lines: Vec<_> = warning.map(|part| format!("# {part}")).collect();
        lines.extend(self.head_keys().iter().map(|key| format!("log {key}")));
        lines.extend(witnesses.iter().map(|witness| format!("witness {witness}")));

        if let Some(name) = self.witnessed() {
            self.push_groups(name, &mut lines);
            lines.push(format!("quorum {name}"));
        } else {
            let names: Vec<_> = witnesses
                .iter()
                .map(|witness| witness.name.as_str())
                .collect();
            // Longer than every name, so it is not taken.
            let group = format!("any-of-{}", names.join("-"));
            lines.push(format!("group {group} any {}", names.join(" ")));
            lines.push(format!("quorum {group}"));
        }

        Some(C2spExport {
            text: lines.join("\n") + "\n",
            warning: WARNING_HEADS.to_owned(),
        })
    }

    /// Appends the line of a group after those of the groups in it.
    fn push_groups(&self, name: &str, lines: &mut Vec<String>) {
        if let Some(group) = self.groups.iter().find(|group| group.name == name) {
            for member in &group.members {
                self.push_groups(member, lines);
            }
            lines.push(format!("group {group}"));
        }
    }

    fn quorum_lines(&self) -> Vec<String> {
        let groups = self.groups.iter().map(|group| format!("group {group}"));
        let quorum = self.quorum.as_deref().unwrap_or(NONE);
        groups.chain([format!("quorum {quorum}")]).collect()
    }
}

impl fmt::Display for Cosigner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.name, self.key)?;
        match &self.role {
            Role::Witness { url: Some(url) } => write!(f, " {url}"),
            _ => Ok(()),
        }
    }
}

impl fmt::Display for CosignerGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members = self.members.join(" ");
        write!(f, "{} {} {members}", self.name, self.threshold)
    }
}

impl fmt::Display for Threshold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => f.write_str("all"),
            Self::Any => f.write_str("any"),
            Self::AtLeast(count) => count.fmt(f),
        }
    }
}
