//! What a cluster shall be like, said before it is made.

use std::path::PathBuf;
use std::sync::Arc;

use candor_node::principal::{Right, new_token};

use super::node::{Hosts, Loopback};
use super::secret::random;

/// Timers for machines that build and test other things meanwhile.
const PATIENT: &str = "heartbeat_ms = 200\nelection_min_ms = 1000\nelection_max_ms = 2000\n";
/// The certificate is its own authority.
const TLS: &str = "[tls]\ncertificate = \"tls.crt\"\nkey = \"tls.key\"\nca = \"tls.crt\"\n";
const LOG: &str = "[log]\nfilter = \"info,openraft=warn\"\n";

/// Who may ask, and what for.
#[derive(Clone, Debug)]
pub struct Principal {
    /// Whose results it works on.
    pub tenant: String,
    /// Its name on entries, by which its client is asked for; unique here.
    pub actor: String,
    /// What it may do.
    pub rights: Vec<Right>,
    /// Its bearer token.
    pub token: String,
}

/// A cluster that is not made yet.
#[derive(Clone, Debug)]
pub struct Setup {
    pub(crate) program: PathBuf,
    pub(crate) nodes: u64,
    pub(crate) principals: Vec<Principal>,
    /// Of the configuration's section `[raft]`.
    timers: &'static str,
    raft: String,
    sections: String,
    pub(crate) folder: Option<PathBuf>,
    pub(crate) base_port: Option<u16>,
    pub(crate) folders_in: Option<PathBuf>,
    pub(crate) below: Option<PathBuf>,
    pub(crate) hosts: Arc<dyn Hosts>,
    pub(crate) is_secured: bool,
    pub(crate) has_access_trail: bool,
}

impl Setup {
    /// A cluster for tests: patient timers; `service-a`, `service-b` and `auditor` of tenant `acme`,
    /// `service-g` of tenant `globex`, and `operator`.
    ///
    /// Nodes run this program: in a test `env!("CARGO_BIN_EXE_..")`, in the program itself
    /// `std::env::current_exe()`.
    pub fn new(program: impl Into<PathBuf>) -> Self {
        let service = &[Right::Read, Right::Write, Right::Audit];
        let mut setup = Self::plain(program)
            .principal("acme", "service-b", service)
            .principal("acme", "auditor", &[Right::Read, Right::Audit])
            .principal("globex", "service-g", service);
        setup.timers = PATIENT;
        setup
    }

    /// A cluster as an operator has it: three nodes with the usual timers; `service-a` of tenant `acme`,
    /// and `operator`.
    pub fn plain(program: impl Into<PathBuf>) -> Self {
        let setup = Self {
            program: program.into(),
            nodes: 3,
            principals: Vec::new(),
            timers: "",
            raft: String::new(),
            sections: String::new(),
            folder: None,
            base_port: None,
            folders_in: None,
            below: None,
            hosts: Arc::new(Loopback),
            is_secured: false,
            has_access_trail: false,
        };
        let service = &[Right::Read, Right::Write, Right::Audit];
        setup.principal("acme", "service-a", service).principal(
            "ops",
            "operator",
            &[Right::Operate, Right::AuditAll],
        )
    }

    /// So many nodes at first.
    #[must_use]
    pub fn nodes(mut self, nodes: u64) -> Self {
        self.nodes = nodes;
        self
    }

    /// One more principal.
    #[must_use]
    pub fn principal(mut self, tenant: &str, actor: &str, rights: &[Right]) -> Self {
        self.principals.push(Principal {
            tenant: tenant.to_owned(),
            actor: actor.to_owned(),
            rights: rights.to_vec(),
            token: new_token(random()),
        });
        self
    }

    /// More TOML for every node, such as a `[sealing]` section; `[raft]` and `[log]` are there.
    #[must_use]
    pub fn sections(mut self, toml: &str) -> Self {
        self.sections.push_str(toml);
        self
    }

    /// All speak TLS, with one certificate for the loopback address.
    #[must_use]
    pub fn secured(mut self) -> Self {
        self.is_secured = true;
        self.sections(TLS)
    }

    /// Nodes record the access trail, as they do by default. Without this, every entry is one that
    /// the caller asked for.
    #[must_use]
    pub fn access_trail(mut self) -> Self {
        self.has_access_trail = true;
        self
    }

    /// More keys of every node's `[raft]` section.
    #[must_use]
    pub fn raft(mut self, toml: &str) -> Self {
        self.raft = format!("{}{toml}\n", self.raft);
        self
    }

    /// Nodes keep the timers that they have by themselves: for a machine that does nothing else.
    #[must_use]
    pub fn usual_timers(mut self) -> Self {
        self.timers = "";
        self
    }

    /// The cluster lies in this folder and stays there, and not in a temporary one that goes with it.
    #[must_use]
    pub fn folder(mut self, path: impl Into<PathBuf>) -> Self {
        self.folder = Some(path.into());
        self
    }

    /// The ports of the nodes follow this one, three for each, and are not any that are free.
    #[must_use]
    pub fn base_port(mut self, port: u16) -> Self {
        self.base_port = Some(port);
        self
    }

    /// The nodes' folders lie here, and not beside their configurations.
    #[must_use]
    pub fn folders_in(mut self, path: impl Into<PathBuf>) -> Self {
        self.folders_in = Some(path.into());
        self
    }

    /// Makes a temporary folder in this one instead of the system's.
    #[must_use]
    pub fn below(mut self, folder: impl Into<PathBuf>) -> Self {
        self.below = Some(folder.into());
        self
    }

    /// The nodes run on these hosts, and not simply on this machine.
    #[must_use]
    pub fn hosts(mut self, hosts: impl Hosts + 'static) -> Self {
        self.hosts = Arc::new(hosts);
        self
    }

    /// What every node's configuration says beside its place.
    pub(crate) fn toml(&self) -> String {
        let (timers, raft, sections) = (self.timers, &self.raft, &self.sections);
        format!("[raft]\n{timers}{raft}\n{LOG}{sections}")
    }
}
