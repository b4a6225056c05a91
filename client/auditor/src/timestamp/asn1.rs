//! The ASN.1 structures of RFC 3161, with the parts of CMS (RFC 5652) and ESS (RFC 5035) that a
//! token uses. Nothing here is verified.
#![allow(
    clippy::redundant_closure_for_method_calls,
    reason = "yasna needs closures that are generic over its lifetimes"
)]

use aws_lc_rs::digest;
use candor_ledger::time::Micros;
use yasna::models::ObjectIdentifier;
use yasna::tags::TAG_GENERALIZEDTIME;
use yasna::{ASN1Error, ASN1ErrorKind, ASN1Result, BERReader, BERReaderSeq, Tag};

const SIGNED_DATA: &[u64] = &[1, 2, 840, 113_549, 1, 7, 2];
const TST_INFO: &[u64] = &[1, 2, 840, 113_549, 1, 9, 16, 1, 4];
const CONTENT_TYPE: &[u64] = &[1, 2, 840, 113_549, 1, 9, 3];
const MESSAGE_DIGEST: &[u64] = &[1, 2, 840, 113_549, 1, 9, 4];
const SIGNING_CERTIFICATE: &[u64] = &[1, 2, 840, 113_549, 1, 9, 16, 2, 12];
const SIGNING_CERTIFICATE_V2: &[u64] = &[1, 2, 840, 113_549, 1, 9, 16, 2, 47];
const SHA_1: &[u64] = &[1, 3, 14, 3, 2, 26];
const SHA_256: &[u64] = &[2, 16, 840, 1, 101, 3, 4, 2, 1];
const SHA_384: &[u64] = &[2, 16, 840, 1, 101, 3, 4, 2, 2];
const SHA_512: &[u64] = &[2, 16, 840, 1, 101, 3, 4, 2, 3];

/// The only version of `TimeStampReq` and `TSTInfo`.
const VERSION: u8 = 1;

/// The first byte of a constructed value with the tag `[0]`.
const CONTEXT_TAG_0: u8 = 0xa0;

/// The first byte of a DER `SET OF`.
const SET_OF: u8 = 0x31;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hash {
    Sha1,
    Sha256,
    Sha384,
    Sha512,
    Unknown,
}

pub(super) struct Digest {
    pub(super) hash: Hash,
    bytes: Vec<u8>,
}

/// A `TimeStampResp`.
pub(super) struct Response {
    pub(super) status: u32,
    pub(super) reasons: Vec<String>,
    pub(super) token: Option<Vec<u8>>,
}

/// A `TimeStampToken`.
pub(super) struct Token {
    /// The encoded `TSTInfo`.
    pub(super) content: Vec<u8>,
    /// The digest of the stamped bytes.
    pub(super) imprint: Digest,
    /// The time that the authority states.
    pub(super) time: Micros,
    /// The same, plus its inaccuracy.
    pub(super) latest: Micros,
    pub(super) nonce: Option<u64>,
    pub(super) certificates: Vec<Vec<u8>>,
    /// The bytes under the signature.
    pub(super) attributes: Vec<u8>,
    /// The signed digest of `content`.
    pub(super) digest: Digest,
    /// The signed digest of the signer's certificate.
    pub(super) signer: Digest,
    pub(super) signature: Vec<u8>,
}

struct SignerInfo {
    hash: Hash,
    attributes: Vec<u8>,
    signature: Vec<u8>,
}

struct TstInfo {
    imprint: Digest,
    time: Micros,
    margin_us: u64,
    nonce: Option<u64>,
}

impl Digest {
    /// Returns whether this is the digest of `bytes`.
    pub(super) fn is_digest_of(&self, bytes: &[u8]) -> bool {
        let algorithm = match self.hash {
            Hash::Sha1 => &digest::SHA1_FOR_LEGACY_USE_ONLY,
            Hash::Sha256 => &digest::SHA256,
            Hash::Sha384 => &digest::SHA384,
            Hash::Sha512 => &digest::SHA512,
            Hash::Unknown => return false,
        };
        digest::digest(algorithm, bytes).as_ref() == self.bytes
    }
}

/// Encodes a `TimeStampReq`.
pub(super) fn encode_request(sha256: &[u8], nonce: u64) -> Vec<u8> {
    yasna::construct_der(|writer| {
        writer.write_sequence(|request| {
            request.next().write_u8(VERSION);
            request.next().write_sequence(|imprint| {
                imprint.next().write_sequence(|algorithm| {
                    let oid = ObjectIdentifier::from_slice(SHA_256);
                    algorithm.next().write_oid(&oid);
                    algorithm.next().write_null();
                });
                imprint.next().write_bytes(sha256);
            });
            request.next().write_u64(nonce);
            // `certReq`: the token must include the signer's certificate.
            request.next().write_bool(true);
        });
    })
}

