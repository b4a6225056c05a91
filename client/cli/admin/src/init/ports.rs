//! The ports of a deployment's processes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use strum::{EnumString, IntoStaticStr};

/// What listens on a port.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize, EnumString, IntoStaticStr,
)]
#[strum(serialize_all = "lowercase")]
#[serde(rename_all = "lowercase")]
pub enum Port {
    Client,
    Peer,
    Http,
    Anchor,
    Index,
    Backup,
    Gateway,
    Console,
}

const ALL: [Port; 8] = [
    Port::Client,
    Port::Peer,
    Port::Http,
    Port::Anchor,
    Port::Index,
    Port::Backup,
    Port::Gateway,
    Port::Console,
];

/// The numbers that differ from the defaults.
pub(super) type Ports = BTreeMap<Port, u16>;

impl Port {
    pub(super) fn number(self, chosen: &Ports) -> u16 {
        chosen.get(&self).copied().unwrap_or(match self {
            Self::Client => 7401,
            Self::Peer => 7402,
            Self::Http => 7403,
            Self::Anchor => 7390,
            Self::Index => 7392,
            Self::Backup => 7393,
            Self::Gateway => 7480,
            Self::Console => 7490,
        })
    }
}

/// Parses `NAME=NUMBER`.
pub fn parse_port(text: &str) -> Result<(Port, u16), String> {
    let parsed = text
        .split_once('=')
        .and_then(|(name, number)| Some((name.parse().ok()?, number.parse().ok()?)));
    parsed.ok_or_else(|| {
        let names = ALL.map(<&str>::from).join(", ");
        format!("expected a name and a number, as in `gateway=8443`. The names are {names}")
    })
}

/// Checks the ports of a plan, given those of the last run. The nodes know each other by theirs.
pub(super) fn check(
    chosen: &Ports,
    before: Option<&Ports>,
    is_systemd: bool,
) -> Result<(), String> {
    if !is_systemd && !chosen.is_empty() {
        return Err("containers have fixed ports: publish them under other numbers".to_owned());
    }

    let mut taken = BTreeMap::new();
    for port in ALL {
        let name = <&str>::from(port);
        let number = port.number(chosen);
        if number < 1_024 {
            return Err(format!(
                "the port `{name}` must be at least 1024, because the services do not run as root"
            ));
        }
        if let Some(other) = taken.insert(number, name) {
            return Err(format!(
                "the ports `{other}` and `{name}` are both {number}"
            ));
        }
        let has_changed = before.is_some_and(|before| port.number(before) != number);
        if has_changed && matches!(port, Port::Client | Port::Peer) {
            return Err(format!(
                "the port `{name}` cannot change after the first run"
            ));
        }
    }
    Ok(())
}
