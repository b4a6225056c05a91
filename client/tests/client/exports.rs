//! Imports every public name, including the former ones, so that removing one fails to compile. Add
//! new names here, and never remove any.
#![expect(unused_imports, reason = "the test is that they exist")]

use candor_client::operator::{Operator as _, is_settled, messages};
use candor_client::{
    ATTEMPT_TIMEOUT, About, AsOf, AttestSigner, Attested, AuditTrail, Blamed, CONFIG_VARIABLE,
    ChangeOptions, Client, ClientBuilder, ComplianceReport, Config, ConfigError,
    ContradictingEntry, Counts, DEV_CONFIG, Error, Fault, Fields, FieldsWithParameters,
    FingerprintFields, FromOutput, GetOptions, HARDWARE_UNDISCLOSED, Historical, HistoricalValue,
    Located, Lookup, MAX_AGE, Misbehaviour, Missed, Moment, OpenError, Operator, ParameterValue,
    Parameters, PastTrail, RangeItem, RangeReader, Recorded, ResultOnlyFields, Revoked, Sealed,
    SemanticFields, SetItem, SetOptions, Source, Surroundings, TIMEOUT, TenantKey, TenantKeyError,
    Then, TrailEntry, Unproven, Verified, VerifiedCheckpoint, WaitFor, find_config, prompt_hash,
};
use candor_client::{
    CacheMiss, Deduplicator, EndpointPenalty, Environment, Found, Metadata, Provenance,
    RangeBoundary, Repeats, SearchPage, is_cut_short, is_truncated,
};
use candor_client::{ErrorCode, Gap, KeyError, KeyRing};

#[test]
fn the_former_method_names_still_exist() {
    let _ = (
        AuditTrail::contents_left,
        Client::blamed,
        Client::present_policy,
        Client::recorded_as,
        ClientBuilder::surroundings,
        Historical::then,
        Operator::within,
        Repeats::find,
        Repeats::forget,
        SetOptions::finished,
        Source::among,
        Source::kept_note,
        Source::turn,
        Source::within,
        <Verified>::about,
        Surroundings::real().with_wall(|| candor_test_support::mock::START),
    );
}
