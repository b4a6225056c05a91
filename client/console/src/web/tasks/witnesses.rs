//! Verifies the evidence from outside the operator: cosignatures, time stamps and daily anchors.
//!
//! Nothing that `candor ops anchor` stored is taken on trust. Each signature must be by a key of the
//! auditors' policy, over a tree that the ledger provably extends.

use std::collections::BTreeSet;
use std::sync::Arc;

use candor_audit::anchors::Anchors;
use candor_client::{Client, StoredHead, StoredTimestamp};
use candor_ledger::anchoring::TimestampError;
use candor_ledger::head::Head;
use candor_ledger::internal::Observations;
use candor_ledger::note::Note;
use candor_ledger::policy::{Policy, Witness};
use candor_ledger::time::Micros;
use candor_ledger::tree::verify_consistency;
use candor_ledger::verify::Fault;
use candor_runtime::now;
use futures::{StreamExt as _, TryStreamExt as _};

use super::cached::Dated;
use super::{escape_text, format_thousands, pluralize, time, with_age};
use crate::web::Console;
use crate::web::page::status::{Check, ChecklistItem, Status};
use crate::web::page::unit::format_time;

/// Twice the default interval of heads on an idle ledger, and of time stamps.
const AGE_MAX_MILLIS: u64 = 2 * 3_600_000;

/// The clock error that is tolerated in a witness.
const SKEW_MAX_MILLIS: u64 = 300_000;

/// The stored heads that are read: first a few, and more if those lack a witness.
const HEAD_PAGES: [usize; 2] = [16, 1_000];

const CONCURRENT_PROOFS: usize = 16;

const INVESTIGATE: &str = "Tell your auditor, and have them run `candor-audit ledger`. The \
    ledger was restored or rewritten, or this evidence was changed.";

const FORKED: &str = "is not part of this ledger's history";

/// Witnesses, time stamps and daily anchors, in this order.
pub(super) struct OutsideEvidence(pub(super) [Section; 3]);

pub(super) struct Section {
    pub(super) summary: ChecklistItem,
    pub(super) purpose: &'static str,
    /// One item for each party or problem.
    pub(super) items: Vec<ChecklistItem>,
}

struct Checker<'c> {
    console: &'c Console,
    client: &'c Client,
    policy: Policy,
}

/// Verifies all outside evidence, or returns a recent result if that takes long.
pub(super) async fn check(console: &Arc<Console>) -> anyhow::Result<Dated<OutsideEvidence>> {
    let shared = Arc::clone(console);
    let compute = async move {
        let client = &shared.replica.client;
        let checker = Checker {
            console: &shared,
            client,
            policy: shared.tasks.outside_args.policy(&shared.config)?,
        };
        Ok(checker.run().await)
    };
    console.tasks.outside.get(String::new(), compute).await
}

