//! Issues certificates under our own CA or a company's, and verifies each one.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use candor_services::files::read_text;
use candor_services::secrets::read_secret;
use rcgen::{
    CertificateParams, ExtendedKeyUsagePurpose, Issuer, KeyIdMethod, KeyPair, PublicKeyData as _,
    SigningKey as _,
};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use webpki::{ALL_VERIFICATION_ALGS, EndEntityCert, KeyUsage, anchor_from_trusted_cert};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;

type Der = CertificateDer<'static>;

/// The position of the issuer's name among the signed fields of a certificate (RFC 5280, 4.1).
const ISSUER_FIELD: usize = 3;
/// The bytes in one line of a PEM file.
const PEM_LINE_BYTES: usize = 48;

/// A CA with its key.
pub struct IssuingCa {
    key: KeyPair,
    path: PathBuf,
    /// Every certificate in its file. Peers trust them all.
    bundle: Vec<Der>,
    /// The certificate of the key.
    own: Der,
    /// The issuers above it, as far as the file has them.
    parents: Vec<Der>,
}

impl IssuingCa {
    /// Loads the CA whose key lies next to a file of certificates, which may be in any order.
    pub fn load(path: &Path) -> anyhow::Result<Self> {
        let key_path = path.with_extension("key");
        let key = parse_key(&read_secret(&key_path)?, &key_path)?;

        let unusable = || format!("cannot use the CA in `{}`", path.display());
        let bundle = parse_certificates(&read_text(path)?).with_context(unusable)?;
        let (own, parents) = find_chain(&bundle, &key, &key_path).with_context(unusable)?;
        Ok(Self {
            key,
            path: path.to_owned(),
            bundle,
            own,
            parents,
        })
    }

    /// Returns a verified certificate for a key in PEM, followed by the intermediate CAs.
    pub fn issue(&self, params: &CertificateParams, key: &KeyPair) -> anyhow::Result<String> {
        let mut params = params.clone();
        let mut intermediates = Vec::new();
        for der in std::iter::once(&self.own).chain(&self.parents) {
            let ca = parse(der)?;
            // A certificate that outlived its CA would fail before any warning of its expiry.
            params.not_after = params.not_after.min(ca.validity().not_after.to_datetime());
            if !is_root(&ca) {
                intermediates.push(der.clone());
            }
        }

        let chain = [vec![self.sign(&params, key)?], intermediates].concat();
        for usage in &params.extended_key_usages {
            self.check(&chain, usage).map_err(|error| {
                let path = self.path.display();
                anyhow!(
                    "the CA in `{path}` cannot issue a valid certificate: {}",
                    explain(&error)
                )
            })?;
        }
        Ok(chain.iter().map(to_pem).collect())
    }

    fn check(&self, chain: &[Der], usage: &ExtendedKeyUsagePurpose) -> Result<(), webpki::Error> {
        verify(chain, &self.bundle, usage)?;

        // Our programs stop at the first CA that they trust. OpenSSL goes on to the root, and so
        // also applies the limits of those above it.
        let Some(top) = self.parents.last() else {
            return Ok(());
        };
        match verify(chain, std::slice::from_ref(top), usage) {
            Err(
                error @ (webpki::Error::NameConstraintViolation
                | webpki::Error::PathLenConstraintViolated),
            ) => Err(error),
            _ => Ok(()),
        }
    }

    /// The issuer's name must match the CA's byte for byte, and `rcgen` cannot represent all names,
    /// such as one with two `DC`. So its draft gets the CA's own bytes, and is signed again.
    fn sign(&self, params: &CertificateParams, key: &KeyPair) -> anyhow::Result<Der> {
        let ca = parse(&self.own)?;
        let mut stand_in = CertificateParams::default();
        if let Some(id) = key_id(&ca) {
            stand_in.key_identifier_method = KeyIdMethod::PreSpecified(id.to_vec());
        }
        let draft = params.signed_by(key, &Issuer::new(stand_in, &self.key))?;

        let parts = split_sequence(draft.der())?;
        let [signed, algorithm, _] = parts.as_slice() else {
            bail!("the draft of a certificate is malformed");
        };
        let mut fields = split_sequence(signed)?;
        let issuer = fields
            .get_mut(ISSUER_FIELD)
            .context("the draft has no issuer")?;
        *issuer = ca.subject().as_raw().to_vec();

        let signed = join_sequence(&fields);
        let signature = self.key.sign(&signed)?;
        let signature = yasna::construct_der(|writer| {
            writer.write_bitvec_bytes(&signature, signature.len() * 8);
        });
        Ok(join_sequence(&[signed, algorithm.clone(), signature]).into())
    }
}

/// Whether those who trust a file of CAs accept a server's certificate now. Both are in PEM.
pub fn is_accepted(certificate: &str, cas: &str) -> bool {
    let (Ok(chain), Ok(cas)) = (parse_certificates(certificate), parse_certificates(cas)) else {
        return false;
    };
    verify(&chain, &cas, &ExtendedKeyUsagePurpose::ServerAuth).is_ok()
}

/// Parses the key in a PEM file: PKCS#8, PKCS#1 or SEC1, among any other sections.
pub fn parse_key(text: &str, path: &Path) -> anyhow::Result<KeyPair> {
    let path = path.display();
    ensure!(
        !text.contains("ENCRYPTED PRIVATE KEY") && !text.contains("Proc-Type:"),
        "`{path}` is encrypted: decrypt it for this run, with `openssl pkey`"
    );

    let der = PrivateKeyDer::from_pem_slice(text.as_bytes())
        .map_err(|_| anyhow!("`{path}` has no private key in PEM format"))?;
    KeyPair::try_from(&der).map_err(|_| {
        anyhow!("cannot use `{path}`: expected RSA with at least 2048 bits, P-256, P-384, P-521 or Ed25519")
    })
}

