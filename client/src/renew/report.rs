//! Renews a report, and the evidence files that it carries.

use candor_ledger::anchoring::OutsideProofs;
use candor_ledger::evidence::EvidenceFile;
use candor_ledger::head::Head;
use candor_ledger::ids::Seq;
use candor_macros::compiled_once;
use candor_report::{Bundle, Span};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::{CONCURRENCY, cannot_renew};
use crate::anchor::AnchorOptions;
use crate::client::Client;
use crate::error::Error;

impl Client {
    /// Like [`Client::renew_index_evidence`], for the page of a report. The result has the same
    /// scope, entries and layout. The old page's text is not read: verify it first. If it has a
    /// receipt, the renewal is recorded under the caller's name, and gets its own, which names the first.
    ///
    /// # Errors
    /// See [`Client::renew_index_evidence`].
    #[compiled_once]
    pub async fn renew_report(
        &self,
        page: &str,
        anchors: Option<&AnchorOptions>,
    ) -> Result<String, Error> {
        let mut bundle = Bundle::parse(page).map_err(cannot_renew)?;
        if bundle.has_case_file() {
            return Err(cannot_renew(
                "its case file is bound to its checkpoint: make the report again",
            ));
        }

        // The ledger must have the old receipt, or a renewal would make an edited report a signed one.
        let issued = bundle.take_receipt().map_err(cannot_renew)?;
        if let Some(entry) = &issued
            && self.receipt(entry.seq).await?.entry != *entry
        {
            return Err(cannot_renew("its receipt is not in this ledger"));
        }

        let dates = bundle.dates(None);
        let old = Head::parse_prefix(&bundle.note).map_err(cannot_renew)?;
        let outside = OutsideProofs::parse(bundle.outside.as_bytes()).map_err(cannot_renew)?;
        let checkpoint = self.checkpoint(None).await?;
        let tree = Head::of(checkpoint.checkpoint());

        let first = bundle.spans.iter().map(Span::start).min();
        let spans = bundle
            .spans
            .iter_mut()
            .map(|span| self.renew_span(span, &old.origin, &tree));
        let spans = stream::iter(spans.collect::<Vec<_>>()).buffered(CONCURRENCY);
        let last = spans.try_collect::<Vec<_>>().await?.into_iter().max();
        let entries = first.unwrap_or_default()..=last.unwrap_or_default();

        let changes = self.membership_changes(&checkpoint).await?;
        let options = anchors.map(|anchors| anchors.clone().for_dates(dates));
        bundle.outside = self
            .renew_outside(&checkpoint, &changes, entries, &outside, options.as_ref())
            .await?
            .render();
        bundle.note = checkpoint.note().encode();
        let texts = changes
            .iter()
            .map(|change| String::from_utf8(change.encode()));
        bundle.changes = texts.collect::<Result<_, _>>().map_err(cannot_renew)?;

        for attached in bundle.unverified.attachments.values_mut() {
            let old = EvidenceFile::parse(attached.as_bytes()).map_err(cannot_renew)?;
            *attached = self.renew_evidence_file(&old, anchors).await?.render();
        }
        if let Some(issued) = issued {
            let first = bundle.first_issue_entry().unwrap_or(issued);
            bundle.set_first_issue(&self.sealed_receipt(first.seq, &checkpoint).await?);
            self.issue_report(&mut bundle, anchors).await?;
        }
        bundle.render().map_err(cannot_renew)
    }

    /// Gives a span its path to the checkpoint, and returns its last position.
    async fn renew_span(
        &self,
        span: &mut Span,
        origin: &str,
        checkpoint: &Head,
    ) -> Result<Seq, Error> {
        let tree = span
            .tree()
            .ok_or_else(|| cannot_renew("a span is malformed"))?;
        let old = Head::new(origin, tree.size(), tree.root());
        span.set_path(&self.renew_path(&old, checkpoint).await?);
        Ok(old.size.last().unwrap_or_default())
    }
}
