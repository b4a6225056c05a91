//! Collects the entries of a report, with their proofs.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use candor_client::internal::{AnchorOptionsExt as _, ClientExt as _};
use candor_client::{AuditTrail, Client, Error, ErrorCode, RangeItem};
use candor_ledger::entry::{Entry, Model, Subject};
use candor_ledger::export::hidden_line;
use candor_ledger::ids::Seq;
use candor_ledger::index::Name;
use candor_ledger::internal::expiry::{self, ExpiryRecord};
use candor_ledger::policy::Policy;
use candor_ledger::rules::{roles, settings};
use candor_ledger::tree::leaf_hash;
use candor_records::judge::expiry::Verdicts;
use candor_records::judge::findings::UNVERSIONED;
use candor_report::case_file::CaseTally;
use candor_report::{Bundle, Completeness, ENTRIES_MAX, Expired, ModelName, Outline, Scope, Span};

use super::proof::ProofBasis;
use super::receipt::anchor_options;
use super::{Disclosure, ReportArgs, concurrently, person};
use crate::governance::WorseningStrays;
use crate::sql::Tables;

/// Entries that are at most this far apart share one proof. The hashes between them take about as
/// much room as a second one.
const SPAN_GAP_MAX: u64 = 24;

const FIRST_HEAD_WAIT: Duration = Duration::from_secs(10);
const HEAD_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The inputs of a bundle.
#[derive(Clone, Copy)]
pub(super) struct Assembler<'a> {
    pub(super) client: &'a Client,
    /// The policy that recipients get.
    pub(super) policy: &'a Policy,
    /// The replica's entries in scope.
    pub(super) tables: &'a Tables,
    pub(super) scope: &'a Scope,
    pub(super) args: &'a ReportArgs,
    /// The IDs of the cases to start from. The proof may add others.
    pub(super) ids: &'a [String],
    pub(super) approvers: &'a [String],
    pub(super) strays: &'a WorseningStrays,
    /// The sums of the case file, if the cases are only its examples.
    pub(super) tally: Option<&'a CaseTally>,
}

