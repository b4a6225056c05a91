//! The parameters of the certificates that `candor ops certs` and `candor ops init` issue.

use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};

pub const CA_NAME: &str = "Candor cluster authority";
pub const CLIENT_CA_NAME: &str = "Candor client authority";
/// Default lifetime of a certificate.
pub const DAYS: u64 = 365;
/// Lifetime of a CA: longer than any cluster should run without a review of its certificates.
pub const CA_DAYS: u64 = 3_650;
const DAY: Duration = Duration::from_hours(24);
/// Certificates are backdated by this much, so that a machine with a slow clock accepts them.
const BACKDATE: Duration = Duration::from_hours(1);

/// A CA with its key.
pub type Authority = Issuer<'static, KeyPair>;

pub fn ca_params(name: &str) -> anyhow::Result<CertificateParams> {
    let mut params = CertificateParams::new(Vec::new())?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.distinguished_name.push(DnType::CommonName, name);
    set_validity(&mut params, CA_DAYS);
    Ok(params)
}

pub fn certificate_params(
    hosts: &[String],
    name: &str,
    days: u64,
    usages: &[ExtendedKeyUsagePurpose],
) -> anyhow::Result<CertificateParams> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name.push(DnType::CommonName, name);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = usages.to_vec();
    params.use_authority_key_identifier_extension = true;
    set_validity(&mut params, days);
    Ok(params)
}

fn set_validity(params: &mut CertificateParams, days: u64) {
    let now = SystemTime::now();
    let days = u32::try_from(days).unwrap_or(u32::MAX);
    params.not_before = (now - BACKDATE).into();
    params.not_after = (now + DAY.saturating_mul(days)).into();
}
