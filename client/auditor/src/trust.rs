//! Loads the trust policy and summarizes it for reports.

use std::path::Path;

use candor_ledger::escape::escaped;
use candor_ledger::policy::{GENESIS_SIZE, POLICY_LEN_MAX, Policy};
use candor_ledger::signature::Algorithm;
use serde_json::{Value, json};

use crate::args::Trust;
use crate::read::{self, ReadError};

/// A summary of what a policy trusts.
pub(crate) struct TrustSummary {
    source: String,
    keysets: Vec<KeySetSummary>,
    required_nodes: usize,
    pins: usize,
    pins_genesis: bool,
    witnessed: Option<String>,
    distrusted: Vec<Algorithm>,
}

struct KeySetSummary {
    origin: String,
    id: String,
}

/// Reads a policy file.
///
/// # Errors
/// Fails if the file cannot be read or parsed. A parse error names the line.
pub(crate) fn read_policy(path: &Path) -> Result<Policy, ReadError> {
    Policy::parse(&read::text(path, POLICY_LEN_MAX)?).map_err(|error| ReadError::new(path, error))
}

/// Describes the required quorum, to follow the word "requires".
pub(crate) fn describe_quorum(nodes: usize) -> String {
    match nodes {
        0 => "no node cosignatures".to_owned(),
        1 => "a cosignature from at least 1 node".to_owned(),
        nodes => format!("cosignatures from at least {nodes} nodes"),
    }
}

impl TrustSummary {
    /// Loads the policy selected by the command-line options, and summarizes it.
    pub(crate) fn read(args: &Trust) -> Result<(Policy, Self), ReadError> {
        let mut policy = match &args.configured {
            Some(text) => {
                Policy::parse(text).map_err(|error| ReadError::new(&args.policy, error))?
            }
            None => read_policy(&args.policy)?,
        };
        let distrusted = args.distrusted();
        for algorithm in &distrusted {
            policy.distrust(*algorithm);
        }

        let keysets = policy.keysets().iter().map(|keys| KeySetSummary {
            origin: keys.origin().to_owned(),
            id: hex::encode(keys.id()),
        });
        let summary = Self {
            source: args.policy.display().to_string(),
            keysets: keysets.collect(),
            required_nodes: policy.required_nodes(),
            pins: policy.pins().len(),
            pins_genesis: policy.pins().iter().any(|pin| pin.size == GENESIS_SIZE),
            witnessed: policy.witnessed().map(str::to_owned),
            distrusted,
        };
        Ok((policy, summary))
    }

    /// Returns the labelled lines for text output.
    pub(crate) fn lines(&self) -> Vec<(&'static str, String)> {
        let mut lines = Vec::new();
        for keys in &self.keysets {
            let label = if lines.is_empty() { "trusted keys" } else { "" };
            lines.push((
                label,
                format!("key set sha3-256:{} of {}", keys.id, escaped(&keys.origin)),
            ));
        }

        let source = escaped(&self.source);
        lines.push(("", format!("as specified by your trust policy `{source}`")));
        lines.push((
            "",
            format!(
                "the policy requires {}",
                describe_quorum(self.required_nodes)
            ),
        ));
        if let Some(name) = &self.witnessed {
            let name = escaped(name);
            lines.push((
                "",
                format!("the policy requires a head witnessed by `{name}`"),
            ));
        }

        let mut other_pins = self.pins;
        if self.pins_genesis {
            other_pins -= 1;
            lines.push(("", "the policy pins the genesis entry".to_owned()));
        }
        match other_pins {
            0 => (),
            1 => lines.push(("", "the policy pins 1 known root".to_owned())),
            pins => lines.push(("", format!("the policy pins {pins} known roots"))),
        }

        for family in &self.distrusted {
            lines.push(("", format!("{family} is distrusted")));
        }
        lines
    }

    pub(crate) fn to_json(&self) -> Value {
        let keysets = self
            .keysets
            .iter()
            .map(|keys| json!({ "origin": keys.origin, "keyset": keys.id }));
        json!({
            "policy": self.source,
            "keysets": keysets.collect::<Vec<_>>(),
            "required_nodes": self.required_nodes,
            "pins": self.pins,
            "witnessed": self.witnessed,
            "distrusted": self.distrusted.iter().map(|algorithm| algorithm.name()).collect::<Vec<_>>(),
        })
    }
}
