//! The rights that each call requires. The servers enforce this table, and
//! `docs/reference/rights.md` shows it.

use super::principal::Right::{
    self, Admin, Anchor, Append, Audit, AuditAll, Backup, Entries, Invalidate, Metrics, Operate,
    Read, SignIn, Write,
};

/// Each call with the rights that permit it. Any one of them is sufficient.
pub const CALLS: [(&str, &[Right]); 60] = [
    ("/candor.cache.v1.CacheService/get", &[Read]),
    ("/candor.cache.v1.CacheService/batch_get", &[Read]),
    ("/candor.cache.v1.CacheService/get_as_of", &[Audit]),
    ("/candor.cache.v1.CacheService/set", &[Append, Write]),
    ("/candor.cache.v1.CacheService/batch_set", &[Append, Write]),
    ("/candor.cache.v1.CacheService/supersede", &[Write]),
    ("/candor.cache.v1.CacheService/revoke", &[Write, Invalidate]),
    ("/candor.cache.v1.CacheService/reinstate", &[Write]),
    (
        "/candor.cache.v1.CacheService/supersede_model",
        &[Write, Invalidate],
    ),
    (BATCH_ADD, &[Append, Write, Anchor]),
    ("/candor.record.v1.RecordService/find", SEARCH),
    (
        "/candor.record.v1.RecordService/read_content",
        &[Read, Audit, AuditAll, Anchor, Entries],
    ),
    (ERASE, &[Write]),
    ("/candor.record.v1.SearchService/batch_find", SEARCH),
    (
        "/candor.record.v1.TenantService/get_register",
        &[
            Read, Append, Write, Audit, AuditAll, Operate, Metrics, Backup, Anchor, Entries,
        ],
    ),
    ("/candor.audit.v1.AuditService/attest", &[Audit]),
    (
        "/candor.audit.v1.AuditService/get_entry",
        &[Read, Audit, AuditAll, Anchor, Entries],
    ),
    (
        "/candor.audit.v1.AuditService/get_receipt",
        &[Read, Append, Write, Audit, AuditAll, Anchor, Entries],
    ),
    (
        "/candor.audit.v1.AuditService/list_lifecycle",
        &[Read, Audit, AuditAll, Anchor, Entries],
    ),
    (
        "/candor.audit.v1.AuditService/resolve_fingerprint",
        &[Read, Audit, Entries],
    ),
    (
        "/candor.audit.v1.AuditService/get_checkpoint",
        &[
            Read, Append, Write, Audit, AuditAll, Operate, Backup, Anchor, Entries,
        ],
    ),
    (
        "/candor.audit.v1.AuditService/get_consistency",
        &[
            Read, Append, Write, Audit, AuditAll, Operate, Anchor, Entries,
        ],
    ),
    (
        "/candor.audit.v1.AuditService/list_entries",
        &[AuditAll, Backup],
    ),
    (
        "/candor.audit.v1.AuditService/list_range",
        &[Audit, AuditAll, Entries],
    ),
    ("/candor.audit.v1.AuditService/list_checkpoints", &[Backup]),
    ("/candor.audit.v1.AuditService/get_values", &[Backup]),
    ("/candor.audit.v1.BackupService/report_backup", &[Backup]),
    (
        "/candor.cluster.v1.ClusterService/get_status",
        &[Operate, Audit, AuditAll, Entries],
    ),
    (
        "/candor.cluster.v1.ClusterService/get_identity",
        &[
            Operate, Read, Append, Write, Audit, AuditAll, Anchor, Entries,
        ],
    ),
    (
        "/candor.cluster.v1.ClusterService/get_policy",
        &[
            Operate, Read, Append, Write, Audit, AuditAll, Backup, Anchor, Entries,
        ],
    ),
    (
        "/candor.cluster.v1.ClusterService/prepare_genesis",
        &[Operate],
    ),
    ("/candor.cluster.v1.ClusterService/initialize", &[Operate]),
    ("/candor.cluster.v1.ClusterService/add_node", &[Operate]),
    ("/candor.cluster.v1.ClusterService/move_node", &[Operate]),
    ("/candor.cluster.v1.ClusterService/promote_node", &[Operate]),
    ("/candor.cluster.v1.ClusterService/remove_node", &[Operate]),
    (
        "/candor.cluster.v1.ClusterService/transfer_leadership",
        &[Operate],
    ),
    ("/candor.cluster.v1.ClusterService/settle", &[Operate]),
    (
        "/candor.cluster.v1.ClusterService/upgrade_rules",
        &[Operate],
    ),
    ("/candor.cluster.v1.ClusterService/accept_clock", &[Operate]),
    ("/candor.cluster.v1.ClusterService/revoke_token", &[Operate]),
    ("/candor.cluster.v1.KeyService/get_keys", &[Operate]),
    ("/candor.cluster.v1.KeyService/install_keys", &[Operate]),
    ("/candor.cluster.v1.KeyService/test_keys", &[Operate]),
    ("/candor.cluster.v1.KeyService/rotate_keys", &[Operate]),
    ("/candor.access.v1.AccessService/get_caller", Right::ALL),
    (
        "/candor.access.v1.AccessService/create_token",
        &[Admin, SignIn],
    ),
    (
        "/candor.access.v1.AccessService/list_tokens",
        &[Operate, Admin, Audit, Entries],
    ),
    ("/candor.access.v1.AccessService/expire_token", &[Admin]),
    ("/candor.access.v1.AccessService/revoke_tokens", &[Admin]),
    ("/candor.access.v1.AccessService/create_tenant", &[Admin]),
    (
        "/candor.access.v1.AccessService/list_tenants",
        &[Operate, Admin],
    ),
    ("/candor.access.v1.AccessService/set_quota", &[Admin]),
    ("/candor.access.v1.AccessService/remove_tenant", &[Admin]),
    (ENTRY_TILES, &[AuditAll]),
    (METRICS, &[Metrics, Operate]),
    ("GET /checkpoint", &[]),
    ("GET /tile/", &[]),
    ("GET /livez", &[]),
    ("GET /readyz", &[]),
];

