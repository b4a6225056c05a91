//! The names of the files in a ledger's directory. The server works in that directory.

use candor_client::internal::LedgerDirectory;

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
pub(super) const OPERATOR_CLIENT: &str = candor_client::internal::owner::OPERATOR;
pub(super) const ADMINISTRATOR_CLIENT: &str = candor_client::internal::owner::ADMINISTRATOR;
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
/// Exists while the directory's rival keeps it from signing.
pub(super) const FENCED: &str = "data/fenced";
/// Exists in a restored directory. Until its owner has chosen it, it has the restored ledger's size.
pub(super) const RESTORED: &str = "data/restored";
/// Exists while the node has damage that it cannot repair.
pub(super) const DAMAGED: &str = "data/damaged";
/// The directory in which a restore is prepared. It exists until that is complete.
pub(super) const RESTORING: &str = ".restoring";
pub(super) const CONSOLE_DATA: &str = candor_client::internal::owner::CONSOLE_DATA;
pub(super) const LOG: &str = "serve.log";
/// Names the deployment that has taken the ledger over.
pub(super) const MOVED: &str = "moved-to-cluster";
pub(super) const BALLAST: &str = "ballast";
pub(super) const GITIGNORE: &str = ".gitignore";

/// What becomes of a path when the machine is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// The backup has the file, under the recovery key.
    Stored,
    /// It is made again from the ledger or at a start, and so can be deleted.
    Derived,
    /// It is the state of this very directory. The backup has the node's records in its own format.
    Working,
}

/// Every path of a directory. The first match counts. A `*` stands for a part of a name, and a folder
/// covers all that it contains. Any other path may be an export, which no erasure would reach in the
/// backup, so it is left out, and the doctor names it.
pub(super) const PATHS: &[(Kind, &[&str])] = &[
    (
        Kind::Derived,
        &[
            ADMINISTRATOR_CLIENT,
            ANCHOR_CLIENT,
            CA,
            CERTIFICATE,
            GATEWAY_CLIENT,
            OPERATOR_CLIENT,
            candor_admin::service_list::FILE,
            "data/anchor",
            "data/console/by-time",
            "data/console/derived",
            "data/console/fetched",
            "data/console/generation",
            "data/console/ledger",
            "data/console/pruned-expiries",
            "data/console/removed",
            "data/console/segments",
            // Stored directories have this marker, which nothing reads.
            "services/one-writer",
        ],
    ),
    (
        Kind::Stored,
        &[
            CA_KEY,
            CERTIFICATE_KEY,
            CLIENT_TOKEN,
            GITIGNORE,
            LOG_KEY,
            POLICY,
            RECIPIENT,
            TENANT_KEY,
            TOKENS,
            "*.token",
            "*.toml",
            "services/*.token",
            "data/gateway/kept-by-upgrade",
            "data/node/keys/log-*",
            "data/console/*.secret",
            "data/console/*.token",
            "data/console/*.toml",
            "data/console/*.url",
            "data/console/approvers",
            "data/console/drafts",
            "data/console/retention-history",
            "data/console/retention-minimums.json",
            "data/console/secrets",
        ],
    ),
    (
        Kind::Working,
        &[
            BACKUP,
            BALLAST,
            BEHIND,
            DAMAGED,
            FENCED,
            LOG,
            MOVED,
            NODE_DATA,
            RECOVERY_KEY,
            RESTORED,
            RESTORING,
            UNFINISHED,
            WRITER,
            LedgerDirectory::BACKUP_PROBLEM,
            LedgerDirectory::CLOCK_UNCONFIRMED,
            LedgerDirectory::CONSOLE_PROBLEM,
            LedgerDirectory::READ_ONLY,
            LedgerDirectory::RIVAL,
            ".candor-locks",
            "lost+found",
            "data/gateway",
            "data/console/expiry-*.json",
            "data/console/findings",
            "data/console/invitations",
            "data/console/lock",
            "data/console/sign-in-*",
            "data/console/retention-schedule.json",
        ],
    ),
];
