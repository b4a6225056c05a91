//! Imports every public name, including the former ones, so that removing one fails to compile. Add
//! new names here, and never remove any.
#![expect(unused_imports, reason = "the test is that they exist")]

use candor_client::operator::{Operator as _, is_settled, messages};
use candor_client::{
    ATTEMPT_TIMEOUT, AsOf, AttestSigner, Attested, AuditTrail, Blamed, CONFIG_VARIABLE,
    ChangeOptions, Client, ClientBuilder, ComplianceReport, Config, ConfigError,
    ContradictingEntry, Counts, DEV_CONFIG, Environment, Error, Fault, Fields,
    FieldsWithParameters, FingerprintFields, FromOutput, GetOptions, HARDWARE_UNDISCLOSED,
    Historical, HistoricalValue, Located, Lookup, MAX_AGE, Misbehaviour, Missed, Moment, OpenError,
    Operator, ParameterValue, Parameters, PastTrail, Provenance, RangeItem, RangeReader, Recorded,
    ResultOnlyFields, Revoked, Sealed, SemanticFields, SetItem, SetOptions, Source, TIMEOUT,
    TenantKey, TenantKeyError, Then, TrailEntry, Unproven, Verified, VerifiedCheckpoint, WaitFor,
    find_config, prompt_hash,
};
use candor_client::{
    CacheMiss, Deduplicator, EndpointPenalty, Environment, Found, Metadata, Provenance,
    RangeBoundary, SearchPage, is_truncated,
};

#[test]
fn the_former_method_names_still_exist() {
    let _ = (
        AuditTrail::remaining_contents,
        Client::blamed,
        Client::current_policy,
        Client::ledger_fields,
        ClientBuilder::surroundings,
        Historical::then,
        Operator::with_environment,
        Deduplicator::find,
        Deduplicator::forget,
        SetOptions::finished,
        Source::with_endpoints,
        Source::stored_note,
        Source::turn,
        Source::with_environment,
        <Verified>::about,
        Environment::real().with_clock(|| crate::mock::START),
    );
}