impl Assembler<'_> {
    /// Returns `None` if the report would have more than [`ENTRIES_MAX`] entries.
    pub(super) async fn bundle(
        &self,
        basis: ProofBasis,
    ) -> anyhow::Result<Option<(Bundle, Outline)>> {
        let mut bundle = self.empty_bundle(&basis);
        let mut wanted = self.replicated_entries(basis.last).await?;
        wanted.extend(&basis.entries);
        if matches!(basis.completeness, Completeness::Missing(_)) {
            let expiries = expiry_records(self.client, self.scope, basis.last).await?;
            wanted.extend(expiries.iter().map(|entry| entry.seq));
        }
        wanted.extend(expiry_verdicts(self.client, self.scope, basis.last).await?);
        if self.scope.is_period() && self.scope.model.is_some() {
            wanted.extend(separating_setting(self.client, basis.last).await?);
        }

        let mut included = BTreeSet::new();
        let mut read_cases = BTreeSet::new();
        let mut cases = self.ids.to_vec();
        let mut has_models = false;

        // New entries can bring further cases into scope, and those bring models.
        let outline = loop {
            cases.retain(|id| !self.scope.is_period() && read_cases.insert(id.clone()));
            wanted.append(&mut self.case_entries(&cases, &mut bundle).await?);
            wanted.retain(|seq| included.insert(*seq));
            if included.len() > ENTRIES_MAX {
                return Ok(None);
            }

            bundle
                .spans
                .append(&mut self.prove_entries(&wanted, &basis).await?);

            let outline = bundle
                .outline()
                .map_err(|finding| anyhow!("a proof is invalid: {finding}"))?;

            let is_read = |id| self.scope.is_period() || read_cases.contains(id);
            let is_settled =
                outline.lacking.is_subset(&included) && outline.cases.iter().all(is_read);
            if is_settled && has_models {
                break outline;
            }

            wanted = outline.lacking;
            cases = outline.cases;
            if is_settled {
                let models = &outline.models | &outline.interpreted_models;
                wanted = self.model_entries(&models, &mut bundle).await?;
                wanted.extend(self.link_strays(&cases, basis.last, &mut bundle));
                has_models = true;
            }
        };

        included.extend(
            self.tally
                .into_iter()
                .flat_map(CaseTally::dates)
                .map(|(seq, _)| seq),
        );
        self.attach_outside_proofs(&mut bundle, &basis, &included)
            .await?;
        Ok(Some((bundle, outline)))
    }

    /// Names the strays of these chats in the bundle, and returns their entries.
    fn link_strays(&self, cases: &[String], last: Seq, bundle: &mut Bundle) -> Vec<Seq> {
        // The verdicts must be those of the case file, which judges each case alone.
        if self.tally.is_some() {
            return Vec::new();
        }

        for id in cases
            .iter()
            .filter(|id| !bundle.withheld.cases.contains(*id))
        {
            if let Some(strays) = self.strays.get(id) {
                let seqs = strays.iter().map(|stray| stray.seq.0);
                let seqs = seqs.filter(|seq| *seq <= last.0).collect();
                bundle.chat_strays.insert(id.clone(), seqs);
            }
        }
        bundle
            .chat_strays
            .values()
            .flatten()
            .copied()
            .map(Seq)
            .collect()
    }

    pub(super) fn empty_bundle(&self, basis: &ProofBasis) -> Bundle {
        let note = basis.checkpoint.note().encode();
        let mut bundle = Bundle::new(self.client.tenant(), self.scope.clone(), basis.last, note);
        bundle.completeness = basis.completeness.clone();
        bundle.events_after = basis.events_after.map(|seq| seq.0);
        bundle.set_register(&basis.register);
        bundle.set_expiries(&basis.expiries);
        bundle.figures = self.tally.map(|tally| tally.figures().clone());
        bundle
    }

    pub(super) async fn prove_entries(
        &self,
        wanted: &BTreeSet<Seq>,
        basis: &ProofBasis,
    ) -> anyhow::Result<Vec<Span>> {
        let ranges = group_into_ranges(wanted).into_iter();
        concurrently(
            ranges
                .map(|range| self.prove_span(range, wanted, basis))
                .collect(),
        )
        .await
    }

    /// Returns the replica's entries about the cases. For a person it returns only cached results,
    /// because a pruned replica may not show that a case is shared.
    async fn replicated_entries(&self, last: Seq) -> anyhow::Result<BTreeSet<Seq>> {
        let ids: BTreeSet<_> = self.ids.iter().map(String::as_str).collect();
        let mut seqs = BTreeSet::new();
        if self.scope.person.is_some() {
            let sql = "SELECT line FROM entries WHERE op = 'cache.write'";
            let add = |entry: Entry| {
                if self.scope.is_own(&entry) != Some(false) {
                    seqs.insert(entry.seq);
                }
            };
            self.tables.each_entry(sql, Vec::new(), add).await?;
        } else {
            let add = |[seq, id]: [Option<&str>; 2]| {
                if id.is_some_and(|id| ids.contains(id)) {
                    seqs.insert(Seq(seq.unwrap_or_default().parse()?));
                }
                Ok(())
            };
            let sql = "SELECT seq, decision FROM entries";
            self.tables.each_row(sql, Vec::new(), add).await?;
        }

        seqs.retain(|seq| *seq <= last);
        Ok(seqs)
    }

    /// Returns the cases' entries that may be disclosed, and notes in the bundle which have others.
    async fn case_entries(
        &self,
        ids: &[String],
        bundle: &mut Bundle,
    ) -> anyhow::Result<BTreeSet<Seq>> {
        let subjects = ids.iter().cloned().map(Subject::Decision).collect();
        let mut seqs = BTreeSet::new();
        for trail in self.trails(subjects).await? {
            let entries: Vec<_> = trail.entries.iter().map(|event| &event.entry).collect();
            let withheld = self.args.filter.withheld(&entries);
            if let Subject::Decision(id) = &trail.subject
                && !withheld.is_empty()
            {
                bundle.withheld.cases.insert(id.clone());
            }

            let disclosed = entries.iter().map(|entry| entry.seq);
            seqs.extend(disclosed.filter(|seq| seq.0 <= bundle.last && !withheld.contains(seq)));
        }
        Ok(seqs)
    }

    /// Returns the models' events and the tenant's roles, and notes in the bundle which of the
    /// events' actors the console lists as approvers.
    pub(super) async fn model_entries(
        &self,
        used: &BTreeSet<ModelName>,
        bundle: &mut Bundle,
    ) -> anyhow::Result<BTreeSet<Seq>> {
        let named = used.iter().filter_map(|model| {
            let name = model.name.clone();
            // Cases that name no version have the steps of their shared finding under this one.
            let version = model.version.as_deref().unwrap_or(UNVERSIONED).to_owned();
            Name::model(&name, Some(&version))
                .is_possible()
                .then_some(Subject::Model(Model { name, version }))
        });
        let mut subjects: BTreeSet<_> = named.collect();

        let add = |entry: Entry| {
            if let Subject::Model(model) = &entry.subject
                && used.iter().any(|name| name.covers(model))
            {
                subjects.insert(entry.subject);
            }
        };
        let sql = "SELECT line FROM lifecycle";
        self.tables.each_entry(sql, Vec::new(), add).await?;

        let roles = read_trail(self.client, &roles::subject()).await?;
        let with_staff = self.args.disclose.contains(&Disclosure::Mandates);
        let is_private = |entry: &Entry| {
            // The roles name staff too, and no approval can be judged without them.
            let names_staff = roles.is_some() || person::names_staff(entry);
            self.scope.is_own(entry) == Some(false) || (!with_staff && names_staff)
        };

        let mut seqs = BTreeSet::new();
        let mut actors = BTreeSet::new();
        for trail in self.trails(subjects.into_iter().collect()).await? {
            let entries: Vec<_> = trail
                .entries
                .iter()
                .map(|event| &event.entry)
                .filter(|entry| entry.seq.0 <= bundle.last)
                .collect();
            if self.scope.person.is_some() && entries.iter().any(|entry| is_private(entry)) {
                bundle.withheld.models.insert(trail.subject.to_string());
                continue;
            }

            seqs.extend(entries.iter().map(|entry| entry.seq));
            actors.extend(entries.iter().map(|entry| entry.actor.clone()));
        }

        if with_staff || self.scope.person.is_none() {
            let entries = roles.iter().flat_map(|trail| &trail.entries);
            let all = entries.map(|event| event.entry.seq);
            seqs.extend(all.filter(|seq| seq.0 <= bundle.last));
        }

        self.set_approvers(bundle, |actor| actors.contains(actor));
        Ok(seqs)
    }

    pub(super) fn set_approvers(&self, bundle: &mut Bundle, is_involved: impl Fn(&String) -> bool) {
        let among_actors = |listed: &[String]| {
            let involved = listed.iter().filter(|actor| is_involved(actor));
            (!listed.is_empty()).then(|| involved.cloned().collect())
        };
        bundle.approvers = among_actors(self.approvers);
        for (until, listed) in self.tables.snapshot.settings.former_approvers() {
            bundle
                .former_approvers
                .push((until.0, among_actors(&listed)));
        }
    }

    /// Reads the lifecycles of the subjects that have entries. A model that was never registered
    /// has none.
    async fn trails(&self, subjects: Vec<Subject>) -> anyhow::Result<Vec<AuditTrail>> {
        let mut reads = Vec::new();
        for subject in &subjects {
            reads.push(read_trail(self.client, subject));
        }
        let trails = concurrently(reads).await?;
        Ok(trails.into_iter().flatten().collect())
    }

    /// Proves a range, and replaces every entry that is not wanted by its hash.
    async fn prove_span(
        &self,
        range: RangeInclusive<Seq>,
        wanted: &BTreeSet<Seq>,
        basis: &ProofBasis,
    ) -> anyhow::Result<Span> {
        let (first, last) = range.into_inner();
        let mut reader = self
            .client
            .range(first, last, Arc::clone(&basis.checkpoint))?;

        let mut lines = Vec::new();
        let mut seq = first;
        while let Some(page) = reader.page().await? {
            for item in page {
                lines.push(match (item, wanted.contains(&seq)) {
                    (RangeItem::Entry(line), true) => String::from_utf8(line.into())?,
                    (RangeItem::Entry(line), false) => hidden_line(leaf_hash(&line)),
                    // A range can hide the index's records, which have another tenant.
                    (RangeItem::Hidden(_), true) => {
                        String::from_utf8(self.client.receipt(seq).await?.line)?
                    }
                    (RangeItem::Hidden(leaf), false) => hidden_line(leaf),
                });
                seq.0 += 1;
            }
        }
        Ok(Span::new(first, lines, reader.frontier(), reader.path()))
    }

    /// Returns whether the ledger is witnessed. An anchor that has just started serves its index
    /// before it has stored its first head, so this waits a little for one.
    async fn has_heads(&self) -> anyhow::Result<bool> {
        // One machine has no witness by default, and each of its reports would wait in vain.
        let policy = self.policy;
        let is_alone = policy.witnesses().is_empty()
            && policy.members().is_some_and(|members| members.len() == 1);
        let deadline = Instant::now() + self.args.cosignature_timeout().min(FIRST_HEAD_WAIT);
        while self.client.stored_heads(1).await?.is_empty() {
            if Instant::now() >= deadline || is_alone {
                return Ok(false);
            }
            tokio::time::sleep(HEAD_POLL_INTERVAL).await;
        }
        Ok(true)
    }

    /// Attaches heads and time stamps. A proof from the index counts only with a checker's head.
    async fn attach_outside_proofs(
        &self,
        bundle: &mut Bundle,
        basis: &ProofBasis,
        entries: &BTreeSet<Seq>,
    ) -> anyhow::Result<()> {
        let client = self.client;
        let checkpoint = &basis.checkpoint;
        let first = *entries.first().unwrap_or(&basis.last);
        let included = first..=*entries.last().unwrap_or(&basis.last);
        let mut options = anchor_options().for_dates(bundle.dates(self.tally));
        let changes = client.membership_changes(checkpoint).await?;

        // A checker may need time to replay. A plain witness answers the first request or is down.
        let witnesses = self.policy.witnesses();
        let may_have_checker =
            witnesses.is_empty() || witnesses.iter().any(|witness| witness.is_checker);
        let may_wait = may_have_checker || self.args.wait.is_some();
        if may_wait
            && matches!(bundle.completeness, Completeness::Index { .. })
            && self.has_heads().await?
        {
            options.wait = Some(self.args.cosignature_timeout());
        }

        let request = client.outside_proofs(checkpoint, &changes, included.clone(), &options);
        let proofs = match request.await {
            Err(error @ Error::NotWitnessed { .. }) => {
                tracing::warn!("the report will not be proved complete: {error}");
                options.wait = None;
                client
                    .outside_proofs(checkpoint, &changes, included, &options)
                    .await?
            }
            proofs => proofs?,
        };

        bundle.outside = proofs.render();

        let changes = changes
            .iter()
            .map(|change| String::from_utf8(change.encode()));
        bundle.changes = changes.collect::<Result<_, _>>()?;
        Ok(())
    }
}