/// The calls that came after [`CALLS`], whose length is a part of its type.
const LATER_CALLS: &[(&str, &[Right])] = &[
    (STORE, &[Append, Write]),
    ("/candor.cache.v1.ResultService/reinstate_model", &[Write]),
    (
        "/candor.cache.v1.ResultService/count_results",
        &[Read, Write, Audit, Entries, Invalidate],
    ),
    (
        "/candor.cache.v1.ResultService/find_writes",
        &[Read, Audit, Entries],
    ),
    ("/candor.record.v1.ErasureService/batch_erase", &[Write]),
    (
        "/candor.record.v1.GatewayService/flush_gateways",
        &[Read, Append, Write, Audit, AuditAll, Anchor, Entries],
    ),
    (
        "/candor.record.v1.GatewayService/poll_flush",
        &[Append, Write],
    ),
    (
        "/candor.record.v1.IssueService/record_report",
        &[Audit, AuditAll, Entries],
    ),
    (
        "/candor.record.v1.IssueService/record_end",
        &[Audit, AuditAll, Entries],
    ),
    ("/candor.record.v1.IssueService/request_round", SEARCH),
    ("/candor.record.v1.IssueService/poll_round", &[Anchor]),
    ("/candor.record.v1.IssueService/find_head", SEARCH),
    ("/candor.record.v1.ReadService/batch_read", &[Read, Audit]),
    ("/candor.record.v1.ReadService/search", SEARCH),
    ("/candor.access.v1.TokenService/set_token_rights", &[Admin]),
];

/// `audit-all` shows every entry anyway, and without a search its holder would have to read them all.
const SEARCH: &[Right] = &[Read, Audit, AuditAll, Anchor, Entries];

