//! The erasures that somebody must repeat: a legal hold has blocked them, or they have left candidates.

use std::sync::Arc;

use candor_client::internal::{PERSON_HOLD_PREFIX, blocked_erasures, undecided_erasures};
use candor_client::{Client, ErasureTarget, WaitingErasure};
use candor_ledger::entry::Subject;
use candor_ledger::ids::Seq;
use candor_ledger::rules::erasure_request;
use candor_ledger::time::Micros;
use candor_records::record::names;

use crate::web::page::frame::{Frame, url};
use crate::web::page::row::InboxRow;
use crate::web::page::unit::{display_name, format_time, pluralize};
use crate::web::page::view::View;
use crate::web::{Action, Console};

/// What an erasure is about.
#[derive(Clone)]
pub(super) enum Target {
    /// An identifier, or a pseudonym.
    Person(String),
    /// A case, and the roles of the contents. Without roles, it is all of them.
    Case(Subject, Vec<String>),
}

#[derive(Clone)]
pub(super) struct UnfinishedErasure {
    /// The entry by which links name it, so that no address names a person.
    pub(super) seq: Seq,
    pub(super) time: Micros,
    pub(super) target: Target,
    pub(super) reason: String,
    obstacle: Obstacle,
}

#[derive(Clone)]
enum Obstacle {
    Hold { case: String, stands: bool },
    Candidates(u64),
}

impl Target {
    pub(super) fn borrowed(&self) -> ErasureTarget<'_> {
        match self {
            Self::Person(person) => ErasureTarget::Person(person),
            Self::Case(subject, roles) => ErasureTarget::Subject(subject, roles),
        }
    }
}

/// Returns those that can be finished first.
async fn all(client: &Client) -> anyhow::Result<Vec<UnfinishedErasure>> {
    let (blocked, undecided) =
        tokio::try_join!(blocked_erasures(client), undecided_erasures(client))?;

    let mut erasures = Vec::new();
    for blocked in blocked {
        let case = names::display_subject(&blocked.subject);
        let erasure = blocked.erasure;
        erasures.push(UnfinishedErasure {
            seq: erasure.seq,
            time: erasure.time,
            target: match erasure.person {
                Some(person) => Target::Person(person),
                None => Target::Case(blocked.subject, erasure.roles),
            },
            reason: erasure.reason,
            obstacle: Obstacle::Hold {
                case: case.trim_start_matches("decision:").to_owned(),
                stands: blocked.is_held,
            },
        });
    }
    erasures.extend(undecided.into_iter().map(|erasure| UnfinishedErasure {
        seq: erasure.seq,
        time: erasure.time,
        target: Target::Person(erasure.person),
        reason: erasure.reason,
        obstacle: Obstacle::Candidates(erasure.candidates),
    }));

    erasures.sort_by_key(|erasure| matches!(erasure.obstacle, Obstacle::Hold { stands: true, .. }));
    Ok(erasures)
}

/// Returns the erasure that a link or a form names, unless it has been finished.
pub(super) async fn find(
    client: &Client,
    request: &str,
) -> anyhow::Result<Option<UnfinishedErasure>> {
    let mut erasures = all(client).await?.into_iter();
    Ok(erasures.find(|erasure| erasure.seq.to_string() == request))
}

pub(in crate::web) async fn rows(
    console: &Arc<Console>,
    view: &View,
) -> anyhow::Result<Vec<InboxRow>> {
    let mut parts = view.snapshot.parts();
    let has_erasures = parts.any(|part| part.outline.may_have_kind(&[erasure_request::KIND]));
    if !Frame::current().may(Action::Erase) || !has_erasures {
        return Ok(Vec::new());
    }

    let client = console.replica.client.clone();
    let find = async move { all(&client).await };
    let found = console.tasks.unfinished.get(String::new(), find).await?;
    Ok(found.value.iter().map(UnfinishedErasure::row).collect())
}

/// Returns the text and the URL of a link to an erasure that waited for a hold. In a joint case it
/// may be another person's than the one whose hold was lifted.
pub(super) fn next_step(erasure: &WaitingErasure) -> (String, String) {
    let requested = format_time(erasure.time);
    let text =
        format!("Repeat the erasure that was requested on {requested}, and waited for this hold");
    (text, link(erasure.seq))
}

fn link(request: Seq) -> String {
    url("/erase", &[("request", &request.to_string())])
}

impl UnfinishedErasure {
    /// Names its target without an identifier, which the ledger does not have.
    pub(super) fn describe_target(&self) -> String {
        match &self.target {
            Target::Person(_) => format!("the person of the request of {}", format_time(self.time)),
            Target::Case(Subject::Decision(id), _) => format!("the case {}", display_name(id)),
            Target::Case(subject, _) => display_name(&subject.to_string()),
        }
    }

    fn row(&self) -> InboxRow {
        let requested = format_time(self.time);
        let (case, stands) = match &self.obstacle {
            Obstacle::Hold { case, stands } => (case, *stands),
            Obstacle::Candidates(count) => {
                return InboxRow {
                    kind: "Erasure",
                    class: "bad",
                    text: format!(
                        "An erasure has left {} undecided",
                        pluralize(*count, "candidate")
                    ),
                    detail: format!("It ran on {requested}, and is incomplete."),
                    action: "Review the candidates",
                    url: link(self.seq),
                };
            }
        };

        let (class, state, action, url) = if stands {
            let page = url("/case", &[("id", case)]);
            (
                "neutral",
                "A legal hold still blocks it.",
                "Open the case",
                page,
            )
        } else {
            let state = "The hold is lifted, so it must be repeated.";
            ("bad", state, "Erase again", link(self.seq))
        };
        InboxRow {
            kind: "Erasure",
            class,
            text: if case.starts_with(PERSON_HOLD_PREFIX) {
                "An erasure has not reached a person's cases".to_owned()
            } else {
                format!("An erasure has not reached the case {}", display_name(case))
            },
            detail: format!("Requested on {requested}. {state}"),
            action,
            url,
        }
    }
}
