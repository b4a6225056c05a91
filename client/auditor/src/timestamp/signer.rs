//! Checks who signed a token: the signature, the certificate's purpose, and its chain to a pinned
//! authority.

use std::time::Duration;

use candor_ledger::anchoring::TimestampError;
use candor_ledger::policy::TimestampAuthority;
use candor_ledger::time::Micros;
use rustls_pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use webpki::{ALL_VERIFICATION_ALGS, EndEntityCert, KeyUsage, aws_lc_rs as algorithms};
use x509_parser::parse_x509_certificate;

use super::asn1::{Hash, Token};

/// The encoded object identifier `id-kp-timeStamping`.
const TIME_STAMPING: &[u8] = &[0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x08];
/// The key usage bits `digitalSignature` and `nonRepudiation`.
const SIGNING_USAGES: u16 = 0b11;

/// Returns the certificate that the token names as its signer's.
pub(super) fn find_certificate<'a>(
    token: &'a Token,
    authorities: &'a [TimestampAuthority],
) -> Result<&'a [u8], TimestampError> {
    let pinned = authorities.iter().map(|authority| &authority.certificate);
    token
        .certificates
        .iter()
        .chain(pinned)
        .find(|certificate| token.signer.is_digest_of(certificate))
        .map(Vec::as_slice)
        .ok_or_else(|| untrusted("neither the token nor the policy has the signer's certificate"))
}

pub(super) fn check_signature(token: &Token, certificate: &[u8]) -> Result<(), TimestampError> {
    let certificate = CertificateDer::from(certificate);
    let certificate = EndEntityCert::try_from(&certificate).map_err(unusable)?;

    let mut is_supported = false;
    for algorithm in algorithms_with(token.digest.hash) {
        match certificate.verify_signature(algorithm, &token.attributes, &token.signature) {
            Ok(()) => return Ok(()),
            // The algorithm fits the key, so the signature itself is at fault.
            Err(webpki::Error::InvalidSignatureForPublicKey) => is_supported = true,
            Err(_) => {}
        }
    }

    Err(if is_supported {
        TimestampError::Invalid("the token's signature is invalid".to_owned())
    } else {
        untrusted("the signer's key is not RSA, P-256, P-384 or P-521")
    })
}

fn algorithms_with(hash: Hash) -> Vec<&'static dyn SignatureVerificationAlgorithm> {
    match hash {
        Hash::Sha256 => vec![
            algorithms::RSA_PKCS1_2048_8192_SHA256,
            algorithms::RSA_PSS_2048_8192_SHA256_LEGACY_KEY,
            algorithms::ECDSA_P256_SHA256,
            algorithms::ECDSA_P384_SHA256,
            algorithms::ECDSA_P521_SHA256,
        ],
        Hash::Sha384 => vec![
            algorithms::RSA_PKCS1_2048_8192_SHA384,
            algorithms::RSA_PSS_2048_8192_SHA384_LEGACY_KEY,
            algorithms::ECDSA_P256_SHA384,
            algorithms::ECDSA_P384_SHA384,
            algorithms::ECDSA_P521_SHA384,
        ],
        Hash::Sha512 => vec![
            algorithms::RSA_PKCS1_2048_8192_SHA512,
            algorithms::RSA_PSS_2048_8192_SHA512_LEGACY_KEY,
            algorithms::ECDSA_P256_SHA512,
            algorithms::ECDSA_P384_SHA512,
            algorithms::ECDSA_P521_SHA512,
        ],
        Hash::Sha1 | Hash::Unknown => Vec::new(),
    }
}

/// Checks that the certificate is for time stamps alone (RFC 3161, section 2.3). Otherwise anyone
/// with a web server's certificate from the same root could issue them.
pub(super) fn check_usage(certificate: &[u8]) -> Result<(), TimestampError> {
    let (_, certificate) = parse_x509_certificate(certificate).map_err(unusable)?;
    let extended = certificate.extended_key_usage().map_err(unusable)?;
    let is_dedicated = extended.is_some_and(|extension| {
        let usage = extension.value;
        let has_other_usage = usage.any
            || usage.server_auth
            || usage.client_auth
            || usage.code_signing
            || usage.email_protection
            || usage.ocsp_signing
            || !usage.other.is_empty();
        extension.critical && usage.time_stamping && !has_other_usage
    });

    let usage = certificate.key_usage().map_err(unusable)?;
    let may_sign = usage.is_none_or(|usage| {
        let flags = usage.value.flags;
        flags != 0 && flags & !SIGNING_USAGES == 0
    });
    if is_dedicated && may_sign {
        return Ok(());
    }

    Err(untrusted(
        "the signer's certificate is not for time stamps: its only extended key usage must be \
         `timeStamping`, marked critical, and its key must be for signing only",
    ))
}

/// Returns the pinned authority that is the signer, or that had certified it at the token's time.
pub(super) fn find_authority<'a>(
    token: &Token,
    signer: &[u8],
    authorities: &'a [TimestampAuthority],
) -> Result<&'a TimestampAuthority, TimestampError> {
    let time = token.time;
    if !is_valid_at(signer, time) {
        return Err(untrusted(format!(
            "the signer's certificate was not valid at the token's time, {time}"
        )));
    }

    let mut problem = "the signer is not an authority of the trust policy".to_owned();
    for authority in authorities {
        let name = &authority.name;
        let pinned = authority.certificate.as_slice();
        if pinned == signer {
            return Ok(authority);
        }

        problem = match check_chain(token, signer, pinned) {
            Ok(()) if is_valid_at(pinned, time) => return Ok(authority),
            Ok(()) => format!("the certificate of `{name}` was not valid at {time}"),
            Err(webpki::Error::UnknownIssuer | webpki::Error::InvalidSignatureForPublicKey) => {
                continue;
            }
            Err(error) => format!("the signer's chain to `{name}` is invalid: {error}"),
        };
    }
    Err(untrusted(problem))
}

/// Verifies the chain from `signer` to `root` at the token's time, without revocation lists.
fn check_chain(token: &Token, signer: &[u8], root: &[u8]) -> Result<(), webpki::Error> {
    let signer = CertificateDer::from(signer);
    let root = CertificateDer::from(root);
    let chain: Vec<_> = token
        .certificates
        .iter()
        .map(|der| CertificateDer::from(der.as_slice()))
        .filter(|der| *der != signer)
        .collect();
    let roots = [webpki::anchor_from_trusted_cert(&root)?];
    let time = UnixTime::since_unix_epoch(Duration::from_secs(token.time.as_seconds()));

    // This also applies to intermediate certificates, which often state no usage.
    let usage = KeyUsage::required_if_present(TIME_STAMPING);
    EndEntityCert::try_from(&signer)?
        .verify_for_usage(
            ALL_VERIFICATION_ALGS,
            &roots,
            &chain,
            time,
            usage,
            None,
            None,
        )
        .map(drop)
}

fn is_valid_at(certificate: &[u8], time: Micros) -> bool {
    let seconds = i64::try_from(time.as_seconds()).unwrap_or(i64::MAX);
    parse_x509_certificate(certificate).is_ok_and(|(_, certificate)| {
        let validity = certificate.validity();
        (validity.not_before.timestamp()..=validity.not_after.timestamp()).contains(&seconds)
    })
}

fn untrusted(problem: impl Into<String>) -> TimestampError {
    TimestampError::Untrusted(problem.into())
}

fn unusable(error: impl std::fmt::Display) -> TimestampError {
    untrusted(format!("the signer's certificate is unusable: {error}"))
}
