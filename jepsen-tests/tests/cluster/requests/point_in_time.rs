//! Point-in-time lookups return what earlier gets returned, only to auditors, and each appends an
//! entry.

use std::time::Duration;

use candor_client::{
    ChangeOptions, Client, Error, FingerprintFields, GetOptions, Lookup, Moment, PastLookup,
    PastOutcome, ResultOnlyFields,
};
use candor_jepsen::harness::directories::{flip_bit, list_files};
use candor_jepsen::harness::{Cluster, Setup};
use candor_jepsen::workload::{TTL, fields};
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{Body, Entry, MissReason, Model, Op, Subject};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_node::api::principal::Right;

/// Longer than the frame header that precedes a value in a pack.
const FIRST: &str = "the first output, which is long enough for a byte of it to be flipped";
/// An offset inside the first value of a pack.
const IN_FIRST: usize = 60;
/// A TTL within which a result can be read back, even on a busy machine.
const SHORT: Duration = Duration::from_secs(3);

/// The result of a get and its position in the ledger.
struct Observation {
    about: Fingerprint,
    seq: Seq,
    time: Micros,
    result: Result<Vec<u8>, MissReason>,
}

fn clients(cluster: &Cluster) -> [Client; 4] {
    ["service-a", "inspector", "reader", "service-g"].map(|actor| cluster.client(actor).unwrap())
}

async fn observation(client: &Client, about: &FingerprintFields) -> Observation {
    let result = client.get(about, GetOptions::default()).await.unwrap();
    let (seq, result) = match result {
        Lookup::Hit(hit) => (hit.provenance().read_seq, Ok(hit.into_value().to_vec())),
        Lookup::Miss(missed) => (missed.seq, Err(missed.reason)),
    };
    let read = client.receipt(seq).await.unwrap();
    Observation {
        about: client.fingerprint(about).unwrap(),
        seq,
        time: read.entry.time,
        result,
    }
}

/// Takes a result through miss, set, expiry, set, revocation, reinstatement, supersession and model
/// supersession, with a get after each step.
async fn run_lifecycle(client: &Client) -> Vec<Observation> {
    let about = fields("asked");
    let other = fields("other");
    let [one, two] = [&about, &other].map(|fields| client.fingerprint(fields).unwrap());
    let options = ChangeOptions::default();
    let hash = sha3_256(b"second");
    let mut all = vec![observation(client, &about).await];
    client.set_attested(&about, FIRST, SHORT).await.unwrap();
    all.push(observation(client, &about).await);
    tokio::time::sleep(SHORT).await;
    all.push(observation(client, &about).await);
    client.set_attested(&about, "second", TTL).await.unwrap();
    all.push(observation(client, &about).await);

    let revoked = client.revoke(one, hash, "wrong", options).await;
    revoked.unwrap();
    all.push(observation(client, &about).await);
    let back = client
        .reinstate(one, hash, "right after all", options)
        .await;
    back.unwrap();
    all.push(observation(client, &about).await);
    client.set_attested(&other, "better", TTL).await.unwrap();
    all.push(observation(client, &other).await);
    client.supersede(one, two, "better", options).await.unwrap();
    all.push(observation(client, &about).await);

    let [from, to] = ["1", "2"].map(|version| Model {
        name: "model".to_owned(),
        version: version.to_owned(),
    });
    let gone = client.supersede_model(&from, &to, "retired", options).await;
    gone.unwrap();
    all.push(observation(client, &other).await);
    all
}

fn assert_matches(then: &PastOutcome, observation: &Observation) {
    match (then, &observation.result) {
        (PastOutcome::Value(value), Ok(bytes)) => assert_eq!(value.bytes, bytes[..]),
        (PastOutcome::Nothing(reason), Err(expected)) => assert_eq!(reason, expected),
        (then, result) => panic!("{then:?}, but the get returned {result:?}"),
    }
}

/// Looks up each step by the size before its get, by the size including it, and by its time.
async fn look_up_each_step(inspector: &Client, all: &[Observation]) -> Vec<PastLookup> {
    let mut responses = Vec::new();
    for observation in all {
        let before = Moment::After(Seq(observation.seq.0 - 1));
        for moment in [
            before,
            Moment::After(observation.seq),
            Moment::At(observation.time),
        ] {
            let response = inspector
                .get_as_of(observation.about, moment)
                .await
                .unwrap();
            assert_matches(response.outcome(), observation);
            assert_eq!(response.fingerprint(), observation.about);
            assert!(response.read().sealed.is_some());
            assert!(
                response.past().next.is_some(),
                "the lookup itself must be an event"
            );

            let size = response.size().0;
            match moment {
                Moment::After(seq) => assert_eq!(size, seq.0 + 1),
                Moment::At(time) => {
                    assert!(size > observation.seq.0);
                    assert_eq!(response.time(), time);
                }
            }
            responses.push(response);
        }
    }
    responses
}

