#![allow(clippy::unwrap_used, reason = "test")]
use ::slh_dsa::{Sha2_128f, SigningKey};

use super::*;
use crate::signing::fixture::bytes_from;

#[test]
fn keys_and_signatures_are_those_of_the_library() {
    let mut fill = bytes_from("slh-dsa");
    for length in [0, 1, 55, 64, 500, 5_000] {
        let (mut seed, mut hedge, mut message) = ([0; SEED_LEN], [0; 16], vec![0; length]);
        fill(&mut seed);
        fill(&mut hedge);
        fill(&mut message);
        let [secret, prf, public] = [&seed[..16], &seed[16..32], &seed[32..]];
        let library = SigningKey::<Sha2_128f>::slh_keygen_internal(secret, prf, public);
        let own = from_seed(&seed).unwrap();
        assert_eq!(*own.secret_bytes(), library.to_vec());
        let signed = library.try_sign_with_context(&message, &[], Some(&hedge));
        let own = own.sign(&message, &mut |bytes| bytes.copy_from_slice(&hedge));
        assert!(own.unwrap() == signed.unwrap().to_vec(), "{length} bytes");
    }
}

#[test]
fn the_library_confirms_a_signature_and_not_a_changed_one() {
    let key = from_seed(&[7; SEED_LEN]).unwrap();
    let signature = key.sign(b"text", &mut bytes_from("hedge")).unwrap();
    assert!(library_accepts(&key.public_bytes(), b"text", &signature));
    assert!(key.is_confirmed(b"text", &signature));
    assert!(!library_accepts(&key.public_bytes(), b"next", &signature));
    assert_eq!(key.is_confirmed(b"next", &signature), is_left_to_library());
}