async fn read_trail(client: &Client, subject: &Subject) -> anyhow::Result<Option<AuditTrail>> {
    let subject = subject.to_string();
    let trail = match client.auditlog(&subject).await {
        Err(error) if error.error_code() == Some(ErrorCode::UnknownFingerprint) => Ok(None),
        trail => trail.map(Some),
    };
    trail.with_context(|| format!("cannot read `{subject}`"))
}

/// Returns the entry that lets a report on one model leave out the expired cases of the others.
async fn separating_setting(client: &Client, last: Seq) -> anyhow::Result<Option<Seq>> {
    let trail = read_trail(client, &settings::subject()).await?;
    let entries = trail.iter().flat_map(|trail| &trail.entries);
    let first = entries
        .map(|event| &event.entry)
        .find(|entry| entry.seq <= last && Expired::separates_models(entry));
    Ok(first.map(|entry| entry.seq))
}

/// Returns the records with the verdicts of a period's expired cases. For a person, one with any
/// violation is enough to show that theirs may have expired.
async fn expiry_verdicts(client: &Client, scope: &Scope, last: Seq) -> anyhow::Result<Vec<Seq>> {
    if scope.case.is_some() {
        return Ok(Vec::new());
    }
    let trail = read_trail(client, &Verdicts::subject()).await?;
    let events = trail.iter().flat_map(|trail| &trail.entries);
    let mut entries = events
        .map(|event| &event.entry)
        .filter(|entry| entry.seq <= last);

    if scope.is_period() {
        let since = Expired::declared_since(scope);
        let needed = entries.filter(|entry| entry.time >= since && Verdicts::of(entry).is_some());
        return Ok(needed.map(|entry| entry.seq).collect());
    }
    let has_violation =
        |entry: &&Entry| Verdicts::of(entry).is_some_and(|found| found.violations() > 0);
    Ok(Vec::from_iter(
        entries.find(has_violation).map(|entry| entry.seq),
    ))
}

