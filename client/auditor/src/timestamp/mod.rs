//! RFC 3161 time stamps: builds requests, and verifies tokens without a network.
//!
//! Certificates are judged at the token's own time, so a token stays valid after its authority's
//! certificate has expired. Revocation is not checked: remove a compromised authority from the
//! policy.

use aws_lc_rs::digest;
use candor_ledger::anchoring::{TimestampError, VerifiedTimestamp};
use candor_ledger::policy::TimestampAuthority;

use self::asn1::{Hash, Token};

mod asn1;
mod signer;

/// Returns the DER request for a token over `note`. It asks for the signer's certificates, so that
/// the token can be verified from a pinned root alone.
pub fn request(note: &[u8], nonce: u64) -> Vec<u8> {
    asn1::encode_request(digest::digest(&digest::SHA256, note).as_ref(), nonce)
}

/// Extracts the token from the response to the request with this nonce. Pass it to [`verify`].
///
/// # Errors
/// Describes why the response holds no token for that request.
pub fn token_of(response: &[u8], nonce: u64) -> Result<Vec<u8>, String> {
    let response = asn1::parse_response(response)
        .map_err(|_| "the response is not an RFC 3161 time-stamp response".to_owned())?;
    let token = match (response.status, response.token) {
        // Granted, or granted with modifications.
        (0 | 1, Some(token)) => token,
        (status, _) => {
            let reason = response.reasons.join("; ");
            return Err(format!(
                "the request was rejected with status {status}: {reason}"
            ));
        }
    };

    if Token::parse(&token)?.nonce != Some(nonce) {
        return Err("the token does not repeat the request's nonce".to_owned());
    }
    Ok(token)
}

/// Verifies that one of the authorities issued `token` over `note`. The returned time includes the
/// token's stated inaccuracy, so the note existed no later than that.
///
/// # Errors
/// [`TimestampError::Invalid`] if the token or the note was changed, and
/// [`TimestampError::Untrusted`] if none of the authorities stands behind the token.
pub fn verify(
    token: &[u8],
    note: &[u8],
    authorities: &[TimestampAuthority],
) -> Result<VerifiedTimestamp, TimestampError> {
    let token = Token::parse(token).map_err(TimestampError::Invalid)?;
    if !token.imprint.matches(note).ok_or_else(weak_hash)? {
        return Err(invalid(
            "the token is over other bytes than this checkpoint",
        ));
    }
    if !token.digest.matches(&token.content).ok_or_else(weak_hash)? {
        return Err(invalid("the token's content differs from what was signed"));
    }

    let certificate = signer::find_certificate(&token, authorities)?;
    signer::check_signature(&token, certificate)?;
    signer::check_usage(certificate)?;
    let authority = signer::find_authority(&token, certificate, authorities)?;
    Ok(VerifiedTimestamp::new(&authority.name, token.latest))
}

fn invalid(problem: &str) -> TimestampError {
    TimestampError::Invalid(problem.to_owned())
}

fn weak_hash() -> TimestampError {
    let problem = "the token uses a hash other than SHA-256, SHA-384 or SHA-512";
    TimestampError::Untrusted(problem.to_owned())
}

impl asn1::Digest {
    /// Returns whether this is the digest of `bytes`, or `None` if its hash proves nothing.
    fn matches(&self, bytes: &[u8]) -> Option<bool> {
        match self.hash {
            Hash::Sha1 | Hash::Unknown => None,
            Hash::Sha256 | Hash::Sha384 | Hash::Sha512 => Some(self.is_digest_of(bytes)),
        }
    }
}
