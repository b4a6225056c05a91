//! Programs written against former names still compile.

use candor_ledger::entry::{State, SubjectState};
use candor_ledger::fold::{CodecError, Decision, FoldError, HistoryError};
use candor_ledger::rules::{EvolveError, PastError, Ruling};
use candor_ledger::signature::KeySet;
use candor_ledger::{codec, fold, rules};

#[test]
fn an_older_name_means_what_has_the_new_one() {
    let _: [fn(Decision) -> Ruling; 1] = [|ruling| ruling];
    let _: [fn(FoldError) -> EvolveError; 1] = [|error| error];
    let _: [fn(HistoryError) -> PastError; 1] = [|error| error];
    let _: [fn(CodecError) -> codec::Malformed; 1] = [|error| error];
    let _: fn(&fold::LogState) -> bool = rules::LogState::is_unsealed;
    let _: fn(&KeySet) -> u16 = KeySet::suite;
    assert_eq!(State::Active, SubjectState::Active);
}
