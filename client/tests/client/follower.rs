//! The follower reads each entry once, waits for a lagging node, and notices a fork.

use candor_client::{Client, Follower, RangeItem};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::tree::{Frontier, leaf_hash};
use candor_test_support::mock::{self, Shared, lock};

use crate::{HOUR, fields, with_paris};

/// Adds the entries that follow `tree` to it.
async fn advance(follower: &Follower, tree: &mut Frontier) {
    let checkpoint = follower.latest(tree.size(), drop).await.unwrap().unwrap();
    assert!(follower.is_prefix(tree, &checkpoint).await.unwrap());
    let mut pages = follower.pages(Seq(tree.size().0), u64::MAX, &checkpoint);
    while let Some(page) = pages.page().await.unwrap() {
        for item in page {
            tree.push(match item {
                RangeItem::Entry(line) => leaf_hash(&line),
                RangeItem::Hidden(leaf) => leaf,
            });
        }
    }
    assert_eq!(tree.root(), checkpoint.checkpoint().root);
}

async fn write(client: &Client, prompt: &str) {
    let fields = fields(prompt);
    client.set_attested(&fields, "x", HOUR).await.unwrap();
}

async fn connect(cluster: &Shared) -> Client {
    mock::client(&[cluster], &[mock::serve(cluster).await])
}

#[tokio::test]
async fn a_follower_resumes_and_refuses_a_fork_of_any_length() {
    let (cluster, client) = with_paris().await;
    let fork = lock(&cluster).fork().shared();
    let follower = Follower::new(client.clone());
    let mut tree = Frontier::from_nodes(TreeSize(0), Vec::new()).unwrap();
    advance(&follower, &mut tree).await;
    advance(&follower, &mut tree).await;
    write(&client, "ours").await;
    advance(&follower, &mut tree).await;

    let client = connect(&fork).await;
    let follower = Follower::new(client.clone());
    let shorter = client.checkpoint(None).await.unwrap();
    assert!(!follower.is_prefix(&tree, &shorter).await.unwrap());

    // The first call waits, because the fork is still behind.
    for prompt in ["as long", "longer"] {
        let (latest, ()) = tokio::join!(follower.latest(tree.size(), drop), write(&client, prompt));
        assert!(latest.unwrap().unwrap().size() >= tree.size());
        let checkpoint = client.checkpoint(None).await.unwrap();
        assert!(!follower.is_prefix(&tree, &checkpoint).await.unwrap());
    }
}
