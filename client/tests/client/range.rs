//! Ranges: each page is verified on arrival, and nothing is returned from an invalid page.

use std::sync::Arc;

use candor_client::{Client, Error, RangeBoundary, RangeItem};
use candor_ledger::digest::sha3_256;
use candor_ledger::ids::{RequestId, Seq};
use candor_ledger::rules::{Get, Operation};
use candor_ledger::time::Micros;
use candor_ledger::tree::leaf_hash;
use candor_proto::ErrorCode;
use candor_proto::audit_v1::ListRangeResponse;
use candor_proto::audit_v1::range_item::Item;

use crate::{HOUR, assert_code, fields, keys, with_paris};
use candor_test_support::mock::{self, MockCluster, Shared, lock};

const OTHER: &str = "globex";

/// Creates a ledger with entries of two tenants, and a client for one of them.
async fn mixed() -> (Shared, Client) {
    let (cluster, client) = with_paris().await;
    for n in 0..12_u8 {
        {
            let mut cluster = lock(&cluster);
            cluster.advance(std::time::Duration::from_secs(1));
            let mut id = [n; 16];
            id[..6].copy_from_slice(&cluster.now.as_millis().to_be_bytes()[2..]);
            (id[6], id[8]) = (0x70, 0x80);
            let fingerprint = candor_ledger::fingerprint::Fingerprint([n; 32]);
            let get = Operation::Get(Get {
                fingerprint,
                semantic: None,
            });
            cluster.ask(OTHER, RequestId::from_bytes(id).unwrap(), get);
            cluster.page = 5;
        }

        let prompt = format!("prompt {n}");
        client
            .set_attested(&fields(&prompt), "x", HOUR)
            .await
            .unwrap();
    }
    (cluster, client)
}

/// Reads all pages of a range.
async fn read(client: &Client, from: u64, to: u64) -> Result<Vec<RangeItem>, Error> {
    let under = client.checkpoint(None).await?;
    let mut range = client.range(Seq(from), Seq(to), under)?;
    let mut items = Vec::new();
    while let Some(page) = range.page().await? {
        items.extend(page);
    }
    Ok(items)
}

#[tokio::test]
async fn a_range_returns_own_entries_and_leaf_hashes_for_other_tenants() {
    let (cluster, client) = mixed().await;
    let last = lock(&cluster).sealed_size() - 1;
    for (from, to) in [(0, last), (3, last), (7, 7), (1, last - 3)] {
        let items = read(&client, from, to).await.unwrap();
        assert_eq!(items.len(), usize::try_from(to - from + 1).unwrap());
        let cluster = lock(&cluster);
        for (seq, item) in (from..).zip(items) {
            let line = &cluster.entries[usize::try_from(seq).unwrap()];
            match item {
                RangeItem::Entry(shown) => assert_eq!(&shown, line, "{seq}"),
                RangeItem::Hidden(hash) => {
                    assert_eq!(hash, leaf_hash(line));
                    assert_eq!(cluster.entry(seq).tenant, OTHER);
                }
            }
        }
    }

    // Unsealed entries cannot be proved, so they are not requested.
    assert_code(read(&client, 0, last + 1).await, "INVALID_FIELD");
    assert_code(read(&client, 5, 4).await, "INVALID_FIELD");

    // A rejection reaches the caller with its code.
    lock(&cluster).gate = Some(Box::new(|cluster, method, _| {
        (method == "range").then(|| cluster.refused(ErrorCode::PermissionDenied))
    }));
    assert_code(read(&client, 0, last).await, "PERMISSION_DENIED");
}