impl Checker<'_> {
    async fn run(&self) -> OutsideEvidence {
        let mut witnesses = Vec::new();
        let mut stamps = Vec::new();
        let mut anchors = Vec::new();
        let (cosigned, stamped, anchored) = tokio::join!(
            self.check_witnesses(&mut witnesses),
            self.check_timestamps(&mut stamps),
            self.check_anchors(&mut anchors),
        );

        let mut sections = [
            Section {
                summary: ChecklistItem::from_result("Witnesses", cosigned).next_step(
                    "Ask an operator to add witnesses, and to give the console the auditors' policy.",
                ),
                purpose: "A witness cosigns only a ledger that extends the one it saw before, so \
                          there can be only one history.",
                items: witnesses,
            },
            Section {
                summary: ChecklistItem::from_result("Time stamps", stamped).next_step(
                    "Ask an operator to add a time-stamp authority, also to the auditors' policy.",
                ),
                purpose: "An RFC 3161 authority certifies that entries existed by a certain time.",
                items: stamps,
            },
            Section {
                summary: ChecklistItem::from_result("Daily anchors", anchored).next_step(
                    "Ask an operator to write daily anchors to the auditor's bucket, and to name that \
                     bucket to the console.",
                ),
                purpose: "A checkpoint in the auditor's own storage shows that nothing was \
                          rewritten since that day.",
                items: anchors,
            },
        ];

        for Section { summary, .. } in &mut sections {
            if summary.status == Status::Failed {
                summary.next_step = INVESTIGATE;
            }
        }
        OutsideEvidence(sections)
    }

    /// Returns the ledger's tree. Call it after reading a claim, which may be of a very recent tree.
    async fn fetch_newest_head(&self) -> anyhow::Result<Head> {
        Ok(Head::of(self.client.checkpoint(None).await?.checkpoint()))
    }

    /// Returns whether `newest` extends `tree`. The SDK's own check would blame the node for a
    /// mismatch, and stop replicating from it.
    async fn extends(&self, newest: &Head, tree: &Head) -> anyhow::Result<bool> {
        if tree.origin != newest.origin || tree.size > newest.size || tree.size.0 == 0 {
            return Ok(false);
        }
        let path = self.client.consistency_path(tree.size, newest.size).await?;
        Ok(verify_consistency(tree.size, &tree.root, newest.size, &newest.root, &path).is_ok())
    }

    /// Adds an item for each witness, and checks that enough of them have cosigned recently.
    async fn check_witnesses(&self, items: &mut Vec<ChecklistItem>) -> anyhow::Result<Check> {
        let listed = self.policy.witnesses();
        let mut heads = Vec::new();
        for limit in HEAD_PAGES {
            heads = self.client.stored_heads(limit).await?;
            let is_found = |witness| newest_cosigned(&heads, witness).is_some();
            if heads.len() < limit || listed.iter().all(is_found) {
                break;
            }
        }

        let newest = self.fetch_newest_head().await?;
        let mut recent = Observations::default();
        for witness in &listed {
            let check = match newest_cosigned(&heads, witness) {
                Some(stored) => {
                    self.check_witness(witness, stored, &newest, &mut recent)
                        .await?
                }
                None => (
                    Status::Attention,
                    "None of the latest 1,000 stored heads has its cosignature.".to_owned(),
                ),
            };
            items.push(ChecklistItem::new(&escape_text(Some(&witness.name)), check));
        }

        let worst = items.iter().map(|item| item.status).max();

        let lines = heads.iter().flat_map(|stored| &stored.note.signatures);
        let others = lines.filter(|line| {
            line.name != newest.origin && !listed.iter().any(|witness| witness.key.names(line))
        });
        for name in others.map(|line| &line.name).collect::<BTreeSet<_>>() {
            let text = "A stored head names it, but the policy has no key to verify that.";
            items.push(ChecklistItem::new(
                &escape_text(Some(name)),
                (Status::Unknown, text.to_owned()),
            ));
        }

        let text = |status, text: &str| (status, text.to_owned());
        Ok(match (worst, recent.witnessed(&self.policy)) {
            (None, _) => text(
                Status::Attention,
                "The policy lists no witness. The operator alone could have made this ledger.",
            ),
            (Some(Status::Failed), _) => text(
                Status::Failed,
                "A stored cosignature is invalid, or contradicts this ledger.",
            ),
            (_, None) => text(
                Status::Attention,
                "Too few of the policy's witnesses have recently cosigned the latest entries.",
            ),
            (_, Some(size)) => (
                Status::Ok,
                format!(
                    "Enough of the policy's witnesses have cosigned the first {} of {} entries, \
                     within the last two hours.",
                    format_thousands(size.0),
                    format_thousands(newest.size.0)
                ),
            ),
        })
    }

    /// Verifies a witness's newest cosignature, and adds it to `recent` if it is valid and recent.
    async fn check_witness(
        &self,
        witness: &Witness,
        stored: &StoredHead,
        newest: &Head,
        recent: &mut Observations,
    ) -> anyhow::Result<Check> {
        let verified = match self.policy.check_head(&stored.note) {
            Ok(verified) => verified,
            Err(error) => return Ok((Status::Failed, format!("Its head is invalid: {error}."))),
        };

        let mut cosignatures = verified.cosignatures.into_iter();
        let Some(cosignature) = cosignatures.find(|candidate| candidate.name == witness.name)
        else {
            return Ok((Status::Failed, "Its cosignature is invalid.".to_owned()));
        };

        let head = &verified.head;
        let entries = format_thousands(verified.head.size.0);
        if !self.extends(newest, head).await? {
            return Ok((
                Status::Failed,
                format!("Its head of {entries} entries {FORKED}."),
            ));
        }

        let role = if witness.is_checker {
            "Replayed and cosigned"
        } else {
            "Cosigned"
        };
        let time = Micros::from_millis(cosignature.time_unix_s.saturating_mul(1_000));
        let now = now();
        if cosignature.time_unix_s == 0 || time > now.plus_millis(SKEW_MAX_MILLIS) {
            let text = format!("{role} {entries} entries, but states no time or a future one.");
            return Ok((Status::Attention, text));
        }

        let text = format!("{role} {entries} entries, {}.", with_age(time));
        if time.plus_millis(AGE_MAX_MILLIS) < now {
            return Ok((Status::Attention, text));
        }

        // An operator could have an old head cosigned again and again.
        let (status, evidence) = self.pass_if_covered(head, text).await?;
        if status.is_ok() {
            recent.add_head(head.size, &[cosignature]);
        }
        Ok((status, evidence))
    }

    /// Adds an item for each authority of the newest time stamp, and returns the decisive result.
    async fn check_timestamps(&self, items: &mut Vec<ChecklistItem>) -> anyhow::Result<Check> {
        let (_, Some(stamp)) = self.client.last_timestamp().await? else {
            let text = "No time stamp is stored. Only the operator's clock dates the entries.";
            return Ok((Status::Attention, text.to_owned()));
        };

        let names: Vec<_> = stamp.authorities().collect();
        for name in names {
            items.push(ChecklistItem::new(
                &escape_text(Some(name)),
                self.check_timestamp_token(&stamp, name).await?,
            ));
        }

        // One valid token is enough, unless another one has failed.
        let first_with = |status| items.iter().find(|item| item.status == status);
        let decisive = first_with(Status::Failed)
            .or(first_with(Status::Ok))
            .or(first_with(Status::Attention));
        Ok(match decisive {
            Some(item) => (item.status, format!("{}: {}", item.title, item.evidence)),
            None => (
                Status::Unknown,
                "No authority of the policy vouches for the newest time stamp.".to_owned(),
            ),
        })
    }

    /// Verifies one authority's token, and that the ledger extends the checkpoint that it stamps.
    async fn check_timestamp_token(
        &self,
        stamp: &StoredTimestamp,
        authority: &str,
    ) -> anyhow::Result<Check> {
        let (note, token) = self.client.read_timestamp(stamp, authority).await?;
        let authorities = self.policy.timestamp_authorities();
        let verified = match candor_audit::timestamp::verify(&token, note.as_bytes(), authorities) {
            Ok(verified) => verified,
            Err(TimestampError::Invalid(problem)) => {
                return Ok((Status::Failed, format!("The token is invalid: {problem}.")));
            }
            Err(other) => return Ok((Status::Unknown, format!("Not verified: {other}."))),
        };

        let tree = Head::parse_prefix(&Note::parse(note.as_bytes())?.text)?;
        let entries = format_thousands(tree.size.0);
        if !self
            .extends(&self.fetch_newest_head().await?, &tree)
            .await?
        {
            let text = format!("Its checkpoint of {entries} entries {FORKED}.");
            return Ok((Status::Failed, text));
        }

        let text = format!("Stamped {entries} entries, {}.", with_age(verified.time));
        // An idle ledger gets no new token, so a token's own age says nothing.
        self.pass_if_covered(&tree, text).await
    }

    /// Passes unless an entry after the tree has waited too long for a newer one.
    async fn pass_if_covered(&self, tree: &Head, text: String) -> anyhow::Result<Check> {
        let sql = format!("SELECT MIN(time) FROM entries WHERE seq >= {}", tree.size);
        let view = self.console.view().await?;
        let mut waiting = None;
        let set = |[first]: [Option<&str>; 1]| {
            waiting = first.map(|first| time(Some(first))).transpose()?;
            Ok(())
        };
        view.tables.each_row(&sql, Vec::new(), set).await?;

        Ok(match waiting {
            Some(since) if since.plus_millis(AGE_MAX_MILLIS) < now() => {
                let since = format_time(since);
                let text = format!("{text} The entries since {since} are not covered.");
                (Status::Attention, text)
            }
            _ => (Status::Ok, text),
        })
    }

    /// Adds an item for each problem with the daily anchors, and returns a summary.
    async fn check_anchors(&self, items: &mut Vec<ChecklistItem>) -> anyhow::Result<Check> {
        let Some(location) = self.console.tasks.outside_args.anchors.clone() else {
            let text = "The console was given no location, so it cannot tell whether any exist.";
            return Ok((Status::Unknown, text.to_owned()));
        };

        let authorities = self.policy.timestamp_authorities().to_vec();
        let read = move || Anchors::inspect(&location, &authorities, now());
        let anchors = tokio::task::spawn_blocking(read)
            .await?
            .map_err(anyhow::Error::msg)?;
        for finding in &anchors.findings {
            let status = match finding.fault {
                Fault::Tampered => Status::Failed,
                _ => Status::Attention,
            };
            let text = format!(
                "{}: {}.",
                finding.place,
                escape_text(Some(&finding.problem))
            );
            items.push(ChecklistItem::new(finding.code, (status, text)));
        }

        let newest = &self.fetch_newest_head().await?;
        let trees: Vec<_> = anchors
            .checkpoints
            .iter()
            .map(|(place, checkpoint)| (place.clone(), Head::of(checkpoint)))
            .collect();
        let proofs = futures::stream::iter(trees).map(|(place, tree)| async move {
            anyhow::Ok((!self.extends(newest, &tree).await?).then_some(place))
        });
        let forked: Vec<_> = proofs.buffered(CONCURRENT_PROOFS).try_collect().await?;
        for place in forked.into_iter().flatten() {
            let check = (Status::Failed, format!("{place} {FORKED}."));
            items.push(ChecklistItem::new("anchor-inconsistent", check));
        }

        let Some((_, last)) = anchors.checkpoints.last() else {
            return Ok((Status::Attention, "The location has no anchor.".to_owned()));
        };

        let status = items.iter().map(|item| item.status).max();
        let verdict = match status {
            None => "The ledger is consistent with each, and no day is missing since the first"
                .to_owned(),
            Some(_) => format!("Found {}", pluralize(items.len(), "problem")),
        };
        let text = format!(
            "{} with {}; the newest was sealed {}. {verdict}. Note on {}.",
            pluralize(anchors.days.len(), "anchored day"),
            pluralize(anchors.timestamps.len(), "verified time stamp"),
            with_age(last.sealed),
            anchors
                .remarks
                .iter()
                .rev()
                .cloned()
                .collect::<Vec<_>>()
                .join("; ")
        );
        Ok((status.unwrap_or(Status::Ok), text))
    }
}

/// Returns the newest head that claims to have a witness's cosignature.
fn newest_cosigned<'h>(heads: &'h [StoredHead], witness: &Witness) -> Option<&'h StoredHead> {
    heads.iter().find(|stored| {
        stored
            .note
            .signatures
            .iter()
            .any(|line| witness.key.names(line))
    })
}
