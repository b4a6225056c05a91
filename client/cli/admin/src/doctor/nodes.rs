//! The checks of what each node reports about itself: alarms, clock, disk, certificate and version.

use std::collections::BTreeSet;
use std::time::Duration;

use candor_client::operator::messages::{GetStatusResponse, NodeHealth};
use candor_client::operator::{AlarmCode, NodeStatus};
use candor_ledger::time::Micros;
use futures::future::join_all;
use indicatif::DecimalBytes;

use super::certificates::{self, Validity};
use super::now;
use super::report::{Check, Finding};
use crate::Cluster;

/// The time that a node gets to respond.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// Nodes refuse requests if no majority agrees with their clock to within two seconds.
const SKEW_WARNING_MS: u64 = 1_000;
const SKEW_MAX_MS: u64 = 2_000;
/// The smallest cluster that survives the loss of a node.
const VOTERS_MIN: usize = 3;

const ALARMS: &str = "see docs/operate/monitoring.md, Alarms";
pub(super) const DAMAGE: &str = "see docs/operate/troubleshooting.md, Damaged files";
pub(super) const SECOND_WRITER: &str =
    "see docs/operate/recovery.md, If the old cluster comes back";
const CLOCKS: &str = "fix time synchronisation (NTP): docs/operate/troubleshooting.md, Clocks";
const DISKS: &str = "free some space, or enlarge the disk: docs/operate/troubleshooting.md, Disks";
const UPGRADE: &str = "upgrade the node: docs/operate/upgrades.md";

/// The checks under which alarms are listed.
const ALARM_CHECKS: [Check; 4] = [
    Check::Nodes,
    Check::Disk,
    Check::Clocks,
    Check::Certificates,
];

/// The responses of all members.
pub(super) struct Nodes(Vec<Probe>);

/// The result of asking one node for its status.
struct Probe {
    address: String,
    /// This machine's time before the request and after the response.
    round_trip: (Micros, Micros),
    response: Result<NodeStatus, String>,
}

impl Nodes {
    /// Asks the given nodes for the members, and then each member for its status.
    pub(super) async fn query(cluster: &Cluster) -> Self {
        let quick = &cluster.with_timeout_at_most(PROBE_TIMEOUT);
        let seeds = Self(
            join_all(
                cluster
                    .nodes
                    .iter()
                    .map(|address| Probe::send(quick, address)),
            )
            .await,
        );

        let members: Vec<_> = match seeds.newest_status() {
            Some(view) => view
                .members
                .iter()
                .filter_map(|member| member.node.clone())
                .collect(),
            None => Vec::new(),
        };
        if members.is_empty() {
            return seeds;
        }

        // The given addresses may lead elsewhere than the advertised ones, as through a tunnel.
        let mut probes: Vec<_> = seeds
            .0
            .into_iter()
            .filter(|probe| probe.id().is_some())
            .collect();
        probes.sort_by_key(Probe::id);
        probes.dedup_by_key(|probe| probe.id());

        let is_missing = |id| probes.iter().all(|probe| probe.id() != Some(id));
        let others = members
            .iter()
            .filter(|member| is_missing(member.node_id))
            .map(|member| async {
                let mut probe = Probe::send(quick, &member.client_address).await;
                if let Some(id) = probe.id()
                    && id != member.node_id
                {
                    probe.response = Err(format!("node {id} responds at its address"));
                }
                probe.address = format!("node {} at {}", member.node_id, probe.address);
                probe
            });

        let others = join_all(others.collect::<Vec<_>>()).await;
        probes.extend(others);
        Self(probes)
    }

    pub(super) fn statuses(&self) -> impl Iterator<Item = &GetStatusResponse> {
        self.0
            .iter()
            .filter_map(|probe| probe.response.as_ref().ok())
            .map(|response| &response.status)
    }

    /// Returns the status of the node that knows most.
    pub(super) fn newest_status(&self) -> Option<&GetStatusResponse> {
        self.statuses()
            .max_by_key(|status| (status.term, status.applied_index))
    }

