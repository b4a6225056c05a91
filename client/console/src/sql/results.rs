//! The tables that are computed on demand: the stored results of the cases, and expired numbers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use candor_ledger::time::Micros;
use candor_macros::compiled_once;
use candor_records::judge::mandate::Rating;
use datafusion::arrow::array::{
    ArrayRef, AsArray as _, BooleanArray, Int64Array, RecordBatch, StringArray, UInt64Array,
};
use tokio::task::block_in_place;

use super::cache_uses::CacheUse;
use super::{Tables, session};
use crate::governance::{
    RequiredReview, ResultChange, StoredReview, Summaries, UnapprovedUse, UnknownWord,
};
use crate::numbering::Numbering;
use crate::replica::rows::times;

const EXPIRED: &str = "expired_numbers";
const REVIEWS: &str = "case_reviews";
const REQUIRED: &str = "required_reviews";
const UNAPPROVED: &str = "unapproved_uses";

/// The rows of the two tables of reviews, and the words that reviews have put in doubt, by `seq`.
#[derive(Default)]
struct ReviewRows {
    reviews: BTreeMap<u64, StoredReview>,
    required: BTreeMap<u64, RequiredReview>,
    words: BTreeMap<u64, UnknownWord>,
}

impl Tables {
    /// Registers the tables if a statement names one. Other statements need not wait until every
    /// case is judged, and that wait does not count towards a time limit.
    #[compiled_once]
    pub(super) async fn load_results_for(&self, sql: &str) -> anyhow::Result<()> {
        let sql = sql.to_ascii_lowercase();
        if sql.contains(REVIEWS) || sql.contains(REQUIRED) {
            self.unknown_words().await?;
        }
        if sql.contains(UNAPPROVED) {
            self.unapproved_loaded
                .get_or_try_init(|| Box::pin(self.load_unapproved()))
                .await?;
        }
        if sql.contains(EXPIRED) {
            self.expired_loaded
                .get_or_try_init(|| async { block_in_place(|| self.load_expired()) })
                .await?;
        }

        let _registering = self.registering.lock().await;
        let may_have_sdk_cache =
            session::lacks_sdk_cache(self.context(), &sql)? && self.may_have_cache_uses()?;
        session::register_views_for(self.context(), &sql, may_have_sdk_cache).await
    }

    /// Returns the rows of the computed tables that a statement names.
    pub(super) async fn computed_tables_for(
        &self,
        sql: &str,
    ) -> anyhow::Result<BTreeMap<&'static str, Vec<RecordBatch>>> {
        let sql = sql.to_ascii_lowercase();
        let mut tables = BTreeMap::new();
        for name in [EXPIRED, REQUIRED, REVIEWS, UNAPPROVED] {
            if sql.contains(name) {
                let all = format!("SELECT * FROM {name}");
                tables.insert(name, self.query(&all, Vec::new(), None).await?);
            }
        }
        Ok(tables)
    }

    /// Replays the results of all cases of the replica's tenant, whatever the scope.
    pub(crate) async fn replay_results(
        &self,
        apply: impl FnMut(ResultChange) + Send,
    ) -> anyhow::Result<()> {
        let mut summaries = self.summaries.lock().await;
        summaries.replay_results(&self.snapshot, apply).await
    }

    /// Returns the words for whose meaning any case waits. They are read with the tables of reviews.
    pub(crate) async fn unknown_words(&self) -> anyhow::Result<&BTreeSet<UnknownWord>> {
        let load = || Box::pin(self.load_reviews());
        self.reviews_loaded.get_or_try_init(load).await
    }

    async fn load_reviews(&self) -> anyhow::Result<BTreeSet<UnknownWord>> {
        let mut rows = ReviewRows::default();
        self.replay_all_tenants(|change| rows.apply(change)).await?;

        let as_of = self.snapshot.checkpoint.sealed();
        self.register_in_scope(REVIEWS, rows.reviews_table()?)
            .await?;
        self.register_in_scope(REQUIRED, rows.required_table(as_of)?)
            .await?;
        Ok(rows.words.into_values().collect())
    }

    async fn load_unapproved(&self) -> anyhow::Result<()> {
        let mut rows = BTreeMap::new();
        let apply = |change| {
            if let ResultChange::Unapproved(seq, row) = change {
                set(&mut rows, seq, row);
            }
        };
        self.replay_all_tenants(apply).await?;
        let context = self.context();
        let of_cases = context.read_batch(unapproved_table(&rows)?)?;
        let of_cases = session::in_scope(context, of_cases, "seq").await?;

        // A report's tables have only its cases.
        rows.clear();
        if !session::is_of_report(context)? {
            let add = |call: CacheUse<'_>| {
                let row = call.lacking_approval.map(|rating| UnapprovedUse {
                    is_stated: rating == Rating::AsStated,
                    answering_version: None,
                });
                set(&mut rows, call.seq.0, row);
            };
            self.each_cache_use(Micros(0)..=Micros::MAX, add).await?;
        }
        let of_cache = context.read_batch(unapproved_table(&rows)?)?;
        context.register_table(UNAPPROVED, of_cases.union(of_cache)?.into_view())?;
        Ok(())
    }

    fn load_expired(&self) -> anyhow::Result<()> {
        let expired = Numbering::expired_by_source(&self.snapshot)?;
        let sources: ArrayRef = Arc::new(StringArray::from_iter_values(expired.keys()));
        let numbers: ArrayRef = Arc::new(Int64Array::from_iter_values(expired.into_values()));
        let rows = RecordBatch::try_from_iter([("source", sources), ("numbers", numbers)])?;
        self.register(EXPIRED, rows)
    }

    async fn replay_all_tenants(
        &self,
        mut apply: impl FnMut(ResultChange) + Send,
    ) -> anyhow::Result<()> {
        for tenant in self.tenants().await? {
            if tenant == self.snapshot.tenant() {
                self.replay_results(&mut apply).await?;
            } else {
                let snapshot = self.snapshot.for_tenant(&tenant);
                Summaries::default()
                    .replay_results(&snapshot, &mut apply)
                    .await?;
            }
        }
        Ok(())
    }

    /// Registers a table, without the rows that are outside a report's scope.
    async fn register_in_scope(&self, name: &str, rows: RecordBatch) -> anyhow::Result<()> {
        let table = self.context().read_batch(rows)?;
        session::register_in_scope(self.context(), name, table, "seq").await
    }

    /// Returns the tenants whose cases the tables have.
    async fn tenants(&self) -> anyhow::Result<Vec<String>> {
        if let Some(tenant) = &self.tenant {
            return Ok(vec![tenant.clone()]);
        }

        let sql = "SELECT DISTINCT tenant FROM ledger WHERE decision IS NOT NULL";
        let mut tenants = Vec::new();
        for batch in self
            .collect(session::statement(self.context(), sql, Vec::new()))
            .await?
        {
            let names = batch.column(0).as_string_view();
            tenants.extend(names.iter().flatten().map(str::to_owned));
        }
        Ok(tenants)
    }
}