pub(super) fn parse_response(bytes: &[u8]) -> ASN1Result<Response> {
    yasna::parse_ber(bytes, |reader| {
        reader.read_sequence(|response| {
            let (status, reasons) = read_sequence_prefix(response.next(), |info| {
                let status = info.next().read_u32()?;
                let text = |reader: BERReader<'_, '_>| reader.read_utf8string();
                let reasons = info.read_optional(|reader| reader.collect_sequence_of(text))?;
                Ok((status, reasons.unwrap_or_default()))
            })?;
            Ok(Response {
                status,
                reasons,
                token: response.read_optional(|reader| reader.read_der())?,
            })
        })
    })
}

impl Token {
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, String> {
        let token = yasna::parse_ber(bytes, |reader| {
            reader.read_sequence(|info| {
                expect_oid(info.next(), SIGNED_DATA)?;
                info.next().read_tagged(Tag::context(0), |reader| {
                    reader.read_sequence(read_signed_data)
                })
            })
        });
        token.map_err(|_| "the token is not a well-formed RFC 3161 time-stamp token".to_owned())
    }
}

fn read_signed_data(data: &mut BERReaderSeq<'_, '_>) -> ASN1Result<Token> {
    let _version = data.next().read_u8()?;
    let _hashes = data.next().read_der()?;
    let content = data.next().read_sequence(|content| {
        expect_oid(content.next(), TST_INFO)?;
        content
            .next()
            .read_tagged(Tag::context(0), |reader| reader.read_bytes())
    })?;
    let certificates = data.read_optional(|reader| tagged_set(reader, 0))?;
    let _revocation_lists = data.read_optional(|reader| tagged_set(reader, 1))?;
    let signer = exactly_one(data.next().collect_set_of(read_signer_info)?)?;

    let info = yasna::parse_ber(&content, read_tst_info)?;
    let attributes = parse_attributes(&signer.attributes)?;
    let attribute = |oid: &[u64]| {
        let values = attributes
            .iter()
            .filter(|(attribute_type, _)| attribute_type.components() == oid)
            .map(|(_, value)| value.as_slice());
        exactly_one(values.collect())
    };
    yasna::parse_ber(attribute(CONTENT_TYPE)?, |reader| {
        expect_oid(reader, TST_INFO)
    })?;

    let digest = Digest {
        hash: signer.hash,
        bytes: yasna::parse_ber(attribute(MESSAGE_DIGEST)?, |reader| reader.read_bytes())?,
    };
    let certificate = match attribute(SIGNING_CERTIFICATE_V2) {
        Ok(value) => signing_certificate(value, Hash::Sha256)?,
        Err(_) => signing_certificate(attribute(SIGNING_CERTIFICATE)?, Hash::Sha1)?,
    };

    Ok(Token {
        content,
        imprint: info.imprint,
        time: info.time,
        latest: Micros(info.time.0.saturating_add(info.margin_us)).min(Micros::MAX),
        nonce: info.nonce,
        certificates: certificates.unwrap_or_default(),
        attributes: signer.attributes,
        digest,
        signer: certificate,
        signature: signer.signature,
    })
}

fn read_signer_info(reader: BERReader<'_, '_>) -> ASN1Result<SignerInfo> {
    read_sequence_prefix(reader, |info| {
        // The signer is identified by a signed attribute instead, which cannot be swapped.
        let _version = info.next().read_u8()?;
        let _signer = info.next().read_der()?;
        let hash = hash(info.next())?;
        let mut attributes = info.next().read_der()?;

        // They are stored under the tag [0], but signed as a SET OF.
        match attributes.first_mut() {
            Some(tag @ &mut CONTEXT_TAG_0) => *tag = SET_OF,
            _ => return Err(malformed()),
        }

        let _algorithm = info.next().read_der()?;
        Ok(SignerInfo {
            hash,
            attributes,
            signature: info.next().read_bytes()?,
        })
    })
}

/// Returns each attribute's type with each of its encoded values.
fn parse_attributes(bytes: &[u8]) -> ASN1Result<Vec<(ObjectIdentifier, Vec<u8>)>> {
    let mut attributes = Vec::new();
    yasna::parse_ber(bytes, |reader| {
        reader.read_set_of(|reader| {
            reader.read_sequence(|attribute| {
                let oid = attribute.next().read_oid()?;
                let values = attribute
                    .next()
                    .collect_set_of(|reader| reader.read_der())?;
                attributes.extend(values.into_iter().map(|value| (oid.clone(), value)));
                Ok(())
            })
        })
    })?;
    Ok(attributes)
}

/// Reads the first `ESSCertID` or `ESSCertIDv2` of a list, which names the signer.
fn signing_certificate(bytes: &[u8], default: Hash) -> ASN1Result<Digest> {
    let id = |id: &mut BERReaderSeq<'_, '_>| {
        Ok(Digest {
            hash: id.read_optional(hash)?.unwrap_or(default),
            bytes: id.next().read_bytes()?,
        })
    };
    yasna::parse_ber(bytes, |reader| {
        read_sequence_prefix(reader, |attribute| {
            read_sequence_prefix(attribute.next(), |ids| read_sequence_prefix(ids.next(), id))
        })
    })
}

