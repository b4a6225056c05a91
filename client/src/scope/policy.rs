//! The table that says what each verb does with each kind of link.
//!
//! A link is declared together with its row, so it cannot exist without a rule for every verb. The
//! tables in `docs/reference/ids.md` are generated from it.

use super::candidate::CandidateReason;

#[cfg(test)]
mod reference;

/// What somebody does with an ID or a person. The order is that of the table's columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// Adds a review or an outcome.
    Record,
    /// Lists the records that have an ID.
    Find,
    /// Shows timelines, or searches by a decision ID.
    Show,
    /// Writes an evidence file.
    Evidence,
    /// Makes a report on a case, or its transcript.
    Report,
    /// Retracts the records of a case.
    Retract,
    /// Puts a case under a legal hold.
    Hold,
    /// Erases a case.
    Erase,
    /// Erases only some roles of it.
    EraseRoles,
    /// Keeps or erases contents by a rule.
    Retention,
    /// Removes entries by a rule.
    Expiry,
    /// Answers a person's access request.
    Access,
    /// Puts a person under a legal hold.
    HoldPerson,
    /// Erases a person.
    ErasePerson,
}

/// What a verb does with the records behind a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// Covers them too.
    Follow,
    /// Leaves them alone, and acts on its own records only once those are due too.
    Wait,
    /// Leaves them alone, and names them.
    List,
    /// Does nothing at all, and asks for a choice.
    Refuse,
    /// Does not look for them.
    Ignore,
}

const VERBS: usize = Verb::ErasePerson.column() + 1;

const F: Rule = Rule::Follow;
const W: Rule = Rule::Wait;
const L: Rule = Rule::List;
const R: Rule = Rule::Refuse;
const I: Rule = Rule::Ignore;

