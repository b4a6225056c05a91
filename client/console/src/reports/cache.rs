//! What a report states about the cache: the revoked answers of its cases, and the calls that belong
//! to no case.

use std::collections::{BTreeMap, BTreeSet};

use candor_client::Client;
use candor_client::internal::{results_of_revocations, revoked_answers};
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::internal::revocation;
use candor_records::judge::mandate::Rating;
use candor_records::record::schema::field;
use candor_records::record::view::Record;
use candor_report::{CacheUses, Scope, StatedRevocation};
use tokio::task::block_in_place;

use crate::replica::Snapshot;
use crate::sql::Tables;
use crate::sql::cache_uses::CacheUse;

/// The calls that are in memory at once.
const CALLS_MAX: usize = 10_000;

/// Selects the calls and writes in scope, with the digests that lead to their answers.
const CALLS_SQL: &str = r#"
    SELECT seq, subject, substr(line, strpos(line, '"fingerprint":"') + 15, 73),
      substr(line, strpos(line, '"candor_answer":"') + 17, 73)
    FROM entries WHERE op = 'cache.write'
      OR (kind = 'inference' AND (strpos(line, '"fingerprint":"') > 0 OR strpos(line, '"candor_answer":"') > 0))"#;

/// Counts a period's calls that only the cache has recorded. They have no category.
pub(super) async fn uses(tables: &Tables, scope: &Scope) -> anyhow::Result<Vec<CacheUses>> {
    if !scope.is_period() || scope.category.is_some() {
        return Ok(Vec::new());
    }
    let Some(period) = scope.period() else {
        return Ok(Vec::new());
    };

    let mut uses = BTreeMap::<_, CacheUses>::new();
    let add = |call: CacheUse<'_>| {
        let is_chosen =
            |chosen: &Option<String>, name| chosen.as_deref().is_none_or(|chosen| chosen == name);
        if !is_chosen(&scope.model, call.model) || !is_chosen(&scope.version, call.version) {
            return;
        }

        let key = (call.model.to_owned(), call.version.to_owned());
        let counts = uses.entry(key).or_default();
        counts.calls += 1;
        counts.hits += usize::from(call.is_hit);
        counts.unapproved += usize::from(call.lacking_approval == Some(Rating::No));
    };
    tables.each_cache_use(period, add).await?;

    let named = uses
        .into_iter()
        .map(|((model, version), counts)| CacheUses {
            model,
            version,
            ..counts
        });
    Ok(named.collect())
}

/// Returns the revocations of the answers in scope. `listed` are the cases that the page has.
pub(super) async fn revocations(
    client: &Client,
    tables: &Tables,
    scope: &Scope,
    listed: &[String],
) -> anyhow::Result<Vec<StatedRevocation>> {
    let mut found = BTreeMap::<Seq, StatedRevocation>::new();
    for seqs in candidates(client, tables, scope).await?.chunks(CALLS_MAX) {
        let entries = block_in_place(|| with_hits(&tables.snapshot, seqs))?;
        let all: Vec<_> = entries.values().collect();
        for answer in revoked_answers(client, &all).await? {
            let entry = &answer.revocation.entry;
            let stated = found.entry(entry.seq).or_insert_with(|| StatedRevocation {
                entry: entry.seq.0,
                time: entry.time.0,
                reason: answer.reason().to_owned(),
                ..StatedRevocation::default()
            });
            for seq in &answer.calls {
                if let Some(case) = entries.get(seq).and_then(case_of) {
                    stated.calls.entry(case.clone()).or_default().push(seq.0);
                }
            }
        }
    }

    let listed: BTreeSet<_> = listed.iter().collect();
    for stated in found.values_mut() {
        stated.cases = stated.calls.len();
        stated.calls.retain(|case, _| listed.contains(case));
    }
    Ok(found.into_values().collect())
}

/// Returns the calls to look up. A period has too many, so it keeps those of revoked requests.
async fn candidates(client: &Client, tables: &Tables, scope: &Scope) -> anyhow::Result<Vec<u64>> {
    let mut digests = BTreeSet::new();
    if scope.is_period() {
        let sql = format!(
            "SELECT line FROM ledger WHERE op = 'cache.revoke' OR kind = '{}'",
            revocation::KIND
        );
        let mut changes = Vec::new();
        let add = |entry| changes.push(entry);
        tables.each_entry(&sql, Vec::new(), add).await?;

        for result in results_of_revocations(client, &changes).await? {
            digests.extend([result.to_string(), TaggedDigest::sha3(result.0).to_string()]);
        }
        let bars = changes.iter().filter_map(Record::of);
        digests.extend(
            bars.filter_map(|bar| bar.get(field::CANDOR_ANSWER))
                .map(str::to_owned),
        );
        if digests.is_empty() {
            return Ok(Vec::new());
        }
    }

    let mut seqs = Vec::new();
    let add = |[seq, names @ ..]: [Option<&str>; 4]| {
        if !scope.is_period()
            || names
                .into_iter()
                .flatten()
                .any(|name| digests.contains(name))
        {
            seqs.push(seq.unwrap_or_default().parse()?);
        }
        Ok(())
    };
    tables.each_row(CALLS_SQL, Vec::new(), add).await?;
    seqs.sort_unstable();
    Ok(seqs)
}

/// Reads these entries, and the hits that they name.
fn with_hits(snapshot: &Snapshot, seqs: &[u64]) -> anyhow::Result<BTreeMap<Seq, Entry>> {
    let read = |seqs: Vec<u64>| {
        let lines = snapshot.lines_at(seqs)?.into_iter();
        let entries = lines.map(|(seq, line)| Ok((Seq(seq), Entry::parse(line.as_bytes())?)));
        entries.collect::<anyhow::Result<BTreeMap<_, _>>>()
    };

    let mut entries = read(seqs.to_vec())?;
    let calls = entries.values().filter_map(Record::of);
    let named: BTreeSet<_> = calls.filter_map(|call| call.get(field::READ_SEQ)).collect();
    let named = named.into_iter().filter(|seq| *seq >= snapshot.first.0);

    // A writer can name any entry as its hit.
    let mut hits = read(named.collect())?;
    hits.retain(|_, entry| matches!(entry.body, Body::ReadHit(_)));
    entries.append(&mut hits);
    Ok(entries)
}

fn case_of(entry: &Entry) -> Option<&String> {
    match (&entry.subject, &entry.body) {
        (Subject::Decision(id), _) => Some(id),
        (_, Body::Write(write)) => write.told.decision.as_ref(),
        _ => None,
    }
}
