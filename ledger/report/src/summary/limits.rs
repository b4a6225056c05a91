//! The short forms of the caveats that verdicts routinely have.
//!
//! A sentence that is not listed here keeps its wording, and comes first: a new caveat is never
//! lost among the routine ones. Sentences are recognised by their start, which no file controls.

use candor_ledger::contents::UNBOUND_CAVEAT;
use candor_ledger::verify::{NOT_AUDITED, ROTATED};

use crate::caveats;

/// How much a limit can change the meaning of an answer. The weightiest sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Weight {
    /// It has no short form, so its weight is unknown.
    Unusual,
    /// It is particular to this file or question.
    Particular,
    /// Every verdict on this kind of file has it.
    Usual,
    /// Every verdict has it.
    Technical,
}

const CRYPTOGRAPHY: &str = "flaws in the cryptography";
const ELSEWHERE: &str = "entries made later or under another name, and what was never recorded";
const TRUE_AND_ALL: &str = "whether the records are true, and what was never recorded";

#[rustfmt::skip]
const SHORT_FORMS: &[(&str, Weight, &str)] = &[
    ("the file does not show the tenant's keys", Weight::Particular, "entries under another tenant key"),
    ("entries with a keyed person that name no", Weight::Particular, "entries that name no key, if they used another"),
    ("a keyed pseudonym covers one key and one", Weight::Particular, "the person's other pseudonyms"),
    ("no key was checked, so nothing shows", Weight::Particular, "whether the pseudonym is this person's"),
    ("nothing shows that your pseudonym is", Weight::Particular, "whether the pseudonym is this person's"),
    ("entries with a name in place of a pseudonym", Weight::Usual, "the name itself, if a gRPC client stored it under 0.1.0"),
    ("entries made without the tenant key are not", Weight::Particular, "entries made without the tenant key"),
    ("entries made with a tenant key are not", Weight::Particular, "entries made with a tenant key"),
    ("that a case has no further records", Weight::Particular, "records of these cases that do not name the person"),
    ("that a model has no later events", Weight::Particular, "later approvals or withdrawals of the models"),
    (caveats::PSEUDONYM_UNCHECKED, Weight::Particular, "whether the pseudonym is this person's"),
    (caveats::APPROVERS_UNCHECKED, Weight::Particular, "whether the approvers were entitled"),
    ("the newest entry is not sealed yet", Weight::Particular, "the newest entry, which is not sealed"),
    (caveats::UNPROVED_TEXTS, Weight::Particular, "texts marked \"Not verified\""),
    (caveats::STATEMENTS_TRUE, Weight::Particular, "whether what the issuer stated is true"),
    (caveats::NO_GENESIS, Weight::Particular, "whether this is the ledger that your policy pins"),
    ("records that state the fingerprint in upper case", Weight::Usual, "fingerprints that were recorded in upper case"),
    ("`all` means all that was recorded", Weight::Usual, ELSEWHERE),
    ("anything that was recorded after", Weight::Usual, ELSEWHERE),
    ("that a decision occurred when its record says", Weight::Usual, "when the decisions really occurred"),
    ("that no event outside this report belongs", Weight::Usual, "how the period's other events were sorted"),
    ("that a gateway observed a call", Weight::Usual, "whether a gateway really observed the calls"),
    ("the contents, such as prompts", Weight::Usual, "the decrypted contents"),
    ("the sections marked \"Not verified\"", Weight::Usual, "sections marked \"Not verified\""),
    ("the evidence files that single cases link to", Weight::Usual, "linked evidence files"),
    (caveats::CHECKPOINT_ONLY, Weight::Usual, "any entry, and whether the ledger still extends it"),
    (caveats::HEAD_ONLY, Weight::Usual, "any entry"),
    (caveats::ANCHORS_ONLY, Weight::Usual, "whether the ledger matches them, and later anchors"),
    (caveats::FEED_ONLY, Weight::Usual, "later entries, and the ledger's rules"),
    ("the ledger's rules were not fully replayed", Weight::Usual, "the ledger's rules"),
    ("this check does not prove that an output", Weight::Usual, "whether the records are true"),
    ("this check does not disclose the outputs", Weight::Usual, TRUE_AND_ALL),
    ("this audit does not prove that outputs", Weight::Usual, TRUE_AND_ALL),
    ("each inclusion proof relies on", Weight::Technical, CRYPTOGRAPHY),
    ("an export relies on SHA-256", Weight::Technical, CRYPTOGRAPHY),
    ("a full replay relies on both", Weight::Technical, CRYPTOGRAPHY),
    (UNBOUND_CAVEAT, Weight::Usual, "a writer's second key for contents of unusual media types"),
    (NOT_AUDITED, Weight::Technical, CRYPTOGRAPHY),
];

/// Caveats that limit nothing, or that another line of the summary states.
const STATED_OTHERWISE: &[&str] = &[
    ROTATED,
    "the membership changed: your policy was extended",
    "members that are not in your policy signed",
    "a root in this range was compared",
    "the head outside.heads[",
    caveats::NO_RECEIPT,
    caveats::OLDER_RULES,
    caveats::OVERRIDE_OMITTED,
    "the file chose the ",
    caveats::SCOPE_UNSTATED,
    caveats::TENANT_UNSTATED,
    "the tenant is not strict, so",
];

/// Returns the weight and the short form of a caveat, or `None` if the summary needs neither.
pub(super) fn shorten(caveat: &str) -> Option<(Weight, String)> {
    let is_housekeeping = caveat.starts_with("the entries from ")
        && caveat.ends_with("they only record seals, anchors and reads of the ledger");
    if is_housekeeping
        || STATED_OTHERWISE
            .iter()
            .any(|start| caveat.starts_with(start))
    {
        return None;
    }

    match SHORT_FORMS
        .iter()
        .find(|(start, ..)| caveat.starts_with(start))
    {
        Some(&(_, weight, short_form)) => Some((weight, short_form.to_owned())),
        None => Some((Weight::Unusual, caveat.to_owned())),
    }
}
