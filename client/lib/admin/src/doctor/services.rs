//! The check of the processes beside the nodes, by their health routes.

use std::path::Path;

use candor_runtime::client;
use reqwest::tls::TlsInfo;
use reqwest::{Response, Url};

use super::report::{Check, Finding};
use super::{Installation, certificates};

/// Enough for the reasons that a health route gives.
const BODY_LEN_MAX: usize = 1_024;

pub(super) async fn check(
    installation: &Installation<'_>,
    url: &Url,
) -> anyhow::Result<Vec<Finding>> {
    // The rest of the URL may contain a password.
    let name = format!("{}{}", url.origin().ascii_serialization(), url.path());
    let ca = installation.cluster.tls.as_ref().map(|tls| &*tls.ca);
    let mut response = get(installation, url, ca).await;

    // A service that browsers use may have a public certificate.
    if response.is_err() && ca.is_some() && url.scheme() == "https" {
        response = get(installation, url, None).await.or(response);
    }
    let response = match response {
        Ok(response) => response,
        Err(error) => {
            let action = "start it, or correct its address or certificate";
            return Ok(vec![
                Check::Services.failed(format!("{name}: {error:#}"), action),
            ]);
        }
    };

    let mut findings = Vec::new();
    let tls = response.extensions().get::<TlsInfo>();
    if let Some(der) = tls.and_then(TlsInfo::peer_certificate) {
        findings.push(certificates::check_validity(
            &name,
            certificates::parse_validity(der)?,
        ));
    }

    let status = response.status();
    findings.push(if status.is_success() {
        Check::Services.ok(format!("{name} is healthy"))
    } else {
        let body = client::read_body(response, BODY_LEN_MAX)
            .await
            .ok()
            .flatten()
            .unwrap_or_default();
        let reasons = String::from_utf8_lossy(&body).trim().replace('\n', "; ");
        Check::Services.failed(
            format!("{name} responds {status}: {reasons}"),
            "read its log",
        )
    });
    Ok(findings)
}

async fn get(
    installation: &Installation<'_>,
    url: &Url,
    ca: Option<&Path>,
) -> anyhow::Result<Response> {
    // A proxy's response says nothing about this server.
    let builder = client::builder_for(url, ca)?.no_proxy().tls_info(true);
    let client = builder.timeout(installation.cluster.timeout).build()?;
    let response = client.get(url.clone()).send().await;
    Ok(response.map_err(reqwest::Error::without_url)?)
}
