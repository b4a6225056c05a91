//! Signs each checkpoint once in a process. Many tests build the same ledger, and SLH-DSA is slow.

use std::collections::BTreeMap;
use std::sync::Mutex;

use candor_ledger::note::NoteSignature;
use candor_ledger::signature::SigningKeys;

use crate::sample::bytes_from;

/// By key set, checkpoint and seed, which together decide every byte.
static SIGNED: Mutex<BTreeMap<[String; 3], [NoteSignature; 3]>> = Mutex::new(BTreeMap::new());

/// Signs a checkpoint with the log's keys, and with randomness from `seed`.
pub(crate) fn sign_once(keys: &SigningKeys, text: &str, seed: &str) -> [NoteSignature; 3] {
    let input = [
        format!("{:?}", keys.key_set().id()),
        text.into(),
        seed.into(),
    ];
    if let Some(signatures) = SIGNED.lock().unwrap().get(&input) {
        return signatures.clone();
    }

    let signatures = keys.sign(text.as_bytes(), &mut bytes_from(seed)).unwrap();
    SIGNED.lock().unwrap().insert(input, signatures.clone());
    signatures
}
