//! The commands `candor retention`.

use std::path::Path;

use anyhow::ensure;
use candor_ledger::internal::expiry::Obstacle;
use candor_ledger::time::Micros;
use candor_records::judge::findings::Kind;
use serde_json::json;

use crate::args::RetentionCommand;
use crate::findings;
use crate::replica::Replica;
use crate::retention::Rules;
use crate::retention::expiry::{self, command::ExpireArgs};
use crate::sql::Tables;
use crate::sql::output::{self, Format};

struct Retention<'a> {
    replica: &'a Replica,
    folder: &'a Path,
    format: Format,
}

/// A failed erasure becomes a finding.
pub(crate) async fn run(
    replica: &Replica,
    folder: &Path,
    command: RetentionCommand,
    format: Format,
) -> anyhow::Result<()> {
    let retention = Retention {
        replica,
        folder,
        format,
    };
    match command {
        RetentionCommand::Due { until } => retention.list_due(until.as_deref()).await,
        RetentionCommand::Run(args) => Box::pin(retention.run(args)).await,
        RetentionCommand::Presets => unreachable!("it needs no ledger"),
    }
}

const NO_RULES: &str =
    "no retention rules: add some with `candor settings set`, as `candor retention --help` shows";

impl Retention<'_> {
    async fn run(&self, args: ExpireArgs) -> anyhow::Result<()> {
        self.replica.refresh().await?;
        let obstacle = expiry::binding(&self.replica.snapshot()?).err();
        let wants_expiry = !matches!(obstacle, Some(Obstacle::Off));
        // Cases that were erased on request expire without any rule.
        let has_rules = !Rules::in_force(self.replica, self.folder).await?.is_empty();
        ensure!(has_rules || wants_expiry, NO_RULES);

        if args.dry_run {
            if has_rules {
                self.list_due(None).await?;
            }
            if wants_expiry {
                self.expire(args).await?;
            }
            return Ok(());
        }

        let mut result = Ok(());
        if has_rules {
            result = self
                .erase(args.approver.as_deref().unwrap_or_default())
                .await;
        }
        match obstacle {
            None => result = result.and(self.expire(args).await),
            Some(Obstacle::Off) => {}
            Some(obstacle) => eprintln!("warning: no case expires: {obstacle}"),
        }
        findings::record_failure(self.folder, Kind::RetentionFailed, result)
    }

    async fn expire(&self, args: ExpireArgs) -> anyhow::Result<()> {
        let expired = Box::pin(expiry::command::run(self.replica, args, self.format)).await;
        expired.and(findings::forget_expired(self.replica, self.folder))
    }

    async fn checked_rules(&self, tables: &Tables) -> anyhow::Result<Rules> {
        let rules = Rules::in_force(self.replica, self.folder).await?;
        ensure!(!rules.is_empty(), NO_RULES);
        for warning in rules.check(tables).await? {
            eprintln!("warning: {warning}");
        }
        Ok(rules)
    }

    async fn list_due(&self, until: Option<&str>) -> anyhow::Result<()> {
        let until = until.map(Micros::parse_typed_end).transpose()?;
        let (snapshot, tables) = crate::current_tables(self.replica).await?;
        let rules = self.checked_rules(&tables).await?;
        let rules = rules.with_holds(&self.replica.client).await?;

        let due = rules
            .due(&tables, until.unwrap_or_else(candor_runtime::now), None)
            .await?;
        output::write(&due, self.format)?;
        eprintln!("{}", snapshot.as_of());
        Ok(())
    }

    async fn erase(&self, approver: &str) -> anyhow::Result<()> {
        let (_, tables) = crate::current_tables(self.replica).await?;
        let rules = self.checked_rules(&tables).await?;
        let client = &self.replica.client;
        let progress = |done: usize, total| {
            if done < total {
                eprintln!("processed {done} of {total} records");
            }
        };
        let outcome = rules
            .erase((self.replica, &tables), client, approver, progress)
            .await?;

        let mut lines = vec![format!(
            "records erased: {}; skipped because of a legal hold: {}",
            outcome.records, outcome.held
        )];
        if outcome.cached_answers > 0 {
            lines.push(format!("cached answers erased: {}", outcome.cached_answers));
        }
        if outcome.needed > 0 {
            lines.push(format!(
                "partly kept until the later turns that repeat them, or their chat, are due: {}",
                outcome.needed
            ));
        }
        let fields = json!({
            "erased": outcome.records,
            "held": outcome.held,
            "cached_answers": outcome.cached_answers,
            "partly_kept": outcome.needed,
            "failed": outcome.failed,
        });
        self.format.print(&fields, &lines.join("\n"));

        if let Some(until) = rules
            .prune_replica(self.replica, &tables, client, approver)
            .await?
        {
            let text = format!(
                "removed the first {until} entries from this replica; they remain in the ledger"
            );
            self.format.print(&json!({ "pruned": until.0 }), &text);
        }
        ensure!(
            outcome.failed == 0,
            "failed to erase the contents of {} records, which may be partly erased: run the command again",
            outcome.failed
        );
        Ok(())
    }
}
