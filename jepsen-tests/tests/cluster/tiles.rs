//! Reads a real node's ledger as C2SP tlog-tiles with an independent implementation: Cloudflare's
//! `tlog_tiles` and `signed_note`.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]

use std::time::Duration;

use candor_jepsen::harness::{Cluster, Setup, WAIT_TIMEOUT};
use candor_jepsen::workload::get_all;
use candor_ledger::tile::{TileId, TileKind, bundle_entries};
use signed_note::{StandardVerifier, VerifierList};
use tlog_tiles::{
    Checkpoint, Error, Hash, HashReader as _, Tile, TileHashReader, TileReader, check_record,
    check_tree, prove_record, prove_tree, record_hash, stored_hash_index, tree_hash,
};

const IMMUTABLE: &str = "max-age=31536000, immutable";

/// One node's HTTP port.
struct Node {
    prefix: String,
    http: reqwest::Client,
}

/// An HTTP response.
struct Response {
    status: u16,
    kind: String,
    cache: String,
    body: Vec<u8>,
}

impl Node {
    fn of(cluster: &Cluster) -> Self {
        Self {
            prefix: format!("http://{}", cluster.http_address(1)),
            http: reqwest::Client::builder().no_proxy().build().unwrap(),
        }
    }

    fn get(&self, path: &str, token: Option<&str>) -> Response {
        let mut request = self.http.get(format!("{}/{path}", self.prefix));
        if let Some(token) = token {
            request = request.header("authorization", format!("Bearer {token}"));
        }

        let reply = wait(async { request.send().await.unwrap() });
        let header = |name| {
            reply
                .headers()
                .get(name)
                .map(|v| v.to_str().unwrap().to_owned())
        };
        Response {
            status: reply.status().as_u16(),
            kind: header("content-type").unwrap_or_default(),
            cache: header("cache-control").unwrap_or_default(),
            body: wait(reply.bytes()).unwrap().into(),
        }
    }

    /// Returns the status and code of an error response, and asserts that it is not cacheable.
    fn refused(&self, path: &str, token: Option<&str>) -> (u16, String) {
        let response = self.get(path, token);
        assert_eq!(response.cache, "no-store", "{path}");
        let body: serde_json::Value = serde_json::from_slice(&response.body).unwrap();
        (response.status, body["code"].as_str().unwrap().to_owned())
    }

