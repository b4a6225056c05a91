//! Reads the view `sdk_cache`: the calls that programs have recorded only by using the cache.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry as Slot;
use std::ops::RangeInclusive;

use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_records::judge::mandate::Rating;
use tokio::task::block_in_place;

use super::Tables;
use crate::governance::ApprovalCheck;
use crate::replica::outline::Span;
use crate::totals::{self, Total};

/// One such call.
#[derive(Clone, Copy)]
pub(crate) struct CacheUse<'r> {
    pub(crate) seq: Seq,
    pub(crate) model: &'r str,
    pub(crate) version: &'r str,
    pub(crate) is_hit: bool,
    /// The answer to "Approved?", if the ledger shows no approval in force.
    pub(crate) lacking_approval: Option<Rating>,
}

impl Tables {
    /// Returns false if the view is known to be empty, as it is where only gateways use the cache.
    pub(super) fn may_have_cache_uses(&self) -> anyhow::Result<bool> {
        if self.tenant.as_deref() != Some(self.snapshot.tenant()) {
            return Ok(true);
        }
        Ok(block_in_place(|| totals::first_sdk_write(&self.snapshot))?.is_some())
    }

    /// Calls `visit` with each call of a period, in no order.
    pub(crate) async fn each_cache_use(
        &self,
        period: RangeInclusive<Micros>,
        mut visit: impl FnMut(CacheUse<'_>) + Send,
    ) -> anyhow::Result<()> {
        if !self.may_have_cache_uses()? {
            return Ok(());
        }

        let sql = format!(
            "SELECT seq, CAST(time AS BIGINT), tenant, model, model_version, is_hit FROM sdk_cache
             WHERE CAST(time AS BIGINT) BETWEEN {} AND {}",
            period.start().0,
            period.end().0
        );
        let mut checks = BTreeMap::new();
        let add = |row: [Option<&str>; 6]| {
            let [seq, time, tenant, model, version, is_hit] = row.map(Option::unwrap_or_default);
            let check = match checks.entry(tenant.to_owned()) {
                Slot::Occupied(known) => known.into_mut(),
                Slot::Vacant(slot) => slot.insert(ApprovalCheck::load(&self.snapshot, tenant)?),
            };

            let seq = Seq(seq.parse()?);
            visit(CacheUse {
                seq,
                model,
                version,
                is_hit: is_hit == "true",
                lacking_approval: check.lacking(model, version, seq, Micros(time.parse()?)),
            });
            Ok(())
        };
        Box::pin(self.each_row(&sql, Vec::new(), add)).await
    }

    /// Returns the totals of the calls within a span. None crosses a multiple of `grain`.
    pub(crate) async fn cache_totals(&self, span: Span, grain: u64) -> anyhow::Result<Vec<Total>> {
        let mut totals = Vec::new();
        if !self.may_have_cache_uses()? {
            return Ok(totals);
        }

        let sql = format!(
            "SELECT model, model_version, MIN(moment), COUNT(*),
               COUNT(CASE WHEN is_hit AND NOT is_semantic THEN 1 END), COUNT(CASE WHEN is_hit AND is_semantic THEN 1 END)
             FROM (SELECT *, CAST(time AS BIGINT) AS moment FROM sdk_cache) AS dated
             WHERE moment BETWEEN {} AND {} GROUP BY model, model_version, moment / {grain}",
            span.first,
            span.last.min(Micros::MAX.0)
        );
        let add = |[model, version, rest @ ..]: [Option<&str>; 6]| {
            let [time, calls, exact, semantic] = rest.map(Option::unwrap_or_default);
            let calls = calls.parse()?;
            totals.push(Total {
                occurred: Some(Span::at(time.parse()?)),
                calls,
                with_status: calls,
                unpriced: calls,
                exact: exact.parse()?,
                semantic: semantic.parse()?,
                ..Total::of(model, version, None)
            });
            Ok(())
        };
        self.each_row(&sql, Vec::new(), add).await?;
        Ok(totals)
    }
}
