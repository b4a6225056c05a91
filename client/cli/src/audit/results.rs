//! Finds the results that were cached for a decision.
//!
//! The nodes index them, but only for a token that may search, and only from version 2 of the rules
//! on. The index of `candor ops anchor` knows all of them. Entries are read one by one only where
//! neither can answer.

use std::collections::BTreeMap;
use std::sync::Arc;

use candor_client::internal::{ClientExt as _, output_of};
use candor_client::{
    AuditTrail, Client, Error, ErrorCode, IndexOptions, IndexQuery, RangeItem, Search,
    VerifiedCheckpoint,
};
use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_ledger::rules::RULES_V2;
use candor_records::record::schema::field;
use candor_records::record::view::Record;

use crate::common::output;
use crate::common::session::Connection;

/// The sealed results that refer to a decision.
pub(crate) struct CachedResults {
    /// The fingerprints, ordered by the first write that refers to the decision.
    pub(super) subjects: Vec<Subject>,
    /// Whether a part of the ledger could not be searched.
    pub(super) is_partial: bool,
}

/// A search in progress.
struct Finder<'a> {
    client: &'a Client,
    decision: &'a str,
    checkpoint: Arc<VerifiedCheckpoint>,
    writes: BTreeMap<Seq, Subject>,
}

impl CachedResults {
    pub(super) async fn find(
        client: &Client,
        connection: &Connection,
        decision: &str,
    ) -> anyhow::Result<Self> {
        let mut finder = Finder {
            client,
            decision,
            checkpoint: client.checkpoint(None).await?,
            writes: BTreeMap::new(),
        };

        // Each source is tried only if those before it may have missed a result.
        let has_searched_nodes = is_permitted(finder.search_nodes().await)?;
        let is_covered = (has_searched_nodes
            && starts_indexing(&client.entry(Seq(0)).await?.entry))
            || finder.search_index(connection).await?
            || is_permitted(finder.scan(has_searched_nodes).await)?;

        let mut subjects = Vec::new();
        for subject in finder.writes.into_values() {
            if !subjects.contains(&subject) {
                subjects.push(subject);
            }
        }

        Ok(Self {
            subjects,
            is_partial: !is_covered,
        })
    }

    /// Adds the results from which the calls of a case were served.
    pub(super) async fn add_served(
        &mut self,
        client: &Client,
        case: &AuditTrail,
    ) -> anyhow::Result<()> {
        let calls = case
            .entries
            .iter()
            .filter_map(|event| Record::of(&event.entry));
        for call in calls.filter(|call| call.has(field::READ_SEQ)) {
            if let Some((fingerprint, Some(_))) = output_of(client, call.entry).await?
                && !self.subjects.contains(&Subject::Fingerprint(fingerprint))
            {
                self.subjects.push(Subject::Fingerprint(fingerprint));
            }
        }
        Ok(())
    }

    /// States how far the list can be relied on.
    pub(super) fn caveat(&self) -> &'static str {
        if self.is_partial {
            "the list is INCOMPLETE: results cached under version 1 of the rules are found only \
             with the right `audit`, or with `index` in the client configuration"
        } else {
            "that there are no others is not proved: `candor record find --decision ID --evidence \
             FILE` proves it"
        }
    }
}

impl Finder<'_> {
    async fn search_nodes(&mut self) -> anyhow::Result<()> {
        let search = Search {
            decision: Some(self.decision.to_owned()),
            ..Search::default()
        };
        let mut page = self.client.find_in_case(&search).await?;
        loop {
            for recorded in page.entries {
                self.add_if_matching(recorded.entry);
            }
            match page.next {
                Some(next) => page = self.client.find_more(&next).await?,
                None => return Ok(()),
            }
        }
    }

    /// Returns whether an index service is configured and has answered.
    async fn search_index(&mut self, connection: &Connection) -> anyhow::Result<bool> {
        let variable = std::env::var("CANDOR_INDEX").ok();
        let configured = connection.settings()?.index;
        let Some(endpoint) = variable.filter(|value| !value.is_empty()).or(configured) else {
            return Ok(false);
        };

        let query = IndexQuery::decision(self.decision);
        let options = IndexOptions::new(endpoint);
        let file = match self.client.index_evidence(&query, &options).await {
            Err(error @ (Error::Unavailable { .. } | Error::Rejected { .. })) => {
                eprintln!("warning: {}", escaped(&error.to_string()));
                return Ok(false);
            }
            file => file?,
        };

        for source in file.entries {
            self.add_if_matching(Entry::parse(source.line.as_bytes())?);
        }
        Ok(true)
    }

    /// Reads the ledger from its start. If the nodes were searched, stops where their index begins.
    async fn scan(&mut self, has_searched_nodes: bool) -> anyhow::Result<()> {
        let size = self.checkpoint.size();
        let last = size.last().unwrap_or_default();
        let mut range = self
            .client
            .range(Seq(0), last, Arc::clone(&self.checkpoint))?;

        let progress = output::progress_bar(size.0, "entries");
        let mut is_done = false;
        while !is_done && let Some(page) = range.page().await? {
            if progress.position() == 0 {
                eprintln!(
                    "note: no index has all results of this decision, so entries are read one by one; \
             `index` in the client configuration avoids that"
                );
            }

            progress.inc(u64::try_from(page.len()).unwrap_or(0));
            for item in page {
                if let RangeItem::Entry(line) = item {
                    let entry = Entry::parse(&line)?;
                    is_done |= has_searched_nodes && starts_indexing(&entry);
                    self.add_if_matching(entry);
                }
            }
        }

        progress.finish_and_clear();
        Ok(())
    }

    fn add_if_matching(&mut self, entry: Entry) {
        if let Body::Write(write) = &entry.body
            && write.told.decision.as_deref() == Some(self.decision)
            && entry.tenant == self.client.tenant()
            && self.checkpoint.size().covers(entry.seq)
        {
            self.writes.insert(entry.seq, entry.subject);
        }
    }
}

/// Returns whether the nodes index all writes after this entry.
fn starts_indexing(entry: &Entry) -> bool {
    match &entry.body {
        Body::Genesis(genesis) => genesis.rules >= RULES_V2,
        Body::Rules(change) => change.rules >= RULES_V2,
        _ => false,
    }
}

/// Returns `true` if a call succeeded, and `false` if the token's rights forbid it.
fn is_permitted(result: anyhow::Result<()>) -> anyhow::Result<bool> {
    let is_denial = |error: &Error| error.error_code() == Some(ErrorCode::PermissionDenied);
    match result {
        Err(error) if error.downcast_ref().is_some_and(is_denial) => Ok(false),
        result => result.map(|()| true),
    }
}