/// The call that adds records.
pub(crate) const BATCH_ADD: &str = "/candor.record.v1.RecordService/batch_add";
/// The call that erases one content.
pub(crate) const ERASE: &str = "/candor.record.v1.RecordService/erase";
/// The call that stores results, and refreshes them.
pub(crate) const STORE: &str = "/candor.cache.v1.ResultService/store";
/// The calls that change the state of cached results.
pub(crate) const REVOKE: &str = "/candor.cache.v1.CacheService/revoke";
pub(crate) const REINSTATE: &str = "/candor.cache.v1.CacheService/reinstate";
pub(crate) const SUPERSEDE: &str = "/candor.cache.v1.CacheService/supersede";
pub(crate) const SUPERSEDE_MODEL: &str = "/candor.cache.v1.CacheService/supersede_model";
/// The route for entry bundles, which contain the entries of every tenant.
pub const ENTRY_TILES: &str = "GET /tile/entries/";
/// The metrics route. Without TLS, which means on loopback, it needs no credentials.
pub const METRICS: &str = "GET /metrics";

/// Returns the rights that permit a call. An unknown call has none, so nobody may make it.
pub fn rights_for(call: &str) -> &'static [Right] {
    let entry = CALLS
        .iter()
        .chain(LATER_CALLS)
        .find(|(name, _)| *name == call);
    entry.map_or(&[], |(_, rights)| rights)
}

/// Returns the name in the table for the path of a gRPC request, which has `BatchGet` for
/// `batch_get`.
pub(crate) fn call_at(path: &str) -> Option<&'static str> {
    let mut names = CALLS.iter().chain(LATER_CALLS).map(|(name, _)| *name);
    names.find(|name| {
        // Names differ at their ends.
        let letters = name.bytes().rev().filter(|byte| *byte != b'_');
        let lower_case = |byte: u8| byte.to_ascii_lowercase();
        letters
            .map(lower_case)
            .eq(path.bytes().rev().map(lower_case))
    })
}

/// Renders the table as Markdown.
pub fn table() -> String {
    let names: Vec<_> = Right::ALL.iter().copied().map(Right::as_str).collect();
    let names = names.join("` | `");
    let head = format!(
        "| call | `{names}` |\n|{}\n",
        " --- |".repeat(Right::ALL.len() + 1)
    );

    let rows = CALLS.iter().chain(LATER_CALLS).map(|(call, rights)| {
        // A call without rights is open to anyone who can reach the port.
        let is_allowed = |right: &Right| rights.is_empty() || rights.contains(right);
        let mark = |right: &Right| if is_allowed(right) { " ✓ |" } else { " |" };
        let marks: String = Right::ALL.iter().map(mark).collect();
        format!("| {} |{marks}\n", display_name(call))
    });
    std::iter::once(head).chain(rows).collect()
}

/// Formats a call's name for the table, such as `Cache.BatchGet`.
fn display_name(call: &str) -> String {
    let parts: Vec<&str> = call.split(['.', '/']).collect();
    // A gRPC call has the form `/candor.cache.v1.CacheService/get`. The others are HTTP routes.
    let [_, _, _, _, service, method] = parts[..] else {
        return format!("`{call}`");
    };

    let words = method.split('_').map(|word| {
        let (first, rest) = word.split_at_checked(1).unwrap_or(("", word));
        first.to_uppercase() + rest
    });
    let service = service.strip_suffix("Service").unwrap_or(service);
    format!("`{service}.{}`", words.collect::<String>())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use std::collections::BTreeSet;

    use prost::Message as _;
    use prost_types::FileDescriptorSet;

    use super::*;

    /// A method that is not found here would be decoded for anybody.
    #[test]
    fn every_method_of_the_client_port_is_found_by_its_path() {
        let set = FileDescriptorSet::decode(candor_proto::FILE_DESCRIPTOR_SET).unwrap();
        let mut found = BTreeSet::new();
        for file in set
            .file
            .iter()
            .filter(|file| file.package() != "candor.raft.v1")
        {
            for service in &file.service {
                for method in &service.method {
                    let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                    assert!(found.insert(call_at(&path).unwrap()), "{path}");
                }
            }
        }
        assert!(found.contains(BATCH_ADD));
    }

    #[test]
    fn the_documentation_shows_the_enforced_table() {
        let page = include_str!("../../../docs/reference/rights.md");
        assert!(
            page.contains(&table()),
            "docs/reference/rights.md needs:\n{}",
            table()
        );
    }
}