    /// Waits for a checkpoint with at least `entries` entries.
    async fn sealed(&self, vkey: &str, entries: u64) -> Checkpoint {
        let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
        loop {
            let checkpoint = self.checkpoint(vkey);
            if checkpoint.size() >= entries {
                return checkpoint;
            }
            assert!(
                tokio::time::Instant::now() < deadline,
                "{}",
                checkpoint.size()
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Fetches the checkpoint and verifies its Ed25519 signature with the independent reader.
    fn checkpoint(&self, vkey: &str) -> Checkpoint {
        let response = self.get("checkpoint", None);
        assert_eq!(
            (response.status, response.kind.as_str()),
            (200, "text/plain; charset=utf-8")
        );
        let note = signed_note::Note::from_bytes(&response.body).unwrap();
        let known = VerifierList::new(vec![Box::new(StandardVerifier::new(vkey).unwrap())]);
        let (verified, _) = note.verify(&known).unwrap();
        assert_eq!(verified.len(), 1);
        Checkpoint::from_bytes(note.text()).unwrap()
    }

    /// Fetches all entries of a tree, from full bundles and a partial one.
    fn entries(&self, size: u64, token: &str) -> Vec<Vec<u8>> {
        let mut entries = Vec::new();
        for index in 0.. {
            let tile = TileId::at(TileKind::Entries, index, candor_ledger::ids::TreeSize(size));
            let Some(tile) = tile else { break };
            let response = self.get(&tile.to_string(), Some(token));
            assert_eq!(response.status, 200);
            assert_eq!(response.kind, "application/octet-stream");
            assert_eq!(response.cache, "no-store");
            let bundled = bundle_entries(&response.body, tile.width).unwrap();
            entries.extend(bundled.into_iter().map(<[u8]>::to_vec));
        }
        entries
    }
}

/// Blocks on a future, because the independent reader is not asynchronous.
fn wait<T>(future: impl Future<Output = T>) -> T {
    tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(future))
}

impl TileReader for Node {
    fn height(&self) -> u8 {
        8
    }

    fn read_tiles(&self, tiles: &[Tile]) -> Result<Vec<Vec<u8>>, Error> {
        let read = |tile: &Tile| {
            // Their path is that of Go's checksum database, which includes the height.
            let path = tile.path().replacen("tile/8/", "tile/", 1);
            let response = self.get(&path, None);
            assert_eq!(
                (response.status, &*response.kind),
                (200, "application/octet-stream"),
                "{path}"
            );
            assert_eq!(response.cache, format!("public, {IMMUTABLE}"));
            Ok(response.body)
        };
        tiles.iter().map(read).collect()
    }

    fn save_tiles(&self, _: &[Tile], _: &[Vec<u8>]) {}
}

/// Verifies everything that a reader can check for this checkpoint.
fn read_all(node: &Node, checkpoint: &Checkpoint, token: &str) {
    let size = checkpoint.size();
    let root = *checkpoint.hash();
    let tiles = TileHashReader::new(size, root, node);
    assert_eq!(tree_hash(size, &tiles).unwrap(), root);
    let entries = node.entries(size, token);
    assert_eq!(u64::try_from(entries.len()).unwrap(), size);

    let leaves: Vec<u64> = (0..size).map(|seq| stored_hash_index(0, seq)).collect();
    let leaves: Vec<Hash> = tiles.read_hashes(&leaves).unwrap();
    for (seq, (entry, leaf)) in (0..).zip(entries.iter().zip(&leaves)) {
        assert_eq!(record_hash(entry), *leaf, "entry {seq}");
    }

    for seq in [0, size / 2, size - 1] {
        let path = prove_record(size, seq, &tiles).unwrap();
        let leaf = leaves[usize::try_from(seq).unwrap()];
        check_record(&path, size, root, seq, leaf).unwrap();
    }
}

async fn misses(cluster: &Cluster, from: u32, to: u32) {
    let names: Vec<_> = (from..to).map(|n| format!("prompt {n}")).collect();
    let client = cluster.client("service-a").unwrap();
    for names in names.chunks(100) {
        get_all(&client, names).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outside_reader_rebuilds_the_root_from_tiles_and_entries_are_for_auditors_alone() {
    let setup = Setup::new(env!("CARGO_BIN_EXE_candor-jepsen"))
        .nodes(1)
        .without_failover();
    let cluster = setup.bootstrap().await.unwrap();
    let keyset = cluster
        .policy()
        .lines()
        .find(|line| line.starts_with("keyset "))
        .unwrap();
    let vkey = keyset.split(' ').nth(3).unwrap();
    let token = |actor| cluster.principal(actor).unwrap().token.as_str();
    let auditor = token("operator");
    let service = token("service-a");
    let node = Node::of(&cluster);

    // First a single partial tile; then full tiles with partial ones on two levels.
    misses(&cluster, 0, 120).await;
    let small = node.sealed(vkey, 120).await;
    assert!(small.size() < 256, "{}", small.size());
    read_all(&node, &small, auditor);
    misses(&cluster, 120, 700).await;
    let large = node.sealed(vkey, 700).await;
    assert!(large.size() < 1_000, "{}", large.size());
    read_all(&node, &large, auditor);

    // The smaller size's partial tile is still served beside the full one, and proves the smaller
    // tree.
    read_all(&node, &small, auditor);
    let tiles = TileHashReader::new(large.size(), *large.hash(), &node);
    let path = prove_tree(large.size(), small.size(), &tiles).unwrap();
    check_tree(
        &path,
        large.size(),
        *large.hash(),
        small.size(),
        *small.hash(),
    )
    .unwrap();

    // The smaller checkpoint is still served under its size.
    let retained = node.get(&format!("checkpoint/{}", small.size()), None);
    let retained = signed_note::Note::from_bytes(&retained.body).unwrap();
    let retained = Checkpoint::from_bytes(retained.text()).unwrap();
    assert_eq!(
        (retained.size(), retained.hash()),
        (small.size(), small.hash())
    );

    let never = (404, "UNKNOWN_CHECKPOINT".to_owned());
    assert_eq!(node.refused("checkpoint/1000000", None), never);
    assert_eq!(
        node.refused(&format!("checkpoint/0{}", small.size()), None),
        never
    );

    // Tiles that are unsealed, too wide or not canonically named do not exist.
    let beyond = large.size() / 256 + 100;
    for path in [
        &*format!("tile/0/{beyond:03}"),
        &*format!("tile/1/000.p/{}", large.size() / 256 + 50),
        "tile/1/000",
        "tile/2/000.p/1",
        "tile/63/000.p/1",
        "tile/0/0",
        "tile/0/%30%30%30",
        "tile/0/000.p/256",
        "tile/8/0/000",
    ] {
        assert_eq!(
            node.refused(path, Some(auditor)),
            (404, "UNKNOWN_TILE".to_owned()),
            "{path}"
        );
    }

    let bundle = "tile/entries/000";
    let unknown = (401, "UNAUTHENTICATED".to_owned());
    assert_eq!(node.refused(bundle, None), unknown);
    assert_eq!(node.refused(bundle, Some("candor_0")), unknown);
    assert_eq!(
        node.refused(bundle, Some(service)),
        (403, "PERMISSION_DENIED".to_owned())
    );
}
