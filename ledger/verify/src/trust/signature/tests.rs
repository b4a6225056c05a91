#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]
use super::*;

/// RFC 8032 section 7.1, test 2.
const RFC_8032_KEY: &str = "3d4017c3e843895a92b70aa74d1b7ebc9c982ccf2ec4968cc0cd55f12af4660c";
const RFC_8032_SIGNATURE: &str = "92a009a9f0d4cab8720e820b5f642540a2b27b5416503f8fb3762223ebdb69da\
    085ac1e43e15996e458f3613d0f11d8c387b2eaeb4302aeeb00d291612bb0c00";

#[test]
fn verifies_rfc_8032_and_refuses_a_signature_of_another_length_or_context() {
    let key = hex::decode(RFC_8032_KEY).unwrap();
    let signature = hex::decode(RFC_8032_SIGNATURE).unwrap();
    let key = PublicKey::from_bytes(Algorithm::Ed25519, &key).unwrap();
    assert_eq!(key.verify(&[0x72], &signature), Ok(()));
    assert!(key.verify(&[0x73], &signature).is_err());
    assert!(key.verify_with_context(&[0x72], b"x", &signature).is_err());
    assert!(
        key.verify(&[0x72], &[&signature[..], &[0]].concat())
            .is_err()
    );

    // s + L satisfies the same point equation with a second encoding; lenient verifiers accept it.
    let order = hex::decode("edd3f55c1a631258d69cf7a2def9de1400000000000000000000000000000010");
    let mut malleable = signature.clone();
    let mut carry = 0_u16;
    for (byte, add) in malleable[32..].iter_mut().zip(order.unwrap()) {
        let sum = u16::from(*byte) + u16::from(add) + carry;
        *byte = u8::try_from(sum & 0xff).unwrap();
        carry = sum >> 8;
    }
    assert!(key.verify(&[0x72], &malleable).is_err());
}

#[test]
fn rejects_weak_and_non_canonical_ed25519_keys() {
    // The eight points of small order, and two non-canonical encodings of y = 1.
    for hex_key in [
        "0100000000000000000000000000000000000000000000000000000000000000",
        "ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
        "0000000000000000000000000000000000000000000000000000000000000000",
        "0000000000000000000000000000000000000000000000000000000000000080",
        "26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc05",
        "26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc85",
        "c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac037a",
        "c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac03fa",
        "0100000000000000000000000000000000000000000000000000000000000080",
        "eeffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
        // A valid key, y = 3, in the non-canonical encoding y + p.
        "f0ffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
        // Not a point on the curve.
        "0200000000000000000000000000000000000000000000000000000000000000",
    ] {
        let bytes = hex::decode(hex_key).unwrap();
        let error = PublicKey::from_bytes(Algorithm::Ed25519, &bytes).unwrap_err();
        assert!(matches!(error, KeyError::Unusable { .. }), "{hex_key}");
    }
}

#[test]
fn keys_of_another_length_are_refused() {
    for algorithm in Algorithm::SUITE_1 {
        let len = algorithm.public_key_len();
        for len in [0, len - 1, len + 1] {
            let error = PublicKey::from_bytes(algorithm, &vec![1; len]).unwrap_err();
            assert!(matches!(error, KeyError::Length { got, .. } if got == len));
        }
        assert_eq!(Algorithm::from_name(algorithm.name()), Some(algorithm));
    }
}
