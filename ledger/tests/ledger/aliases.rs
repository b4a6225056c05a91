//! Programs written against former names still compile.

use candor_ledger::entry::{State, SubjectState};
use candor_ledger::export::check;
use candor_ledger::fold::{CodecError, Decision, FoldError, HistoryError};
use candor_ledger::rules::{EvolveError, PastError, Ruling};
use candor_ledger::signature::KeySet;
use candor_ledger::{codec, entry, escape, evidence, fold, policy, rules, shown, verify};

#[test]
fn former_names_are_aliases_of_the_current_ones() {
    let _: [fn(Decision) -> Ruling; 1] = [|ruling| ruling];
    let _: [fn(FoldError) -> EvolveError; 1] = [|error| error];
    let _: [fn(HistoryError) -> PastError; 1] = [|error| error];
    let _: [fn(CodecError) -> codec::Malformed; 1] = [|error| error];
    let _: fn(&fold::LogState) -> bool = rules::LogState::is_unsealed;
    let _: fn(&KeySet) -> u16 = KeySet::suite;
    assert_eq!(State::Active, SubjectState::Active);
}

#[test]
fn renamed_types_and_functions_keep_their_former_names() {
    let _: [fn(entry::Told) -> entry::Metadata; 1] = [|value| value];
    let _: [fn(evidence::ShownEntry) -> evidence::EvidenceEntry; 1] = [|value| value];
    let _: [fn(evidence::ShownValue) -> evidence::EvidenceValue; 1] = [|value| value];
    let _: [fn(verify::Question) -> verify::ExpectedEvidence; 1] = [|value| value];
    let _: [fn(check::ExportQuestion) -> check::ExpectedExport; 1] = [|value| value];
    let _: [fn(policy::Vouched) -> policy::NodeCosignature; 1] = [|value| value];
    let _: [fn(policy::Witnessed) -> policy::WitnessCosignature; 1] = [|value| value];
    let _: [fn(fold::Answer) -> rules::Response; 1] = [|value| value];
    let _: [fn(fold::Answered) -> rules::RecordedResponse; 1] = [|value| value];
    let _: [fn(fold::Held) -> rules::StoredResult; 1] = [|value| value];
    let _: [fn(fold::PastTeller) -> rules::PastBuilder; 1] = [|value| value];
    let _: [fn(fold::Standing) -> rules::ResultStatus; 1] = [|value| value];
    let _: [fn(fold::Ticked) -> rules::TickSummary; 1] = [|value| value];

    let text: shown::Shown<'_> = shown::shown("a\n");
    assert_eq!(text, escape::escaped("a\n"));
    let finding = verify::Finding::new(verify::Fault::Tampered, "code", "place", "problem");
    assert_eq!(finding.clone().but(1, 2), finding.diff(1, 2));
}