fn read_tst_info(reader: BERReader<'_, '_>) -> ASN1Result<TstInfo> {
    read_sequence_prefix(reader, |info| {
        if info.next().read_u8()? != VERSION {
            return Err(malformed());
        }

        let _policy = info.next().read_oid()?;
        let imprint = info.next().read_sequence(|imprint| {
            Ok(Digest {
                hash: hash(imprint.next())?,
                bytes: imprint.next().read_bytes()?,
            })
        })?;

        let _serial = info.next().read_der()?;
        let time = info
            .next()
            .read_tagged_implicit(TAG_GENERALIZEDTIME, |reader| reader.read_bytes())?;
        let (time, resolution_us) = parse_generalized_time(&time).ok_or_else(malformed)?;
        let accuracy_us = info.read_optional(read_accuracy)?.unwrap_or(0);
        let _ordering = info.read_optional(|reader| reader.read_bool())?;

        // Other programs choose nonces of any length.
        let nonce = info.read_optional(|reader| reader.read_der())?;
        Ok(TstInfo {
            imprint,
            time,
            margin_us: accuracy_us.max(resolution_us),
            nonce: nonce.and_then(|der| yasna::parse_ber(&der, |reader| reader.read_u64()).ok()),
        })
    })
}

/// Reads an `Accuracy` as microseconds.
fn read_accuracy(reader: BERReader<'_, '_>) -> ASN1Result<u64> {
    reader.read_sequence(|parts| {
        let seconds = parts.read_default(0, |reader| reader.read_u32())?;
        let mut part = |tag| {
            let tag = Tag::context(tag);
            parts.read_default(0, |reader| {
                reader.read_tagged_implicit(tag, |reader| reader.read_u16())
            })
        };
        let millis = part(0)?;
        let micros = part(1)?;
        Ok(u64::from(seconds) * 1_000_000 + u64::from(millis) * 1_000 + u64::from(micros))
    })
}

/// Parses `YYYYMMDDhhmmss[.fraction]Z`. Also returns the value of its last digit in microseconds,
/// because the authority may have cut off the rest.
fn parse_generalized_time(bytes: &[u8]) -> Option<(Micros, u64)> {
    let text = str::from_utf8(bytes).ok()?.strip_suffix('Z')?;
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    if whole.len() != "YYYYMMDDhhmmss".len() || !is_digits(whole) || !is_digits(fraction) {
        return None;
    }

    let (year, rest) = whole.split_at(4);
    let (month, rest) = rest.split_at(2);
    let (day, rest) = rest.split_at(2);
    let (hour, rest) = rest.split_at(2);
    let (minute, second) = rest.split_at(2);

    // The fraction is padded or cut to microseconds.
    let text = format!("{year}-{month}-{day}T{hour}:{minute}:{second}.{fraction:0<6.6}Z");
    let missing_digits = u32::try_from(6_usize.saturating_sub(fraction.len())).ok()?;
    Some((Micros::parse(&text).ok()?, 10_u64.pow(missing_digits)))
}

/// Reads the `AlgorithmIdentifier` of a hash function.
fn hash(reader: BERReader<'_, '_>) -> ASN1Result<Hash> {
    let oid = read_sequence_prefix(reader, |algorithm| algorithm.next().read_oid())?;
    Ok(match oid.components().as_slice() {
        SHA_1 => Hash::Sha1,
        SHA_256 => Hash::Sha256,
        SHA_384 => Hash::Sha384,
        SHA_512 => Hash::Sha512,
        _ => Hash::Unknown,
    })
}

/// Reads the first members of a sequence, and skips the others.
fn read_sequence_prefix<T>(
    reader: BERReader<'_, '_>,
    read: impl FnOnce(&mut BERReaderSeq<'_, '_>) -> ASN1Result<T>,
) -> ASN1Result<T> {
    reader.read_sequence(|members| {
        let value = read(members)?;
        while members.read_optional(|reader| reader.read_der())?.is_some() {}
        Ok(value)
    })
}

/// Reads the encoded members of a `[tag] IMPLICIT SET OF`.
fn tagged_set(reader: BERReader<'_, '_>, tag: u64) -> ASN1Result<Vec<Vec<u8>>> {
    reader.read_tagged_implicit(Tag::context(tag), |set| {
        set.collect_set_of(|reader| reader.read_der())
    })
}

fn expect_oid(reader: BERReader<'_, '_>, oid: &[u64]) -> ASN1Result<()> {
    if reader.read_oid()?.components() == oid {
        Ok(())
    } else {
        Err(malformed())
    }
}

fn exactly_one<T>(items: Vec<T>) -> ASN1Result<T> {
    let [item] = items.try_into().map_err(|_| malformed())?;
    Ok(item)
}

fn malformed() -> ASN1Error {
    ASN1Error::new(ASN1ErrorKind::Invalid)
}