    pub(super) fn health(&self) -> impl Iterator<Item = &NodeHealth> {
        self.statuses().filter_map(|status| status.health.as_ref())
    }

    pub(super) fn findings(&self, skipped: &[Check], is_directory: bool) -> Vec<Finding> {
        let mut findings: Vec<_> = self
            .0
            .iter()
            .flat_map(|probe| probe.findings(skipped))
            .collect();
        if let Some(view) = self.newest_status() {
            findings.extend([
                self.check_membership(view, is_directory),
                self.check_rules(view),
            ]);
        }
        findings
    }

    fn check_membership(&self, view: &GetStatusResponse, is_directory: bool) -> Finding {
        let voters = view.members.iter().filter(|member| member.voter).count();
        let responding = self.statuses().count();
        let members = view.members.len();
        let state = format!("{responding} of {members} members respond, {voters} may vote");

        match view.leader_id {
            None => Check::Nodes.failed(
                format!("there is no leader; {state}"),
                "start the missing nodes; if a majority is lost, see docs/operate/recovery.md",
            ),
            Some(_) if responding != members => Check::Nodes.failed(
                state,
                "start the missing nodes, and stop those that were removed",
            ),
            Some(_) if is_directory && members == 1 => Check::Nodes.ok("one node, on this machine"),
            Some(_) if voters < VOTERS_MIN.max(members) => Check::Nodes.warning(
                state,
                "run `candor cluster add` until there are at least three, and all may vote; the \
                 directory of `candor serve` grows with `candor ops init --from`",
            ),
            Some(leader) => Check::Nodes.ok(format!("{state}; node {leader} leads")),
        }
    }

    fn check_rules(&self, view: &GetStatusResponse) -> Finding {
        let versions: BTreeSet<_> = self
            .statuses()
            .map(|status| &*status.software_version)
            .collect();
        let versions = Vec::from_iter(versions);
        let state = format!(
            "rules version {}, release {}",
            view.rules,
            versions.join(" and ")
        );

        let newest: BTreeSet<_> = self.health().map(|health| health.rules_newest).collect();
        if versions.len() > 1 || newest.len() > 1 {
            Check::Rules.warning(state, "finish the upgrade: docs/operate/rules.md")
        } else if self.health().count() < self.0.len() {
            let message = format!("{state}; not every node says which rules it supports");
            Check::Rules.unknown(message, "start or upgrade those nodes")
        } else if let Some(&newest) = newest.first()
            && newest > view.rules
        {
            let message = format!("{state}; the nodes support version {newest}");
            let action = "upgrade auditors and watchers, then run `candor cluster upgrade`";
            Check::Rules.warning(message, action)
        } else {
            Check::Rules.ok(state)
        }
    }
}

impl Probe {
    async fn send(cluster: &Cluster, address: &str) -> Self {
        let timed = async {
            let operator = cluster.operator(address)?;
            // The first request includes the handshake, which would blur the clock's offset.
            operator.status().await?;
            let before = now();
            let status = operator.status_with_alarms().await?;
            anyhow::Ok(((before, now()), status))
        };

        let (round_trip, response) = match timed.await {
            Ok((round_trip, status)) => (round_trip, Ok(status)),
            Err(error) => ((now(), now()), Err(format!("{error:#}"))),
        };
        Self {
            address: address.to_owned(),
            round_trip,
            response,
        }
    }

    /// Returns the node's ID, if it responded.
    fn id(&self) -> Option<u64> {
        Some(self.response.as_ref().ok()?.status.node_id)
    }

