//! The builder for a local cluster.

use std::path::PathBuf;
use std::sync::Arc;

use candor_ledger::rules::RULES_NEWEST;
use candor_node::api::principal::Right;
use candor_node::api::tokens::new_token;

use super::node::{Hosts, Loopback};
use super::random::random;

/// Relaxed Raft timers, for machines that are busy with builds and other tests.
const RELAXED_TIMERS: &str = "heartbeat_ms = 200\nelection_min_ms = 1000\nelection_max_ms = 2000\n";
/// Timers with which an idle cluster takes half the processor time, and an election several seconds.
const SLOW_TIMERS: &str = "heartbeat_ms = 1000\nelection_min_ms = 3000\nelection_max_ms = 4000\n";
/// The certificate is self-signed and serves as its own CA.
const TLS: &str = "[tls]\ncertificate = \"tls.crt\"\nkey = \"tls.key\"\nca = \"tls.crt\"\n";
const LOG: &str = "[log]\nfilter = \"info,openraft=warn\"\n";

/// An identity that can call the cluster, with its rights.
#[derive(Clone, Debug)]
pub struct Principal {
    /// The tenant that it belongs to.
    pub tenant: String,
    /// Its name in entries. Unique within the cluster, and used to select its client.
    pub actor: String,
    /// Its rights.
    pub rights: Vec<Right>,
    /// Its bearer token.
    pub token: String,
}

/// A builder for a [`Cluster`](crate::Cluster).
#[derive(Clone, Debug)]
pub struct Setup {
    pub(crate) program: PathBuf,
    pub(crate) nodes: u64,
    pub(crate) principals: Vec<Principal>,
    /// Timer keys for the `[raft]` section.
    timers: &'static str,
    raft: String,
    sections: String,
    pub(crate) folder: Option<PathBuf>,
    pub(crate) base_port: Option<u16>,
    pub(crate) folders_in: Option<PathBuf>,
    pub(crate) temp_parent: Option<PathBuf>,
    pub(crate) hosts: Arc<dyn Hosts>,
    pub(crate) has_tls: bool,
    pub(crate) has_access_trail: bool,
    pub(crate) rules: u32,
}

impl Setup {
    /// Configures a cluster for tests, with relaxed timers. The principals are `service-a`,
    /// `service-b` and `auditor` of tenant `acme`, `service-g` of tenant `globex`, and `operator`.
    ///
    /// The nodes run `program`: typically `env!("CARGO_BIN_EXE_..")` in a test, or
    /// `std::env::current_exe()`.
    pub fn new(program: impl Into<PathBuf>) -> Self {
        let service = &[Right::Read, Right::Write, Right::Audit];
        let mut setup = Self::plain(program)
            .principal("acme", "service-b", service)
            .principal("acme", "auditor", &[Right::Read, Right::Audit])
            .principal("globex", "service-g", service);
        setup.timers = RELAXED_TIMERS;
        setup
    }

    /// Configures three nodes with the default timers. The principals are `service-a` of tenant
    /// `acme`, and `operator`.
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
            temp_parent: None,
            hosts: Arc::new(Loopback),
            has_tls: false,
            has_access_trail: false,
            rules: RULES_NEWEST,
        };
        let service = &[Right::Read, Right::Write, Right::Audit];
        setup.principal("acme", "service-a", service).principal(
            "ops",
            "operator",
            &[Right::Operate, Right::AuditAll],
        )
    }

    /// Sets the initial number of nodes.
    #[must_use]
    pub fn nodes(mut self, nodes: u64) -> Self {
        self.nodes = nodes;
        self
    }

    /// Starts the ledger with an older version of the rules, to test upgrades.
    #[must_use]
    pub fn rules(mut self, version: u32) -> Self {
        self.rules = version;
        self
    }

    /// Adds a principal.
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

    /// Appends TOML, such as a `[sealing]` section, to every node's configuration. `[raft]` and
    /// `[log]` are already present.
    #[must_use]
    pub fn sections(mut self, toml: &str) -> Self {
        self.sections.push_str(toml);
        self
    }

    /// Enables TLS, with one certificate for the loopback address.
    #[must_use]
    pub fn tls(mut self) -> Self {
        self.has_tls = true;
        self.sections(TLS)
    }

    /// Enables the access trail, which is on by default in production. Without it, the caller's
    /// requests are the only source of entries.
    #[must_use]
    pub fn access_trail(mut self) -> Self {
        self.has_access_trail = true;
        self
    }

    /// Adds keys to every node's `[raft]` section.
    #[must_use]
    pub fn raft(mut self, toml: &str) -> Self {
        self.raft = format!("{}{toml}\n", self.raft);
        self
    }

    /// Uses the nodes' default Raft timers, which suit an otherwise idle machine.
    #[must_use]
    pub fn default_timers(mut self) -> Self {
        self.timers = "";
        self
    }

    /// Uses slow Raft timers, for a test in which the leader does not fail.
    #[must_use]
    pub fn without_failover(mut self) -> Self {
        self.timers = SLOW_TIMERS;
        self
    }

    /// Puts the cluster in this directory and keeps it, instead of using a temporary one.
    #[must_use]
    pub fn folder(mut self, path: impl Into<PathBuf>) -> Self {
        self.folder = Some(path.into());
        self
    }

    /// Uses consecutive ports after this one, three per node, instead of random free ports.
    #[must_use]
    pub fn base_port(mut self, port: u16) -> Self {
        self.base_port = Some(port);
        self
    }

    /// Puts the nodes' data directories here instead of beside their configurations.
    #[must_use]
    pub fn folders_in(mut self, path: impl Into<PathBuf>) -> Self {
        self.folders_in = Some(path.into());
        self
    }

    /// Creates the temporary directory in this one instead of the system's.
    #[must_use]
    pub fn temp_dir_in(mut self, folder: impl Into<PathBuf>) -> Self {
        self.temp_parent = Some(folder.into());
        self
    }

    /// Runs the nodes on these hosts instead of the loopback interface.
    #[must_use]
    pub fn hosts(mut self, hosts: impl Hosts + 'static) -> Self {
        self.hosts = Arc::new(hosts);
        self
    }

    /// Returns the configuration sections that all nodes share.
    pub(crate) fn toml(&self) -> String {
        let timers = self.timers;
        let raft = &self.raft;
        let sections = &self.sections;
        format!("[raft]\n{timers}{raft}\n{LOG}{sections}")
    }
}