impl ReviewRows {
    fn apply(&mut self, change: ResultChange) {
        match change {
            ResultChange::Review(seq, review) => set(&mut self.reviews, seq, review),
            ResultChange::Required(seq, required) => set(&mut self.required, seq, required),
            ResultChange::Word(seq, word) => set(&mut self.words, seq, word),
            ResultChange::Truth(..) | ResultChange::Unapproved(..) => {}
        }
    }

    fn reviews_table(&self) -> anyhow::Result<RecordBatch> {
        let rows = || self.reviews.values();
        Ok(RecordBatch::try_from_iter([
            ("seq", seqs(self.reviews.keys().copied().map(Some))),
            (
                "occurred",
                times(rows().map(|row| Some(Micros(row.occurred)))),
            ),
            ("decision_seq", seqs(rows().map(|row| row.decision_seq))),
            ("action", texts(rows().map(|row| row.action.as_deref()))),
            ("before", texts(rows().map(|row| row.before.as_deref()))),
            ("after", texts(rows().map(|row| row.after.as_deref()))),
            ("is_override", flags(rows().map(|row| row.is_override))),
            ("is_stated", flags(rows().map(|row| row.is_stated))),
        ])?)
    }

    fn required_table(&self, as_of: Micros) -> anyhow::Result<RecordBatch> {
        let rows = || self.required.values();
        Ok(RecordBatch::try_from_iter([
            ("seq", seqs(self.required.keys().copied().map(Some))),
            (
                "occurred",
                times(rows().map(|row| Some(Micros(row.occurred)))),
            ),
            (
                "due",
                times(rows().map(|row| Some(Micros(row.due?).min(Micros::MAX)))),
            ),
            ("is_waiting", flags(rows().map(|row| row.is_waiting))),
            ("is_overdue", flags(rows().map(|row| row.is_overdue(as_of)))),
            (
                "is_self_reviewed",
                flags(rows().map(|row| row.is_self_reviewed)),
            ),
        ])?)
    }
}

fn unapproved_table(rows: &BTreeMap<u64, UnapprovedUse>) -> anyhow::Result<RecordBatch> {
    let versions = rows.values().map(|row| row.answering_version.as_deref());
    Ok(RecordBatch::try_from_iter([
        ("seq", seqs(rows.keys().copied().map(Some))),
        ("is_stated", flags(rows.values().map(|row| row.is_stated))),
        ("answering_version", texts(versions)),
    ])?)
}

fn set<T>(rows: &mut BTreeMap<u64, T>, seq: u64, row: Option<T>) {
    match row {
        Some(row) => rows.insert(seq, row),
        None => rows.remove(&seq),
    };
}

fn seqs(values: impl Iterator<Item = Option<u64>>) -> ArrayRef {
    Arc::new(values.collect::<UInt64Array>())
}

fn texts<'t>(values: impl Iterator<Item = Option<&'t str>>) -> ArrayRef {
    Arc::new(values.collect::<StringArray>())
}

fn flags(values: impl Iterator<Item = bool>) -> ArrayRef {
    Arc::new(values.map(Some).collect::<BooleanArray>())
}