/// Returns the records up to `last` that say what has expired of a scope: the newest removal, and
/// for a period those since its first month, with their declarations.
pub(super) async fn expiry_records(
    client: &Client,
    scope: &Scope,
    last: Seq,
) -> anyhow::Result<Vec<Entry>> {
    let subject = Subject::Decision(expiry::DECISION.to_owned());
    let Some(trail) = read_trail(client, &subject).await? else {
        return Ok(Vec::new());
    };

    let since = Expired::declared_since(scope);
    let mut needed = BTreeSet::new();
    let mut newest = None;
    let entries = trail.entries.iter().map(|event| &event.entry);
    for entry in entries.clone().filter(|entry| entry.seq <= last) {
        let Some(ExpiryRecord::Removal(removal)) = ExpiryRecord::of(entry) else {
            continue;
        };
        newest = Some(entry.seq);
        if entry.time >= since {
            needed.extend([removal.declaration, entry.seq]);
        }
    }
    needed.extend(newest);

    let records = entries.filter(|entry| needed.contains(&entry.seq));
    Ok(records.cloned().collect())
}

/// Groups entries into the ranges that share one proof.
fn group_into_ranges(seqs: &BTreeSet<Seq>) -> Vec<RangeInclusive<Seq>> {
    let seqs: Vec<_> = seqs.iter().copied().collect();
    seqs.chunk_by(|previous, next| next.0 - previous.0 <= SPAN_GAP_MAX)
        .filter_map(|chunk| Some(*chunk.first()?..=*chunk.last()?))
        .collect()
}
