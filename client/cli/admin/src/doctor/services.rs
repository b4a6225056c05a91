//! The check of the processes beside the nodes, by their health routes.

use std::path::Path;

use anyhow::Context as _;
use candor_runtime::client;
use candor_services::files::read_text;
use candor_storage::volume::{self, Volume};
use reqwest::tls::TlsInfo;
use reqwest::{Response, Url};

use super::report::{Check, Finding, Status};
use super::{Installation, Options, backup, certificates, feed};
use crate::service_list::{self, Service};

/// Enough for the reasons that a health route gives.
const BODY_LEN_MAX: usize = 8 << 10;
/// Sent by a `/livez` that says too little.
const READINESS_HEADER: &str = "x-candor-readiness";

/// A health route.
struct Route {
    check: Check,
    name: String,
    url: Url,
    token: Option<String>,
    /// Whether it is a directory's own gateway, whose certificate is for a name that only its owner
    /// knows. It gets no token, so only the certificate's validity period matters.
    is_own: bool,
}

/// Returns a finding if no service is known. Earlier releases wrote no list, so a missing one does
/// not change the exit status.
pub(super) fn check_list(options: &Options<'_>) -> Option<Finding> {
    match &options.services {
        _ if !options.urls.is_empty() => None,
        Some(services)
            if services
                .iter()
                .any(|service| check_of(service) == Check::Services) =>
        {
            None
        }
        Some(_) => Some(Check::Services.ok("the deployment has none")),
        None => Some(Check::Services.skipped(
            format!(
                "there is no `{}` beside the client configuration",
                service_list::FILE
            ),
            "run `candor ops init`, which writes it for the operator, or pass each service to --url",
        )),
    }
}

/// Returns the check under which a service is listed.
pub(super) fn check_of(service: &Service) -> Check {
    match service.role.as_str() {
        "backup" => Check::Backup,
        _ => Check::Services,
    }
}

pub(super) async fn check_listed(
    installation: &Installation<'_>,
    service: &Service,
) -> anyhow::Result<Vec<Finding>> {
    let check = check_of(service);
    let name = format!("the {} on {}", service.role, service.host);
    match (&service.url, &service.actor) {
        (Some(url), _) => {
            let token = service
                .token_file
                .as_deref()
                .and_then(|file| read_text(file).ok());
            let route = Route {
                check,
                url: url
                    .parse()
                    .with_context(|| format!("invalid `url` of {name}"))?,
                name,
                is_own: installation.directory.is_some() && token.is_none(),
                token: token.map(|token| token.trim().to_owned()),
            };
            route.check(installation).await
        }
        (None, Some(actor)) => Ok(vec![feed::check(installation, &name, actor).await?]),
        (None, None) if check == Check::Backup => {
            Ok(vec![backup::check_continuous(installation, &name)])
        }
        (None, None) => {
            let message = format!("{name} has no known health route");
            let action = "pass its address to --url, or check it yourself";
            Ok(vec![check.skipped(message, action)])
        }
    }
}

pub(super) async fn check_url(
    installation: &Installation<'_>,
    url: &Url,
) -> anyhow::Result<Vec<Finding>> {
    let route = Route {
        check: Check::Services,
        // The rest of the URL may contain a password.
        name: format!("{}{}", url.origin().ascii_serialization(), url.path()),
        url: url.clone(),
        token: None,
        is_own: false,
    };
    route.check(installation).await
}

impl Route {
    async fn check(mut self, installation: &Installation<'_>) -> anyhow::Result<Vec<Finding>> {
        let mut response = self.get(installation).await;
        if response
            .as_ref()
            .is_ok_and(|response| response.headers().contains_key(READINESS_HEADER))
        {
            self.url = self.url.join("readyz")?;
            response = self.get(installation).await;
        }

        let name = &self.name;
        let response = match response {
            Ok(response) => response,
            Err(error) => {
                let action = "start it, or correct its address or certificate";
                return Ok(vec![
                    self.check
                        .failed(format!("{name} does not respond: {error:#}"), action),
                ]);
            }
        };

        let tls = response.extensions().get::<TlsInfo>();
        let certificate = tls.and_then(TlsInfo::peer_certificate);
        let validity = certificate.map(certificates::parse_validity).transpose()?;

        let volume = response
            .headers()
            .get(volume::HEADER)
            .and_then(|value| Volume::parse(value.to_str().ok()?));
        let status = response.status();
        let body = client::read_body(response, BODY_LEN_MAX)
            .await?
            .unwrap_or_default();
        let body = String::from_utf8_lossy(&body);
        let mut findings: Vec<_> = body
            .lines()
            .filter_map(|line| self.parse_line(line))
            .collect();

        let has_failure = findings
            .iter()
            .any(|finding| finding.status == Status::Failed);
        if !status.is_success() && !has_failure {
            let reasons = body.trim().replace('\n', "; ");
            findings.push(self.check.failed(
                format!("{name} responds {status}: {reasons}"),
                "read its log",
            ));
        } else if findings.is_empty() {
            findings.push(self.check.ok(format!("{name} is healthy")));
        }

        findings.extend(validity.map(|validity| certificates::check_validity(name, validity)));

        // The services of a directory are on its volume.
        if installation.directory.is_none()
            && let Some(volume) = volume
            && let Some(growth) = installation.growth().await
        {
            findings.push(growth.forecast(name, volume));
        }
        Ok(findings)
    }

    /// Parses a line of a gateway's `/readyz`: `SEVERITY: CAUSE: REMEDY`.
    fn parse_line(&self, line: &str) -> Option<Finding> {
        let (severity, rest) = line.split_once(": ")?;
        let (cause, remedy) = rest.split_once(": ").unwrap_or((rest, "read its log"));
        let name = &self.name;
        match severity {
            "failed" | "delayed" => Some(
                self.check
                    .failed(format!("{name} is not recording: {cause}"), remedy),
            ),
            "warning" => Some(self.check.warning(format!("{name}: {cause}"), remedy)),
            _ => None,
        }
    }

    async fn get(&self, installation: &Installation<'_>) -> anyhow::Result<Response> {
        let ca = installation.cluster.tls.as_ref().map(|tls| &*tls.ca);
        let response = self.get_under(installation, ca).await;

        // A service that browsers use may have a public certificate.
        if response.is_err() && ca.is_some() && self.url.scheme() == "https" {
            return self.get_under(installation, None).await.or(response);
        }
        response
    }

    async fn get_under(
        &self,
        installation: &Installation<'_>,
        ca: Option<&Path>,
    ) -> anyhow::Result<Response> {
        // A proxy's response says nothing about this server.
        let builder = client::builder_for(&self.url, ca)?
            .no_proxy()
            .tls_danger_accept_invalid_certs(self.is_own)
            .tls_info(true);
        // Two attempts fit into the time of one check.
        let client = builder
            .timeout(installation.cluster.timeout * 3 / 4)
            .build()?;

        let mut request = client.get(self.url.clone());
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        }
        Ok(request.send().await.map_err(reqwest::Error::without_url)?)
    }
}
