#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]

use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{ClusterId, Genesis, LogKeys, Member, Params};
use candor_ledger::rules::{Item, MemoryState, RULES_V1, Stamp, decide};
use candor_ledger::time::Micros;

use super::*;
use crate::data::store::{Ledger, OpenedLedger};
use crate::env::sim::{SimDisk, SimEnv};

const ORIGIN: &str = "candor.example/log";

fn genesis(keys: &SigningKeys, cosigner: &CosignerKey) -> Item {
    Item::Genesis(Box::new(Genesis {
        origin: ORIGIN.to_owned(),
        cluster_id: ClusterId([1; 16]),
        keys: LogKeys::of(keys.key_set()),
        members: vec![Member {
            node: NodeId(1),
            cosigner: cosigner.public().key,
        }],
        rules: RULES_V1,
        params: Params::DEFAULT,
        former: None,
    }))
}

#[test]
fn a_node_cosigns_no_checkpoint_older_than_the_newest_it_knows() {
    let mut draws = 0_u8;
    let mut fill = |bytes: &mut [u8]| {
        for piece in bytes.chunks_mut(32) {
            draws += 1;
            piece.copy_from_slice(&sha3_256(&[draws])[..piece.len()]);
        }
    };
    let keys = SigningKeys::generate(ORIGIN, &mut fill).unwrap();
    let cosigner = CosignerKey::generate(ORIGIN, NodeId(1), &mut fill).unwrap();
    let env = SimEnv::new(SimDisk::new(), 1);
    let OpenedLedger { mut ledger, .. } = Ledger::open(env.disk().clone()).unwrap();
    let reader = ledger.reader();
    let mut state = MemoryState::new();
    let mut close = |ledger: &mut Ledger<SimDisk>, items: &[Item]| {
        let stamp = Stamp {
            time: Micros(1_700_000_000_000_000),
            seed: [0; 32],
            rules: RULES_V1,
        };
        let decision = decide(&state, &stamp, items, true).unwrap();
        state.apply(&decision.changes);
        let lines: Vec<_> = decision.entries.into_iter().map(|(_, line)| line).collect();
        let size = ledger.append(&lines).unwrap();
        checkpoint_at(&ledger.reader(), size).unwrap().unwrap()
    };
    let older = close(&mut ledger, &[genesis(&keys, &cosigner)]);
    let newer = close(&mut ledger, &[]);
    let cosign =
        |of: &Checkpoint| handle_cosign(&env, &reader, &cosigner, of.size, &of.root).unwrap();

    // The next seal has no checkpoint yet, so this one is still the newest.
    ledger.put_checkpoint(&older, &older.text()).unwrap();
    assert!(matches!(cosign(&older), CosignOutcome::Cosigned(_)));
    ledger.put_checkpoint(&newer, &newer.text()).unwrap();
    assert_eq!(cosign(&older), CosignOutcome::Passed);
    assert!(matches!(cosign(&newer), CosignOutcome::Cosigned(_)));

    // A different root is still reported, because one of the two nodes has diverged.
    let other = Checkpoint {
        root: newer.root,
        ..older.clone()
    };
    assert_eq!(cosign(&other), CosignOutcome::Differs(older.root));
}