/// Checks the rejections: non-auditors, the future, and other tenants' times.
async fn refuses(cluster: &Cluster, all: &[Observation], record: Fingerprint) {
    let [service, inspector, reader, other] = clients(cluster);
    let about = all[0].about;
    let last = all.last().unwrap();
    let refused = async |client: &Client, about, moment| match client
        .get_as_of(about, moment)
        .await
        .unwrap_err()
    {
        Error::Rejected { code, field, .. } => (code, field.unwrap_or_default()),
        error => panic!("{error:?}"),
    };
    let is = |code: &str, field: &str| (code.to_owned(), field.to_owned());
    let past = Moment::After(last.seq);
    assert_eq!(
        refused(&reader, about, past).await,
        is("PERMISSION_DENIED", "")
    );

    let future = Moment::At(Micros(last.time.0 + 3_600_000_000));
    for (moment, field) in [
        (Moment::After(Seq(1_000_000)), "size"),
        (Moment::After(Seq(u64::MAX)), "size"),
        (Moment::At(Micros(0)), "time"),
        (future, "time"),
    ] {
        let result = refused(&inspector, about, moment).await;
        assert_eq!(result, is("INVALID_FIELD", field), "{moment:?}");
    }

    assert_eq!(refused(&reader, record, past).await.0, "PERMISSION_DENIED");

    // Another tenant learns neither an entry's time nor that the results exist.
    assert_eq!(
        refused(&other, about, past).await,
        is("ENTRY_NOT_FOUND", "size")
    );
    other
        .get(&fields("asked"), GetOptions::default())
        .await
        .unwrap();

    let response = other.get_as_of(about, Moment::At(last.time)).await.unwrap();
    assert_eq!(
        response.outcome(),
        &PastOutcome::Nothing(MissReason::Absent)
    );
    let never = service.fingerprint(&fields("never")).unwrap();
    let response = inspector.get_as_of(never, past).await.unwrap();
    assert_eq!(
        response.outcome(),
        &PastOutcome::Nothing(MissReason::Absent)
    );
}

/// Checks that every response has its entry.
fn recorded(entries: &[Entry], responses: &[PastLookup]) {
    let is_lookup = |entry: &&Entry| entry.op() == Op::CacheReadAsOf && entry.actor == "inspector";
    assert!(entries.iter().filter(is_lookup).count() >= responses.len());
    for response in responses {
        let entry = &entries[usize::try_from(response.read().seq().0).unwrap()];
        let Body::ReadAsOf(body) = &entry.body else {
            panic!("entry {} is {}", entry.seq, entry.op());
        };

        assert_eq!(*entry, response.read().entry);
        assert_eq!(
            (entry.tenant.as_str(), entry.actor.as_str()),
            ("acme", "inspector")
        );
        assert_eq!(entry.subject, Subject::Fingerprint(response.fingerprint()));
        assert_eq!(body.as_of, response.size());

        let last = &entries[usize::try_from(body.as_of.0 - 1).unwrap()];
        match body.time {
            None => assert_eq!(response.time(), last.time),
            Some(time) => {
                let next = &entries[usize::try_from(body.as_of.0).unwrap()];
                assert!(
                    last.time <= time && time < next.time,
                    "{time}: {}",
                    body.as_of
                );
                assert_eq!(response.time(), time);
            }
        }
    }
}

/// A value that one node lost is fetched from another. One that all lost is reported as not kept.
async fn loses_the_first_value(cluster: &Cluster, inspector: &Client, observation: &Observation) {
    let damage = |node| {
        let folder = cluster.folder(node).join("values");
        let file = list_files(&folder).unwrap().into_iter().next().unwrap();
        flip_bit(&folder.join(file), IN_FIRST).unwrap();
    };
    let leader = cluster.leader().await.unwrap();
    damage(leader);
    let response = inspector
        .get_as_of(observation.about, Moment::After(observation.seq))
        .await;
    assert_matches(response.unwrap().outcome(), observation);
    cluster
        .nodes()
        .filter(|node| *node != leader)
        .for_each(damage);

    let response = inspector
        .get_as_of(observation.about, Moment::After(observation.seq))
        .await;
    let response = response.unwrap();
    assert!(
        matches!(response.outcome(), PastOutcome::NotKept(_)),
        "{:?}",
        response.outcome()
    );
}

/// INV-6 for point-in-time lookups: everyone who gets a formerly ACTIVE value is authorized and
/// leaves an entry.
#[tokio::test(flavor = "multi_thread")]
async fn auditors_get_past_results_by_size_and_time_and_each_lookup_is_recorded() {
    let cluster = Setup::new(env!("CARGO_BIN_EXE_candor-jepsen"))
        .without_failover()
        .principal("acme", "inspector", &[Right::Audit])
        .principal("acme", "reader", &[Right::Read, Right::Write])
        .sections("[verifier]\nheal = false\n")
        .bootstrap()
        .await
        .unwrap();
    let [service, inspector, ..] = clients(&cluster);
    let all = run_lifecycle(&service).await;
    let record = ResultOnlyFields {
        model_version: "1".to_owned(),
        computation_type: "fraud-check".to_owned(),
        hardware_class: "cpu".to_owned(),
        ..ResultOnlyFields::default()
    };
    let record = service.set_attested(&record, "fraud", TTL).await.unwrap();
    let responses = look_up_each_step(&inspector, &all).await;
    refuses(&cluster, &all, record.fingerprint).await;
    cluster.settle().await.unwrap();
    cluster.compare_ledgers().unwrap();
    recorded(&cluster.entries(2).unwrap(), &responses);

    let first = all
        .iter()
        .find(|observation| observation.result.is_ok())
        .unwrap();
    loses_the_first_value(&cluster, &inspector, first).await;
}