    fn findings(&self, skipped: &[Check]) -> Vec<Finding> {
        let unknown = |message: &str, action| {
            [Check::Certificates, Check::Clocks, Check::Disk]
                .map(|check| check.unknown(message, action))
        };
        let NodeStatus { status, alarms, .. } = match &self.response {
            Ok(response) => response,
            Err(error) => {
                let message = format!("{} gave no status", self.address);
                let action = "start it, or correct its address, certificate or your token; \
                              if it is lost, replace it: docs/operate/members.md";
                let mut findings = vec![Check::Nodes.failed(format!("{message}: {error}"), action)];
                findings.extend(unknown(&message, "see the findings under `nodes`"));
                return findings;
            }
        };
        let node = format!("node {}", status.node_id);

        let mut findings = Vec::new();
        for alarm in alarms {
            // The measurements below say the same, with figures.
            if status.health.is_some() && alarm.code.is_some_and(is_measured) {
                continue;
            }
            let message = format!("{node}: {}", alarm.message);
            findings.push(match alarm.code {
                Some(code) => rate_alarm(code, message),
                None => rate_alarm_without_code(message, skipped),
            });
        }

        findings.extend(match &status.health {
            Some(health) => [
                check_certificate(&node, health),
                check_clock(&node, Micros(health.time_us), self.round_trip),
                check_disk(&node, health),
            ],
            None => unknown(
                &format!("{node} runs a release that does not report this"),
                UPGRADE,
            ),
        });
        findings
    }
}

/// Returns whether a node's health has the figures behind an alarm.
fn is_measured(code: AlarmCode) -> bool {
    matches!(
        code,
        AlarmCode::CertificateExpired | AlarmCode::CertificateExpiring | AlarmCode::DiskFull
    )
}

/// Assigns an alarm its check, its severity and its remedy.
fn rate_alarm(code: AlarmCode, message: String) -> Finding {
    let inspect_disk = "check the disk for other users and for failure";
    match code {
        AlarmCode::ArchiveDamaged | AlarmCode::ArchiveUnavailable => {
            Check::Nodes.failed(message, "see docs/operate/archive.md, Failures")
        }
        AlarmCode::LedgerDamaged | AlarmCode::RaftLogDamaged | AlarmCode::ValueDamaged => {
            Check::Disk.failed(message, DAMAGE)
        }
        AlarmCode::ClockStepped | AlarmCode::ClockUnsure | AlarmCode::LedgerTimeAhead => {
            Check::Clocks.failed(message, CLOCKS)
        }
        AlarmCode::ClockUnconfirmed => Check::Clocks.warning(message, CLOCKS),
        AlarmCode::BackupSilent => Check::Backup.failed(
            message,
            "start the process that makes it, and see its log (docs/operate/backup.md)",
        ),
        AlarmCode::SecondWriter => Check::Backup.failed(message, SECOND_WRITER),
        AlarmCode::DiskFull => Check::Disk.failed(message, DISKS),
        AlarmCode::DiskStalled => Check::Disk.failed(message, inspect_disk),
        AlarmCode::DiskSlow => Check::Disk.warning(message, inspect_disk),
        AlarmCode::CertificateReloadFailed => {
            Check::Certificates.warning(message, "correct the new files")
        }
        AlarmCode::TokenFilesDiffer => {
            Check::Nodes.warning(message, "give every node the same token file")
        }
        AlarmCode::CatchingUp => Check::Nodes.warning(message, "wait until it has caught up"),
        _ => Check::Nodes.failed(message, ALARMS),
    }
}

/// Assumes the worst of an alarm from a node of another release. It could belong to any of
/// [`ALARM_CHECKS`], so it is left out only if all of them are skipped.
fn rate_alarm_without_code(message: String, skipped: &[Check]) -> Finding {
    let check = ALARM_CHECKS
        .into_iter()
        .find(|check| !skipped.contains(check))
        .unwrap_or(Check::Nodes);
    check.failed(message, ALARMS)
}

fn check_certificate(node: &str, health: &NodeHealth) -> Finding {
    match health
        .certificate_not_before_s
        .zip(health.certificate_not_after_s)
    {
        Some((not_before, not_after)) => certificates::check_validity(
            node,
            Validity {
                not_before,
                not_after,
            },
        ),
        None => Check::Certificates.warning(
            format!("{node} does not use TLS"),
            "that suits a trial on one machine; for production, see docs/operate/deploy.md",
        ),
    }
}