macro_rules! links {
    ($($(#[doc = $text:literal])+ $name:ident [$($rule:ident)+])+) => {
        /// A way in which an ID, a person or a case leads to records. The first sentence of each
        /// describes those records, and the rest is an example.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Link {
            $($(#[doc = $text])+ $name,)+
        }

        impl Link {
            #[cfg(test)]
            const DESCRIBED: &[(Self, &str)] = &[$((Self::$name, concat!($($text),+))),+];

            const fn row(self) -> [Rule; VERBS] {
                match self {
                    $(Self::$name => [$($rule),+],)+
                }
            }
        }
    };
}

links! {
    //                     record    show      report    hold      roles     expiry    hold person
    //                     |    find |    evid.|    retr.|    erase|    reten.    access    erase person

    /// The ID's own case. You added the decision `loan-17`.
    Own                   [F    F    F    F    F    F    F    F    F    F    F    I    I    I]
    /// The chat that has the ID as its session's, under any tenant key. You sent `x-session-id: chat-17`.
    Session               [F    F    F    F    F    F    F    F    F    F    F    I    I    I]
    /// Such a chat, if its case also has calls of other sessions. Two sessions were sent with one
    /// `x-candor-decision`.
    MixedSession          [F    F    F    R    R    F    F    F    F    F    F    I    I    I]
    /// The chat of the calls that have the ID as their trace's. A gateway's response had it in
    /// `x-candor-decision`.
    Trace                 [F    F    F    F    F    F    F    F    F    F    F    I    I    I]
    /// The case of one call that has the ID. It is the completion's `id`, or a unique `x-request-id`.
    Call                  [F    I    F    F    F    I    F    L    L    F    F    I    I    I]
    /// The same, if a stray has the ID too. A review stayed under `chatcmpl-9f2c`.
    ReviewedCall          [F    I    F    F    F    I    F    R    R    F    F    I    I    I]
    /// The reviews and outcomes that were added under the ID, and joined a chat. You added a review
    /// under `chatcmpl-9f2c`.
    Joined                [I    F    F    F    F    F    F    I    I    I    I    I    I    I]
    /// The same, if a decision has got the ID since. A review under `loan-18` joined a clerk's chat
    /// before the loan was recorded.
    JoinedEarlier         [I    F    F    L    L    L    F    L    L    I    I    I    I    I]
    /// A chat of the same person or of nobody, beside a decision that has the ID. The applicant
    /// asks about her loan with `x-session-id: loan-18`.
    Namesake              [I    F    F    L    L    L    F    F    F    I    I    I    I    I]
    /// Such a chat of somebody else. A clerk asks about that loan with `x-session-id: loan-18`.
    StrangersNamesake     [I    F    F    L    L    L    F    L    L    I    I    I    I    I]
    /// Several cases that may be different people's. Ann and Bo both sent `x-session-id: 1`.
    Several               [L    F    F    R    R    R    F    R    R    F    F    I    I    I]
    /// The spans and calls beneath a case's span. An agent's span names `claim-8`, and arrives
    /// after its model call.
    Span                  [I    F    F    F    F    F    F    F    F    F    F    F    F    F]
    /// The same, in a trace that other cases share. One batch handles `claim-8` and `claim-9`.
    SharedSpan            [I    F    F    R    R    F    F    F    F    F    F    F    F    F]

    /// The cases that name the person. You sent `x-candor-person: ann`.
    Person                [I    I    I    I    I    I    I    I    I    I    I    F    F    F]
    /// The cases that name the person's ID in lower case, in upper case, or capitalised. You erase
    /// `anna`, and a record has `Anna`.
    OtherSpelling         [I    I    I    I    I    I    I    I    I    I    I    L    F    L]
    /// A record that has the person's ID only in its input, a further field, or a batch file. A logger's
    /// input has `customer_id`, or `employee_id` stands beside `user_id`.
    Mention               [I    I    I    I    I    I    I    I    I    I    I    L    F    L]
    /// The other cases of a case's person. Ann complains in one chat, and is answered in the next.
    OtherCase             [I    I    I    I    I    I    L    I    I    I    I    I    I    I]
    /// A stray under the ID of one of its calls. A review stayed under `chatcmpl-9f2c`.
    CallStray             [I    I    F    F    F    I    F    F    I    F    W    F    F    F]
    /// A stray under the ID of its session or trace. A review stayed under `chat-17`.
    SessionStray          [I    I    F    L    F    I    F    F    I    F    W    F    F    F]
    /// A stray whose ID also leads to other chats. Ann and Bo both sent `x-session-id: 1`, and a
    /// review has that ID.
    SharedStray           [I    I    L    L    L    I    F    L    I    L    L    L    F    L]
    /// A decision that names nobody, under the unique ID of its session. Your program records its
    /// result under the chat's UUID.
    SessionDecision       [I    I    I    I    I    I    I    I    I    I    I    F    F    F]
    /// The same under an ID that strangers may share. The decision `18` and Ann's session `18`.
    SharedSessionDecision [I    I    I    I    I    I    I    I    I    I    I    L    F    L]
    /// The turns that only equal text ties to the person's, without a fork. Ann names herself in
    /// her third turn, and sends no session ID.
    GuessedTurn           [I    I    F    F    F    F    F    F    F    F    F    L    F    F]
    /// The turns of the same case before a fork, or beyond it. Ann and a stranger both continue
    /// one answer.
    Fork                  [I    I    F    F    F    F    F    L    L    F    F    L    F    L]
    /// A case that names nobody, and has the same beginning or session ID. Ann's second turn was
    /// recorded apart from her first.
    Branch                [I    I    I    I    I    I    F    L    L    I    I    L    F    L]
    /// A nearby call that names nobody, and repeats the words. A second model writes a title for
    /// Ann's chat.
    Quotation             [I    I    I    I    I    I    L    I    I    I    I    L    L    L]
    /// A call of the same seconds whose text cannot be read. It was sent compressed in an unknown way.
    Unreadable            [I    I    I    I    I    I    I    I    I    I    I    L    I    L]
    /// The upload of a file that its calls refer to. Ann's request has `file-8ax`.
    Upload                [I    I    I    I    I    I    F    F    I    I    I    F    F    F]
    /// The same, if a call that names nobody uses the file too. A summary of `file-8ax` was requested.
    SharedUpload          [I    I    I    I    I    I    F    L    I    I    I    L    F    L]
    /// The same, if another person uses it. Ann and Bo both ask about one handbook.
    OthersUpload          [I    I    I    I    I    I    F    L    I    I    I    I    F    L]
    /// The cached outputs that it has written or got. Ann's answer is cached for an hour.
    Output                [I    I    I    I    I    I    F    F    I    F    F    F    F    F]
    /// The other cases that got such an output, and keep no copy of it. Bo got Ann's cached answer
    /// without `keep_answers`.
    Recipient             [I    I    I    I    I    I    I    L    I    W    I    I    I    L]
    /// The copies of an output that is named by its fingerprint, in the calls that got it and in their
    /// later turns. You erase an answer that has leaked a secret.
    AnswerCopy            [I    I    I    I    I    I    I    F    I    I    I    I    I    I]
    /// The case that computed an answer which it got from the cache, and did not store. Bo got
    /// Ann's cached answer.
    Source                [I    I    I    I    I    I    F    I    I    I    I    I    F    I]
    /// A span or tool call in another case that has the ID of one of its calls. An MCP session
    /// serves many people.
    Copy                  [I    I    I    I    I    I    L    F    I    I    I    F    L    F]
    /// A span without such an ID that has the same answer and time. Your tracing library leaves out
    /// the completion's `id`.
    LikelyCopy            [I    I    I    I    I    I    I    F    I    I    I    L    I    F]
    /// The rest of its trace, if nobody else is in that. A retrieval's span was recorded in the
    /// trace's case.
    RestOfTrace           [I    I    I    I    I    I    F    F    I    I    I    F    F    F]
    /// The records that name nobody in a trace that others share. One batch handles Ann and Bo.
    SameTrace             [I    I    I    I    I    I    I    L    I    I    I    L    I    L]
    /// A decision that names nobody, and was made inside one about the person. A fraud score
    /// within Ann's loan decision.
    Nested                [I    I    I    I    I    I    I    I    I    I    I    F    F    F]
    /// Such a decision that names somebody else. Her guarantor's score.
    OthersNested          [I    I    I    I    I    I    I    I    I    I    I    I    I    L]
}

impl Verb {
    #[expect(
        clippy::as_conversions,
        reason = "a discriminant has no other conversion"
    )]
    const fn column(self) -> usize {
        self as usize
    }

    /// Returns the table's cell.
    pub fn rule(self, link: Link) -> Rule {
        let rule = link.row().into_iter().nth(self.column());
        rule.expect("invariant: a row has a rule for each verb")
    }

    /// Whether the verb covers the records behind a link.
    pub fn follows(self, link: Link) -> bool {
        self.rule(link) == Rule::Follow
    }

    /// Whether any of these links is worth a search.
    pub(crate) fn heeds(self, links: &[Link]) -> bool {
        links.iter().any(|link| self.rule(*link) != Rule::Ignore)
    }

    /// Whether a legal hold stops the verb, and so shields what the held case leads to.
    pub(crate) fn stops_at_holds(self) -> bool {
        matches!(self, Self::Erase | Self::EraseRoles | Self::ErasePerson)
    }
}

impl Link {
    /// Returns the link of a candidate that a survey has found.
    pub(crate) fn of_candidate(reason: CandidateReason) -> Self {
        match reason {
            CandidateReason::SameCase => Self::Fork,
            CandidateReason::Branch | CandidateReason::SameSession => Self::Branch,
            CandidateReason::SameTrace => Self::SameTrace,
            CandidateReason::Unreadable => Self::Unreadable,
            CandidateReason::Review => Self::SharedStray,
            CandidateReason::OtherSpelling => Self::OtherSpelling,
            CandidateReason::Mention => Self::Mention,
            CandidateReason::Quotation
            | CandidateReason::ListedBefore
            | CandidateReason::File
            | CandidateReason::Recording => Self::Quotation,
        }
    }

    /// Whether it leads to reviews or outcomes that stayed under the ID of their chat.
    pub(crate) fn is_stray(self) -> bool {
        matches!(
            self,
            Self::CallStray | Self::SessionStray | Self::SharedStray
        )
    }

    /// Whether the records behind it only repeat or accompany others, so that their links add nothing.
    pub(crate) fn is_leaf(self) -> bool {
        matches!(
            self,
            Self::AnswerCopy
                | Self::Copy
                | Self::LikelyCopy
                | Self::RestOfTrace
                | Self::Source
                | Self::Upload
        )
    }
}
