//! The checks of the anchor and the witnesses, by what they left in the ledger.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use candor_audit::anchors::{CHECKPOINT_EXTENSION, Day};
use candor_client::internal::ClientExt as _;
use candor_client::{AnchorOptions, Client, ErrorCode, StoredHead, VerifiedCheckpoint};
use candor_ledger::head::Head;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::policy::Policy;
use candor_ledger::time::Micros;
use candor_storage::Storage;

use super::report::{Check, Finding, Status};
use super::{Installation, age, format_roughly, now};

/// The stored heads that are searched for a witness's cosignature.
const HEADS_MAX: usize = 256;
/// Twice the anchor's default interval for time stamps, and for the heads of an idle ledger.
const HOURLY_WITHIN: Duration = Duration::from_hours(2);
/// A little more than the anchor's default interval for heads.
const QUIET_MAX: Duration = Duration::from_secs(70);
/// A day's anchor is due an hour after midnight.
const DAILY_GRACE_US: u64 = 3_600_000_000;

const READ_LOG: &str = "the log of `candor serve`, or of `candor ops anchor` in a cluster, names the cause: docs/guides/anchoring.md";

/// The ledger, as the auditors' policy accepts it.
pub(super) struct Ledger<'a> {
    pub(super) client: Client,
    policy: &'a Policy,
    pub(super) checkpoint: Arc<VerifiedCheckpoint>,
}

/// Checks that the anchor stores heads and time stamps.
pub(super) async fn check_anchor(installation: &Installation<'_>) -> anyhow::Result<Vec<Finding>> {
    let ledger = Ledger::connect(installation).await?;
    let mut findings = Vec::new();

    if let Some(newest) = ledger.client.stored_heads(1).await?.first() {
        let message = format!(
            "the newest head was stored {} ago",
            format_roughly(age(newest.time))
        );
        findings.push(if ledger.is_current(newest, installation).await? {
            Check::Anchor.ok(message)
        } else {
            Check::Anchor.failed(format!("{message}, and a newer one is overdue"), READ_LOG)
        });
    }

    if let (_, Some(stamp)) = ledger.client.last_timestamp().await? {
        let since = format_roughly(age(stamp.recorded.entry.time));
        let message = format!("the newest time stamp was stored {since} ago");
        findings.push(if ledger.is_overdue(stamp.size, HOURLY_WITHIN).await? {
            Check::Anchor.failed(format!("{message}, and a newer one is overdue"), READ_LOG)
        } else if stamp.is_complete {
            Check::Anchor.ok(message)
        } else {
            Check::Anchor.warning(format!("{message}, but an authority failed"), READ_LOG)
        });
    } else if !ledger.policy.timestamp_authorities().is_empty() {
        let message = "the policy names a time-stamp authority, but the ledger has no time stamp";
        findings.push(Check::Anchor.failed(message, READ_LOG));
    }

    let is_optional = installation.directory.is_some() && ledger.policy.witnesses().is_empty();
    if findings.is_empty() && is_optional {
        findings.push(Check::Anchor.skipped(
            "the ledger has no witnessed head and no time stamp",
            "optional: docs/guides/anchoring.md",
        ));
    } else if findings.is_empty() && installation.options.anchors.is_none() {
        findings.push(Check::Anchor.unknown(
            "the ledger has no witnessed head and no time stamp",
            "pass --anchors if the anchor only writes daily anchors; otherwise see \
             docs/guides/anchoring.md",
        ));
    }
    Ok(findings)
}

/// Checks that the newest daily anchor that is due exists, and is of this ledger.
pub(super) async fn check_daily_anchor(
    installation: &Installation<'_>,
    location: &str,
) -> anyhow::Result<Vec<Finding>> {
    let ledger = Ledger::connect(installation).await?;
    let storage = Storage::open(location, false)?;

    let days = [now().0, now().0.saturating_sub(DAILY_GRACE_US)];
    for day in days.map(|time| Day::of(Micros(time))) {
        let name = format!("{day}.{CHECKPOINT_EXTENSION}");
        let Some(note) = storage.read(&name).await? else {
            continue;
        };

        let object = storage.describe(&name);
        let newest = ledger.checkpoint_head();
        let linked = match Head::parse_prefix(&String::from_utf8_lossy(&note)) {
            Ok(head) => match ledger.client.link_trees(&newest, &head).await {
                // An outage says nothing about the anchor, so the result is unknown.
                Err(error) if error.fault() == candor_client::Fault::World => {
                    return Err(error.into());
                }
                linked => linked.map(drop).map_err(|error| error.to_string()),
            },
            Err(error) => Err(error.to_string()),
        };

        return Ok(vec![match linked {
            Ok(()) => Check::Anchor.ok(format!("the ledger extends the daily anchor {object}")),
            Err(error) => Check::Anchor.failed(
                format!("the ledger does not extend the daily anchor {object}: {error}"),
                "run `candor audit ledger --anchors`; after a restore, see docs/operate/recovery.md",
            ),
        }]);
    }

    let message = format!("`{location}` has no anchor for today");
    Ok(vec![Check::Anchor.failed(message, READ_LOG)])
}

