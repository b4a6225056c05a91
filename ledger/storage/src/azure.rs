//! The calls of Azure Blob Storage that `object_store` lacks: versions, and their locks.

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use object_store::azure::{
    AzureAuthorizer, AzureConfigKey, AzureCredentialProvider, MicrosoftAzure, MicrosoftAzureBuilder,
};
use object_store::client::{
    HttpClient, HttpConnector as _, HttpRequest, HttpRequestBody, ReqwestConnector,
};
use object_store::path::Path;
use reqwest::header::{CONTENT_LENGTH, HeaderMap, HeaderValue};
use reqwest::{Method, StatusCode, Url};
use serde::Deserialize;

use crate::bucket::{Lock, NO_VERSION, Version, Visitor, client_options};

const LOCKED_UNTIL: &str = "x-ms-immutability-policy-until-date";
const LOCK_MODE: &str = "x-ms-immutability-policy-mode";

/// A prefix in a container.
#[derive(Clone, Debug)]
pub(crate) struct Container {
    url: Url,
    /// Empty, or with a final `/`.
    prefix: String,
    account: String,
    credentials: AzureCredentialProvider,
    client: HttpClient,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct BlobPage {
    blobs: Blobs,
    next_marker: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Blobs {
    #[serde(default)]
    blob: Vec<Blob>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Blob {
    name: String,
    version_id: Option<String>,
}

struct Response {
    status: StatusCode,
    headers: HeaderMap,
    body: Bytes,
}

/// Reads the environment. A connection string counts unless an account is named otherwise.
pub(crate) fn builder_from_env() -> anyhow::Result<MicrosoftAzureBuilder> {
    let builder = MicrosoftAzureBuilder::from_env();
    let has_account = builder
        .get_config_value(&AzureConfigKey::AccountName)
        .is_some();
    match std::env::var("AZURE_STORAGE_CONNECTION_STRING") {
        Ok(text) if !has_account => with_connection_string(builder, &text),
        _ => Ok(builder),
    }
}

fn with_connection_string(
    mut builder: MicrosoftAzureBuilder,
    text: &str,
) -> anyhow::Result<MicrosoftAzureBuilder> {
    let value = |key: &str| {
        let mut pairs = text.split(';').filter_map(|pair| pair.split_once('='));
        pairs.find_map(|(name, value)| (name.trim() == key).then(|| value.trim().to_owned()))
    };

    // The text holds a secret, so no error quotes it.
    let account = value("AccountName").context(
        "`AZURE_STORAGE_CONNECTION_STRING` has no `AccountName`: add it, or set \
         `AZURE_STORAGE_ACCOUNT_NAME` and `AZURE_STORAGE_ACCOUNT_KEY`",
    )?;
    let of_suffix =
        value("EndpointSuffix").map(|suffix| format!("https://{account}.blob.{suffix}"));
    let settings = [
        (AzureConfigKey::AccountName, Some(account)),
        (AzureConfigKey::AccessKey, value("AccountKey")),
        (AzureConfigKey::SasKey, value("SharedAccessSignature")),
        (
            AzureConfigKey::Endpoint,
            value("BlobEndpoint").or(of_suffix),
        ),
    ];
    for (key, value) in settings {
        if let Some(value) = value {
            builder = builder.with_config(key, value);
        }
    }
    Ok(builder)
}

impl Container {
    /// Returns `None` for the library's own emulator setting, whose address it does not reveal.
    pub(crate) fn new(
        builder: &MicrosoftAzureBuilder,
        store: &MicrosoftAzure,
        prefix: &str,
    ) -> Option<Self> {
        let setting = |key| builder.get_config_value(&key);
        if setting(AzureConfigKey::UseEmulator)? == "true" {
            return None;
        }

        let account = setting(AzureConfigKey::AccountName)?;
        let endpoint = setting(AzureConfigKey::Endpoint)
            .unwrap_or_else(|| format!("https://{account}.blob.core.windows.net"));
        let mut url = Url::parse(&endpoint).ok()?;
        let container = setting(AzureConfigKey::ContainerName)?;
        url.path_segments_mut()
            .ok()?
            .pop_if_empty()
            .push(&container);

        // The library stores blobs under the escaped prefix.
        let escaped = Path::from(prefix).to_string();
        let parts = escaped.split('/').filter(|part| !part.is_empty());
        let options = client_options("AZURE_");
        Some(Self {
            url,
            prefix: parts.flat_map(|part| [part, "/"]).collect(),
            account,
            credentials: store.credentials().clone(),
            client: ReqwestConnector::default().connect(&options).ok()?,
        })
    }

    /// Visits the versions of the blobs whose names begin with `start`, by name, the oldest first.
    pub(crate) async fn visit_versions(
        &self,
        start: &str,
        visit: Visitor<'_>,
    ) -> anyhow::Result<()> {
        let start = format!("{}{start}", self.prefix);
        let mut marker = String::new();
        loop {
            let mut query = vec![
                ("restype", "container"),
                ("comp", "list"),
                ("include", "versions"),
                ("prefix", &*start),
            ];
            if !marker.is_empty() {
                query.push(("marker", &*marker));
            }

            let response = self.request(Method::GET, None, &query, &[]).await?;
            response.require_success("list the versions of blobs")?;
            let page: BlobPage = quick_xml::de::from_reader(&*response.body)
                .context("the container's response is not one of Azure")?;
            for Blob { name, version_id } in page.blobs.blob {
                let id = version_id.filter(|id| !id.is_empty());
                let version = Version {
                    name: name.strip_prefix(&self.prefix).unwrap_or(&name).to_owned(),
                    // An ID is the time of the upload.
                    uploaded: id.clone().unwrap_or_default(),
                    id: id.unwrap_or_else(|| NO_VERSION.to_owned()),
                    // Azure has no delete markers, and nothing here needs the length.
                    len: Some(0),
                };
                if !visit(version) {
                    return Ok(());
                }
            }

            let next = page.next_marker.unwrap_or_default();
            if next.is_empty() {
                return Ok(());
            }
            ensure!(next != marker, "the list of versions does not advance");
            marker = next;
        }
    }

    pub(crate) async fn read(&self, version: &Version) -> anyhow::Result<Bytes> {
        let query = version_query(version);
        let response = self
            .request(Method::GET, Some(&version.name), &query, &[])
            .await?;
        response.require_success("read a version")?;
        Ok(response.body)
    }

    /// Removes a version that is not the current one. Returns the code of a refusal.
    pub(crate) async fn remove(&self, version: &Version) -> anyhow::Result<Option<String>> {
        let query = version_query(version);
        let response = self
            .request(Method::DELETE, Some(&version.name), &query, &[])
            .await?;
        let is_gone = response.status.is_success() || response.status == StatusCode::NOT_FOUND;
        Ok((!is_gone).then(|| response.code()))
    }

    /// Returns the time-based retention policy of a blob's current version.
    pub(crate) async fn lock(&self, name: &str) -> anyhow::Result<Option<Lock>> {
        let response = self.request(Method::HEAD, Some(name), &[], &[]).await?;
        response.require_success("read a blob's properties")?;
        let Some(until) = response.header(LOCKED_UNTIL) else {
            return Ok(None);
        };

        let time = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(until)?;
        Ok(Some(Lock {
            mode: response.header(LOCK_MODE).unwrap_or("Unlocked").to_owned(),
            until: time.try_into()?,
            until_text: until.to_owned(),
        }))
    }

    pub(crate) async fn set_lock(&self, name: &str, lock: &Lock) -> anyhow::Result<()> {
        let query = [("comp", "immutabilityPolicies")];
        let headers = [(LOCKED_UNTIL, &*lock.until_text), (LOCK_MODE, &*lock.mode)];
        let response = self
            .request(Method::PUT, Some(name), &query, &headers)
            .await?;
        response.require_success("extend a blob's immutability policy")
    }

    async fn request(
        &self,
        method: Method,
        blob: Option<&str>,
        query: &[(&str, &str)],
        headers: &[(&'static str, &str)],
    ) -> anyhow::Result<Response> {
        let mut url = self.url.clone();
        if let (Some(blob), Ok(mut path)) = (blob, url.path_segments_mut()) {
            path.extend(format!("{}{blob}", self.prefix).split('/'));
        }
        if !query.is_empty() {
            url.query_pairs_mut().extend_pairs(query);
        }

        let mut request = HttpRequest::new(HttpRequestBody::empty());
        if method == Method::PUT {
            let zero = HeaderValue::from_static("0");
            request.headers_mut().insert(CONTENT_LENGTH, zero);
        }
        for (name, value) in headers {
            request.headers_mut().insert(*name, value.parse()?);
        }
        *request.method_mut() = method;
        *request.uri_mut() = url.as_str().parse()?;

        let credential = self.credentials.get_credential().await?;
        AzureAuthorizer::new(&credential, &self.account).try_authorize(&mut request)?;

        let response = self.client.execute(request).await;
        let (head, body) = response.context("cannot reach the container")?.into_parts();
        Ok(Response {
            status: head.status,
            headers: head.headers,
            body: body.bytes().await.context("cannot reach the container")?,
        })
    }
}

fn version_query(version: &Version) -> Vec<(&str, &str)> {
    match version.id.as_str() {
        NO_VERSION => Vec::new(),
        id => vec![("versionid", id)],
    }
}

impl Response {
    fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    fn code(&self) -> String {
        let code = self.header("x-ms-error-code");
        code.map_or_else(|| self.status.to_string(), str::to_owned)
    }

    fn require_success(&self, action: &str) -> anyhow::Result<()> {
        if !self.status.is_success() {
            bail!(
                "cannot {action} ({}): check the role Storage Blob Data Owner",
                self.code()
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn versions_are_sought_under_the_escaped_prefix_that_holds_the_blobs() {
        let text = "AccountName=acme;AccountKey=a2V5a2U=;BlobEndpoint=https://127.0.0.1:1/acme";
        let builder = with_connection_string(MicrosoftAzureBuilder::new(), text).unwrap();
        let builder = builder.with_container_name("store");
        let store = builder.clone().build().unwrap();

        for (given, stored) in [
            ("", ""),
            ("backup", "backup/"),
            ("ledger #1//50%/", "ledger %231/50%25/"),
        ] {
            let container = Container::new(&builder, &store, given).unwrap();
            assert_eq!(container.prefix, stored);
            assert_eq!(container.url.path(), "/acme/store");
        }
    }

    #[test]
    fn a_connection_string_names_the_account_its_key_and_its_cloud() {
        let text = "DefaultEndpointsProtocol=https;AccountName=acme;AccountKey=a2V5a2U=;\
                    EndpointSuffix=core.chinacloudapi.cn";
        let builder = with_connection_string(MicrosoftAzureBuilder::new(), text).unwrap();
        let setting = |key| builder.get_config_value(&key).unwrap();
        assert_eq!(setting(AzureConfigKey::AccessKey), "a2V5a2U=");
        assert_eq!(
            setting(AzureConfigKey::Endpoint),
            "https://acme.blob.core.chinacloudapi.cn"
        );

        let error = with_connection_string(MicrosoftAzureBuilder::new(), "AccountKey=secret");
        assert!(!error.unwrap_err().to_string().contains("secret"));
    }
}