/// Compares a node's time with the period in which it was read.
fn check_clock(node: &str, time: Micros, (before, after): (Micros, Micros)) -> Finding {
    let time = time.as_millis();
    let before = before.as_millis();
    let after = after.as_millis();

    // The node read its clock at some point of the round trip, so the offset is a range.
    let (offset_min, direction) = match time.saturating_sub(after) {
        0 => (before.saturating_sub(time), "behind"),
        ahead => (ahead, "ahead of"),
    };
    let offset_max = time.abs_diff(before).max(time.abs_diff(after));

    let message = format!("{node} is {offset_min} ms {direction} this machine");
    if offset_min >= SKEW_MAX_MS {
        Check::Clocks.failed(message, CLOCKS)
    } else if offset_min >= SKEW_WARNING_MS {
        Check::Clocks.warning(message, CLOCKS)
    } else if offset_max >= SKEW_MAX_MS {
        let message = format!("{node} responded too slowly to compare the clocks");
        Check::Clocks.unknown(message, "run the command again")
    } else {
        Check::Clocks.ok(format!(
            "{node} is within {} ms of this machine",
            offset_max.max(1)
        ))
    }
}

fn check_disk(node: &str, health: &NodeHealth) -> Finding {
    let free = health.disk_free_bytes;
    let reserve = health.disk_reserve_bytes;
    let state = format!("{node} has {} free", DecimalBytes(free));
    let low_space = format!(
        "{state}, and records nothing below {}",
        DecimalBytes(reserve)
    );

    if free == 0 && !health.disk_full {
        Check::Disk.unknown(format!("{node} has not measured its disk"), "read its log")
    } else if health.disk_full || free < reserve {
        Check::Disk.failed(low_space, DISKS)
    } else if free < reserve.saturating_mul(2) {
        Check::Disk.warning(low_space, DISKS)
    } else {
        Check::Disk.ok(state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::{Report, Status};

    #[test]
    fn a_clock_is_ok_only_if_the_round_trip_rules_out_a_large_offset() {
        for (time_ms, after_ms, expected) in [
            (10_005, 10_010, Status::Ok),
            (11_500, 10_010, Status::Warning),
            (8_500, 10_010, Status::Warning),
            (13_000, 10_010, Status::Failed),
            (0, 10_010, Status::Failed),
            (10_005, 15_000, Status::Unknown),
        ] {
            let time = Micros::from_millis(time_ms);
            let before = Micros::from_millis(10_000);
            let after = Micros::from_millis(after_ms);
            assert_eq!(
                check_clock("", time, (before, after)).status,
                expected,
                "{time_ms}"
            );
        }
    }

    #[test]
    fn a_stalled_disk_is_a_failure_and_only_five_alarms_are_warnings() {
        let rate = |code| rate_alarm(code, String::new());
        assert_eq!(rate(AlarmCode::DiskStalled).check, Check::Disk);

        let warnings = [
            AlarmCode::CatchingUp,
            AlarmCode::CertificateReloadFailed,
            AlarmCode::ClockUnconfirmed,
            AlarmCode::DiskSlow,
            AlarmCode::TokenFilesDiffer,
        ];
        for code in AlarmCode::ALL {
            let expected = if warnings.contains(code) {
                Status::Warning
            } else {
                Status::Failed
            };
            assert_eq!(rate(*code).status, expected, "{code:?}");
        }
    }

    #[test]
    fn an_alarm_without_a_code_is_a_failure_whichever_check_is_skipped() {
        for skipped in Check::ALL.chunks(1) {
            let finding = rate_alarm_without_code(String::new(), skipped);
            assert_eq!(Report::new(vec![finding], skipped).status(), Status::Failed);
        }
    }

    #[test]
    fn a_node_of_an_older_release_is_not_called_ok() {
        let probe = Probe {
            address: String::new(),
            round_trip: (now(), now()),
            response: Ok(NodeStatus::default()),
        };
        let findings = Nodes(vec![probe]).findings(&[], false);
        assert_eq!(findings.len(), 5);
        assert!(
            findings
                .iter()
                .all(|finding| finding.status >= Status::Unknown)
        );
    }
}