/// Checks that each of the policy's witnesses keeps cosigning, and that enough of them do.
pub(super) async fn check_witnesses(
    installation: &Installation<'_>,
) -> anyhow::Result<Vec<Finding>> {
    let ledger = Ledger::connect(installation).await?;
    let heads = ledger.client.stored_heads(HEADS_MAX).await?;
    let policy = ledger.policy;
    if policy.witnesses().is_empty() {
        return Ok(vec![if heads.is_empty() {
            let message = "nobody outside the operator cosigns this ledger";
            let status = match installation.directory {
                Some(_) => Status::Skipped,
                None => Status::Warning,
            };
            Check::Witnesses.problem(
                status,
                message,
                "add one with `candor ops anchor add`: docs/guides/anchoring.md",
            )
        } else {
            let message = "the policy names no witness, so no cosignature can be verified";
            Check::Witnesses.unknown(message, "pass the auditors' policy to --trust")
        }]);
    }

    let mut findings = Vec::new();
    let mut is_any_quiet = false;
    for witness in policy.witnesses() {
        let is_cosigned = |stored: &&StoredHead| {
            let verified = policy.check_head(&stored.note);
            verified.is_ok_and(|head| {
                head.cosignatures
                    .iter()
                    .any(|cosignature| cosignature.name == witness.name)
            })
        };
        let name = format!("`{}`", witness.name);
        let Some(newest) = heads.iter().find(is_cosigned) else {
            findings.push(
                Check::Witnesses.warning(format!("{name} has cosigned no recent head"), READ_LOG),
            );
            continue;
        };

        let size = newest.head.size;
        let since = format_roughly(age(newest.time));
        let message = format!("{name} cosigned {size} entries {since} ago");
        is_any_quiet |=
            age(newest.time) > QUIET_MAX && ledger.is_overdue(size, Duration::ZERO).await?;
        findings.push(if ledger.is_current(newest, installation).await? {
            Check::Witnesses.ok(message)
        } else {
            Check::Witnesses.warning(format!("{message}, and has fallen behind"), READ_LOG)
        });
    }

    // Each round may cost a time stamp, so a witness that keeps up is not asked.
    let last = ledger.checkpoint.size().last().unwrap_or_default();
    if is_any_quiet && ledger.client.request_outside_proofs(last).await?.is_some() {
        let message = "a witness or an authority was asked just now, and refused or did not answer";
        findings.push(Check::Witnesses.warning(message, READ_LOG));
    }

    if policy.witnessed().is_some() {
        findings.extend(
            ledger
                .check_quorum(installation.options.witness_within)
                .await?,
        );
    }
    Ok(findings)
}

impl<'a> Ledger<'a> {
    /// Connects under the auditors' policy, and verifies the newest checkpoint.
    pub(super) async fn connect(installation: &'a Installation<'_>) -> anyhow::Result<Self> {
        let policy = installation
            .options
            .policy
            .as_ref()
            .map_err(|error| anyhow!("there is no trust policy: {error:#}"))?;
        let origin = &installation
            .nodes
            .newest_status()
            .context("no node responded")?
            .origin;

        let cluster = &installation.cluster;
        let client = cluster.client(&cluster.nodes, policy, origin)?;
        let checkpoint = client.checkpoint(None).await;
        Ok(Self {
            checkpoint: checkpoint.context("cannot verify the newest checkpoint")?,
            client,
            policy,
        })
    }

    fn checkpoint_head(&self) -> Head {
        Head::of(self.checkpoint.checkpoint())
    }

    /// Returns whether no newer head than this one is due.
    async fn is_current(
        &self,
        stored: &StoredHead,
        installation: &Installation<'_>,
    ) -> anyhow::Result<bool> {
        let within = installation.options.witness_within;
        // A directory that is closed gets no heads, and needs none.
        let is_recent =
            installation.directory.is_some() || age(stored.time) <= HOURLY_WITHIN.max(within);
        Ok(is_recent && !self.is_overdue(stored.head.size, within).await?)
    }

    /// Returns a finding if an entry has waited longer than `within` for the required witnesses.
    async fn check_quorum(&self, within: Duration) -> anyhow::Result<Option<Finding>> {
        let tree = self.checkpoint_head();
        let options = AnchorOptions::default();
        let last = tree.size.last().unwrap_or_default();
        let size = self
            .client
            .witnessed_heads(&tree, last, &options)
            .await?
            .witnessed;

        if !self.is_overdue(size, within).await? {
            return Ok(None);
        }

        let message = format!(
            "the witnesses that the policy requires cover only {size} entries, so audits of later ones fail"
        );
        Ok(Some(Check::Witnesses.failed(message, READ_LOG)))
    }

    /// Returns whether an entry beyond `covered` has waited for longer than `within`.
    async fn is_overdue(&self, covered: TreeSize, within: Duration) -> anyhow::Result<bool> {
        let first = self.first_within(covered, within).await?;
        Ok(self.client.has_activity(Seq(covered.0)..first).await?)
    }

    /// Returns the first entry beyond `covered` that is no older than `within`. Entries ascend by time.
    pub(super) async fn first_within(
        &self,
        covered: TreeSize,
        within: Duration,
    ) -> anyhow::Result<Seq> {
        let mut low = covered.0;
        let mut high = self.checkpoint.size().0;
        while low < high {
            let middle = low.midpoint(high);
            let is_old = match self.client.entry(Seq(middle)).await {
                Ok(read) => age(read.entry.time) > within,
                // The entry has expired.
                Err(error) if error.error_code() == Some(ErrorCode::EntryNotFound) => true,
                Err(error) => return Err(error.into()),
            };
            if is_old {
                low = middle + 1;
            } else {
                high = middle;
            }
        }

        Ok(Seq(low))
    }
}