/// Returns the certificate of a key, and those of the issuers above it.
fn find_chain(bundle: &[Der], key: &KeyPair, key_path: &Path) -> anyhow::Result<(Der, Vec<Der>)> {
    let mut candidates = Vec::new();
    for der in bundle {
        candidates.push((der, parse(der)?));
    }
    // A renewed CA keeps its key and its name, and the file may still have its old certificate.
    candidates.sort_by_key(|(_, ca)| !ca.validity().is_valid());

    let has_key =
        |ca: &X509Certificate<'_>| *ca.public_key().subject_public_key.data == *key.der_bytes();
    let Some(index) = candidates.iter().position(|(_, ca)| has_key(ca)) else {
        bail!(
            "none of its certificates is for the key `{}`",
            key_path.display()
        );
    };

    let (own, mut ca) = candidates.remove(index);
    let mut parents = Vec::new();
    loop {
        check_may_issue(&ca)?;
        let parent = candidates
            .iter()
            .position(|(_, other)| is_issuer(other, &ca));
        match parent {
            Some(index) if !is_root(&ca) => {
                let (der, parent) = candidates.remove(index);
                parents.push(der.clone());
                ca = parent;
            }
            _ => return Ok((own.clone(), parents)),
        }
    }
}

fn check_may_issue(ca: &X509Certificate<'_>) -> anyhow::Result<()> {
    let name = ca.subject();
    // The first version of X.509 has no extensions, and old roots still use it.
    let is_ca = ca.is_ca() || (is_root(ca) && ca.extensions().is_empty());
    let may_sign = ca
        .key_usage()?
        .is_none_or(|usage| usage.value.key_cert_sign());
    ensure!(is_ca && may_sign, "`{name}` may not sign certificates");

    let validity = ca.validity();
    ensure!(
        validity.is_valid(),
        "`{name}` is valid only from {} to {}",
        validity.not_before,
        validity.not_after
    );
    Ok(())
}

fn is_root(ca: &X509Certificate<'_>) -> bool {
    is_issuer(ca, ca)
}

fn is_issuer(ca: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    let named_key = certificate.iter_extensions().find_map(|extension| {
        let ParsedExtension::AuthorityKeyIdentifier(authority) = extension.parsed_extension()
        else {
            return None;
        };
        authority.key_identifier.as_ref().map(|id| id.0)
    });
    let is_other_key = named_key
        .zip(key_id(ca))
        .is_some_and(|(named, own)| named != own);
    ca.subject().as_raw() == certificate.issuer().as_raw() && !is_other_key
}

fn key_id<'a>(ca: &'a X509Certificate<'_>) -> Option<&'a [u8]> {
    ca.iter_extensions()
        .find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0),
            _ => None,
        })
}

/// Verifies a certificate, which the intermediate CAs follow, as the other end of a connection does.
fn verify(
    chain: &[Der],
    cas: &[Der],
    usage: &ExtendedKeyUsagePurpose,
) -> Result<(), webpki::Error> {
    let (own, intermediates) = chain.split_first().ok_or(webpki::Error::BadDer)?;
    let anchors = cas.iter().map(anchor_from_trusted_cert);
    let anchors = anchors.collect::<Result<Vec<_>, _>>()?;
    let usage = match usage {
        ExtendedKeyUsagePurpose::ClientAuth => KeyUsage::client_auth(),
        _ => KeyUsage::server_auth(),
    };

    let now = UnixTime::now();
    EndEntityCert::try_from(own)?
        .verify_for_usage(
            ALL_VERIFICATION_ALGS,
            &anchors,
            intermediates,
            now,
            usage,
            None,
            None,
        )
        .map(drop)
}

fn explain(error: &webpki::Error) -> String {
    match error {
        webpki::Error::NameConstraintViolation => {
            "its name constraints exclude one of the names, or are on directory names, which are \
             not supported"
                .to_owned()
        }
        webpki::Error::PathLenConstraintViolated => {
            "its chain is longer than a CA allows".to_owned()
        }
        _ => error.to_string(),
    }
}

fn parse_certificates(text: &str) -> anyhow::Result<Vec<Der>> {
    match CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        _ => bail!("expected certificates in PEM format"),
    }
}

fn parse(der: &Der) -> anyhow::Result<X509Certificate<'_>> {
    let (_, certificate) =
        x509_parser::parse_x509_certificate(der).context("invalid certificate")?;
    Ok(certificate)
}

fn to_pem(der: &Der) -> String {
    let lines = der.chunks(PEM_LINE_BYTES);
    let lines: Vec<_> = lines.map(|line| BASE64_STANDARD.encode(line)).collect();
    let body = lines.join("\n");
    format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n")
}

fn split_sequence(der: &[u8]) -> anyhow::Result<Vec<Vec<u8>>> {
    let mut elements = Vec::new();
    let parsed = yasna::parse_der(der, |reader| {
        reader.read_sequence_of(|element| {
            elements.push(element.read_der()?);
            Ok(())
        })
    });
    parsed.map_err(|error| anyhow!("invalid DER: {error}"))?;
    Ok(elements)
}

fn join_sequence(elements: &[Vec<u8>]) -> Vec<u8> {
    yasna::construct_der(|writer| {
        writer.write_sequence(|sequence| {
            for element in elements {
                sequence.next().write_der(element);
            }
        });
    })
}
