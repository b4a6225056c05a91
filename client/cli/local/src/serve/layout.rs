//! The names of the files in a ledger's directory. The server works in that directory.

pub(super) const TENANT: &str = "default";
/// The tenant of the token that is about the whole ledger.
pub(super) const OPERATORS: &str = "ops";

pub(super) const LOG_KEY: &str = "log.key";
pub(super) const TENANT_KEY: &str = "tenant.key";
/// Written last in a first start, so it marks the ledger as initialized.
pub(super) const POLICY: &str = "policy";

/// Where a new recovery key waits for its owner to take it away.
pub(super) const RECOVERY_KEY: &str = "recovery.key";
pub(super) const RECIPIENT: &str = "services/recovery.recipient";

pub(super) const TOKENS: &str = "tokens";
pub(super) const CLIENT_TOKEN: &str = "token";
pub(super) const OPERATOR_TOKEN: &str = "operator.token";
pub(super) const GATEWAY_TOKEN: &str = "services/gateway.token";
pub(super) const ANCHOR_TOKEN: &str = "services/anchor.token";
pub(super) const ADMINISTRATOR_TOKEN: &str = "administrator.token";

pub(super) const CA: &str = "services/ca.crt";
pub(super) const CA_KEY: &str = "services/ca.key";
pub(super) const CERTIFICATE: &str = "services/node.crt";
pub(super) const CERTIFICATE_KEY: &str = "services/node.key";

pub(super) const CLIENT_CONFIG: &str = "client.toml";
pub(super) const NODE_CONFIG: &str = "node.toml";
pub(super) const GATEWAY_CONFIG: &str = "gateway.toml";
pub(super) const ANCHOR_CONFIG: &str = "anchor.toml";

// These are written anew at each start.
pub(super) const OPERATOR_CLIENT: &str = candor_client::owner::OPERATOR;
pub(super) const ADMINISTRATOR_CLIENT: &str = candor_client::owner::ADMINISTRATOR;
pub(super) const GATEWAY_CLIENT: &str = ".gateway-client.toml";
pub(super) const ANCHOR_CLIENT: &str = ".anchor-client.toml";

pub(super) const DATA: &str = "data";
pub(super) const BACKUP: &str = "data/backup.toml";
pub(super) const NODE_DATA: &str = "data/node";
/// The identity of the directory that last wrote.
pub(super) const WRITER: &str = "data/writer.json";
/// Exists from a server's first write until everything is sealed and backed up.
pub(super) const UNFINISHED: &str = "data/unfinished";
/// Exists once the backup was found to have all of this directory's entries, and more.
pub(super) const BEHIND: &str = "data/behind-backup";
/// The directory in which a restore is prepared. It exists until that is complete.
pub(super) const RESTORING: &str = ".restoring";
pub(super) const CONSOLE_DATA: &str = candor_client::owner::CONSOLE_DATA;
pub(super) const LOG: &str = "serve.log";
/// Names the deployment that has taken the ledger over.
pub(super) const MOVED: &str = "moved-to-cluster";