#[tokio::test]
async fn a_time_is_located_among_the_visible_entries() {
    let (cluster, client) = mixed().await;
    let under = client.checkpoint(None).await.unwrap();
    let entries: Vec<_> = {
        let cluster = lock(&cluster);
        (0..under.size().0).map(|seq| cluster.entry(seq)).collect()
    };
    let mut times: Vec<Micros> = entries.iter().map(|entry| entry.time).collect();
    times.dedup();
    for time in times
        .into_iter()
        .flat_map(|t| [Micros(t.0 - 1), t, Micros(t.0 + 1)])
    {
        let shown = || entries.iter().filter(|entry| entry.tenant != OTHER);
        let expected = RangeBoundary {
            before: shown()
                .rfind(|entry| entry.time < time)
                .map(|entry| entry.seq),
            from: shown()
                .find(|entry| entry.time >= time)
                .map(|entry| entry.seq),
        };
        let located = client.locate(&under, |found| found >= time).await.unwrap();
        assert_eq!(located, expected, "{time}");
    }
}

#[tokio::test]
async fn a_page_that_is_changed_in_any_bit_is_refused_and_its_endpoint_named() {
    let seed = std::env::var("CANDOR_SEED").unwrap_or_else(|_| "range".to_owned());
    println!("CANDOR_SEED={seed}");
    let (cluster, client) = mixed().await;
    let under = client.checkpoint(None).await.unwrap();
    let last = under.size().0 - 1;

    // Allow one attempt per endpoint, so that an invalid page fails immediately.
    let endpoint = mock::serve(&cluster).await;
    let strict = mock::builder(&[&cluster], &[endpoint])
        .retries_max(1)
        .build()
        .unwrap();
    for round in 0..200_u32 {
        let random = sha3_256(format!("{seed} {round}").as_bytes());
        let number = move |at: usize| usize::from(u16::from_be_bytes([random[at], random[at + 1]]));
        lock(&cluster).lie_range = Some(Box::new(move |_, response| flip(response, number)));
        let from = u64::try_from(number(8)).unwrap() % last;
        let mut range = strict
            .range(Seq(from), Seq(last), Arc::clone(&under))
            .unwrap();
        let error = range.page().await.unwrap_err();
        assert!(
            matches!(error, Error::Unproven { .. }),
            "round {round}: {error}"
        );
        assert!(error.to_string().contains("http://127.0.0.1"), "{error}");
    }

    // Omitted, added and swapped items are rejected too.
    let lies: [fn(&mut MockCluster, &mut ListRangeResponse); 6] = [
        |_, response| drop(response.items.remove(1)),
        |_, response| drop(response.items.pop()),
        |_, response| response.items.clear(),
        |_, response| response.items.swap(0, 1),
        |_, response| response.items[2].item = None,
        |_, response| response.items.push(response.items[0].clone()),
    ];
    for lie in lies {
        lock(&cluster).lie_range = Some(Box::new(lie));
        assert_code(read(&strict, 1, last).await, "UNPROVEN");
    }

    // Next to an honest endpoint, a dishonest one does no harm.
    let honest = lock(&cluster).fork().shared();
    lock(&honest).page = 5;
    let endpoints = [mock::serve(&cluster).await, mock::serve(&honest).await];
    let client = mock::builder(&[&cluster], &endpoints).build().unwrap();
    assert_eq!(
        read(&client, 1, last).await.unwrap().len(),
        usize::try_from(last).unwrap()
    );
    drop(keys());
}

/// Flips one bit of an item, of the frontier or of the path.
fn flip(response: &mut ListRangeResponse, number: impl Fn(usize) -> usize) {
    let mut parts: Vec<&mut bytes::Bytes> = Vec::new();
    for item in &mut response.items {
        match item.item.as_mut().unwrap() {
            Item::Entry(bytes) | Item::LeafHash(bytes) => parts.push(bytes),
        }
    }

    parts.extend(&mut response.frontier);
    parts.extend(&mut response.path);
    let count = parts.len();
    let part = parts.swap_remove(number(0) % count);
    let mut changed = part.to_vec();
    let at = number(2) % changed.len();
    changed[at] ^= 1 << (number(4) % 8);
    *part = changed.into();
}
