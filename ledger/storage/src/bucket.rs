//! A prefix in an S3 bucket, with the versions of its objects.
//!
//! Object Lock protects versions, not names: a writer can still put a new version or a delete
//! marker on top of a locked one. A reader that distrusts the writer must therefore list versions.

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use candor_macros::compiled_once;
use md5::{Digest as _, Md5};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::client::{
    HttpClient, HttpConnector as _, HttpRequest, HttpRequestBody, ReqwestConnector,
};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::signer::{SignedUrlOptions, Signer as _};
use object_store::{ClientConfigKey, ClientOptions, GetOptions, ObjectStore as _, RetryConfig};
use reqwest::header::{CONTENT_LENGTH, HeaderName, HeaderValue};
use reqwest::{Method, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::LOCKED;

/// Long enough to transfer a pack of 256 MiB at 1 Mbit/s.
pub(crate) const TRANSFER_TIMEOUT: &str = "40 minutes";
/// The ID of an object that was stored without versioning.
pub(crate) const NO_VERSION: &str = "null";
const QUERY_TIMEOUT: Duration = Duration::from_mins(1);
/// The sets of variables that `object_store` prefers to the machine's identity.
const CREDENTIAL_VARIABLES: [&[&str]; 4] = [
    &["AWS_ACCESS_KEY_ID"],
    &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
    &["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"],
    &[
        "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    ],
];

/// A location such as `s3://bucket/prefix`, configured by the standard environment variables
/// (`AWS_ACCESS_KEY_ID`, `AWS_ENDPOINT_URL` and so on).
#[derive(Clone, Debug)]
pub struct Bucket {
    store: AmazonS3,
    prefix: Path,
    /// For the calls that `object_store` lacks, with the same TLS and proxy settings.
    client: HttpClient,
    retry: RetryConfig,
}

/// One version of an object, or a delete marker.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[non_exhaustive]
pub struct Version {
    /// The object's name below the prefix.
    #[serde(rename = "Key")]
    pub name: String,
    /// The version's ID; `null` in a bucket without versioning.
    #[serde(rename = "VersionId")]
    pub id: String,
    /// The time of the upload by the bucket's clock, in RFC 3339.
    #[serde(rename = "LastModified")]
    pub uploaded: String,
    /// The length in bytes, or `None` for a delete marker.
    #[serde(rename = "Size")]
    pub len: Option<u64>,
}

/// Takes a version, and returns whether to go on.
pub(crate) type Visitor<'a> = &'a mut (dyn FnMut(Version) -> bool + Send);

/// The time until which a version cannot be deleted.
pub(crate) struct Lock {
    pub(crate) mode: String,
    pub(crate) until: SystemTime,
    /// The same time, as the store writes it.
    pub(crate) until_text: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ObjectRetention {
    mode: String,
    retain_until_date: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct VersionPage {
    #[serde(default)]
    version: Vec<Version>,
    #[serde(default)]
    delete_marker: Vec<Version>,
    is_truncated: bool,
    next_key_marker: Option<String>,
    next_version_id_marker: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct LockConfiguration {
    rule: Option<LockRule>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct LockRule {
    default_retention: Retention,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Retention {
    mode: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ErrorBody {
    code: String,
}

/// The store has no call that lists versions. Cloudflare R2 keeps none, but gives uploads an ID.
#[derive(Debug)]
pub(crate) struct NoVersionList;

impl std::fmt::Display for NoVersionList {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the store cannot list object versions (NotImplemented)")
    }
}

impl Bucket {
    /// Opens `s3://bucket/prefix`. With `checksums`, each upload carries a SHA-256 checksum, which
    /// buckets with Object Lock demand. For a store that rejects it, set
    /// `AWS_REQUEST_CHECKSUM_CALCULATION=when_required`, as for Amazon's own tools.
    pub fn open(address: &str, checksums: bool) -> anyhow::Result<Self> {
        Self::open_with(address, checksums, RetryConfig::default())
    }

    pub(crate) fn open_with(
        address: &str,
        checksums: bool,
        retry: RetryConfig,
    ) -> anyhow::Result<Self> {
        let location = address.strip_prefix("s3://").with_context(|| {
            format!("invalid bucket address `{address}`: expected `s3://bucket/prefix`")
        })?;
        let (bucket, prefix) = location.split_once('/').unwrap_or((location, ""));

        require_no_profile(|name| std::env::var_os(name).is_some_and(|value| !value.is_empty()))?;
        let timeout = AmazonS3ConfigKey::Client(ClientConfigKey::Timeout);
        let mut builder = AmazonS3Builder::from_env()
            .with_bucket_name(bucket)
            .with_retry(retry.clone())
            .with_config(timeout, TRANSFER_TIMEOUT);

        let calculation = std::env::var("AWS_REQUEST_CHECKSUM_CALCULATION");
        if checksums
            && !calculation.is_ok_and(|setting| setting.eq_ignore_ascii_case("when_required"))
        {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }

        let context = || format!("cannot open `{address}`");
        let client = ReqwestConnector::default().connect(&client_options("AWS_"));
        Ok(Self {
            store: builder.build().with_context(context)?,
            prefix: Path::from(prefix),
            client: client.with_context(context)?,
            retry,
        })
    }

    /// Returns the objects below the prefix as a store of their own.
    pub(crate) fn into_store(self) -> PrefixStore<AmazonS3> {
        PrefixStore::new(self.store, self.prefix)
    }

    /// Lists every version and delete marker directly below the prefix, by name and then by age,
    /// oldest first.
    #[compiled_once]
    pub async fn versions(&self) -> anyhow::Result<Vec<Version>> {
        self.list_versions("").await
    }

    /// Removes one version. Returns the code of a refusal.
    pub(crate) async fn remove(&self, version: &Version) -> anyhow::Result<Option<String>> {
        let path = Path::parse(self.object_key(&version.name))?;
        let query = [("versionId", version.id.as_str())];
        let (status, body) = self.request(&Method::DELETE, &path, &query, "").await?;
        if status.is_success() {
            return Ok(None);
        }
        Ok(Some(parse_xml::<ErrorBody>(status, &body)?.code))
    }

    /// Deletes an object as a whole. A bucket with versioning keeps it behind a marker.
    pub(crate) async fn delete(&self, name: &str) -> anyhow::Result<()> {
        let path = Path::parse(self.object_key(name))?;
        let (status, _) = self.request(&Method::DELETE, &path, &[], "").await?;
        ensure!(status.is_success(), "the store responds {status}");
        Ok(())
    }

    /// Says until when a version is locked, if it is.
    pub(crate) async fn describe_lock(&self, version: &Version) -> Option<String> {
        let path = Path::parse(self.object_key(&version.name)).ok()?;
        let query = [("retention", ""), ("versionId", version.id.as_str())];
        let (status, body) = self.request(&Method::GET, &path, &query, "").await.ok()?;
        let retention: ObjectRetention = parse_xml(status, &body).ok()?;
        let until: jiff::Timestamp = retention.retain_until_date.parse().ok()?;
        (until > jiff::Timestamp::now()).then(|| format!("{LOCKED} {until:.0}"))
    }

    /// Returns the retention of an object's current version, if the bucket locks new objects.
    pub(crate) async fn lock(&self, name: &str) -> anyhow::Result<Option<Lock>> {
        if self.default_retention().await?.is_none() {
            return Ok(None);
        }

        let path = Path::parse(self.object_key(name))?;
        let query = [("retention", "")];
        let (status, body) = self.request(&Method::GET, &path, &query, "").await?;
        if !status.is_success() {
            let ErrorBody { code } = parse_xml(status, &body)?;
            ensure!(
                code == "NoSuchObjectLockConfiguration",
                "cannot read the lock of `{name}` ({code}): check the permission \
                 `s3:GetObjectRetention`"
            );
            return Ok(None);
        }

        let retention: ObjectRetention = parse_xml(status, &body)?;
        let until: jiff::Timestamp = retention.retain_until_date.parse()?;
        Ok(Some(Lock {
            mode: retention.mode,
            until: until.try_into()?,
            until_text: until.to_string(),
        }))
    }

    pub(crate) async fn set_lock(&self, name: &str, lock: &Lock) -> anyhow::Result<()> {
        let retention = format!(
            "<Retention xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Mode>{}</Mode>\
             <RetainUntilDate>{}</RetainUntilDate></Retention>",
            quick_xml::escape::escape(&*lock.mode),
            lock.until_text
        );
        let path = Path::parse(self.object_key(name))?;
        let query = [("retention", "")];
        let (status, body) = self
            .request(&Method::PUT, &path, &query, &retention)
            .await?;
        if !status.is_success() {
            let ErrorBody { code } = parse_xml(status, &body)?;
            bail!(
                "cannot extend the lock of `{name}` ({code}): check the permission \
                 `s3:PutObjectRetention`"
            );
        }
        Ok(())
    }

    /// Lists the versions of the objects whose names begin with `start`, and have no later `/`.
    pub(crate) async fn list_versions(&self, start: &str) -> anyhow::Result<Vec<Version>> {
        let mut versions = Vec::new();
        let mut collect = |version| {
            versions.push(version);
            true
        };
        self.visit_versions(start, &mut collect).await?;

        // S3 lists the newest first, which decides between equal times.
        versions.reverse();
        versions.sort_by(|a, b| (&a.name, &a.uploaded).cmp(&(&b.name, &b.uploaded)));
        Ok(versions)
    }

    /// Visits the same versions in the bucket's order. A page's delete markers follow its versions.
    pub(crate) async fn visit_versions(
        &self,
        start: &str,
        visit: Visitor<'_>,
    ) -> anyhow::Result<()> {
        let prefix = self.object_key("");
        let start = self.object_key(start);
        let mut markers = Vec::new();
        loop {
            let mut query = vec![("versions", ""), ("delimiter", "/"), ("prefix", &*start)];
            let names = ["key-marker", "version-id-marker"].into_iter();
            query.extend(names.zip(markers.iter().map(String::as_str)));

            let page: VersionPage = match self.query(&query).await? {
                Ok(page) => page,
                Err(ErrorBody { code }) if code == "NotImplemented" => bail!(NoVersionList),
                Err(ErrorBody { code }) => bail!(
                    "cannot list the object versions ({code}): check the bucket's name and the \
                     permission `s3:ListBucketVersions`"
                ),
            };

            let without_len = |marker| Version {
                len: None,
                ..marker
            };
            let delete_markers = page.delete_marker.into_iter().map(without_len);
            for mut version in page.version.into_iter().chain(delete_markers) {
                if version.name.starts_with(&prefix) {
                    version.name.drain(..prefix.len());
                }
                if !visit(version) {
                    return Ok(());
                }
            }
            if !page.is_truncated {
                return Ok(());
            }

            // A version marker has no meaning without a key marker.
            let mut next = Vec::new();
            if let Some(key_marker) = page.next_key_marker {
                next.push(key_marker);
                next.extend(page.next_version_id_marker);
            }
            next.retain(|marker| !marker.is_empty());
            ensure!(
                !next.is_empty() && next != markers,
                "the bucket's list of versions does not advance"
            );
            markers = next;
        }
    }

    /// Reads one version of an object.
    pub async fn read(&self, version: &Version) -> anyhow::Result<Bytes> {
        let options = GetOptions {
            version: Some(version.id.clone()),
            ..GetOptions::default()
        };
        let path = Path::parse(self.object_key(&version.name))?;
        let read = async { self.store.get_opts(&path, options).await?.bytes().await };

        let name = &version.name;
        let id = &version.id;
        read.await
            .with_context(|| format!("cannot read version `{id}` of `{name}`"))
    }

    /// Returns whether the bucket locks new objects in compliance mode, in which not even its owner
    /// can remove a version.
    ///
    /// # Errors
    /// Fails if the bucket does not tell, as when the request is denied.
    #[compiled_once]
    pub async fn is_locked(&self) -> anyhow::Result<bool> {
        let retention = self.default_retention().await?;
        Ok(retention.is_some_and(|retention| retention.mode == "COMPLIANCE"))
    }

    async fn default_retention(&self) -> anyhow::Result<Option<Retention>> {
        const UNLOCKED: [&str; 2] = ["ObjectLockConfigurationNotFoundError", "NotImplemented"];
        let found = self.query::<LockConfiguration>(&[("object-lock", "")]);
        match found.await? {
            Ok(LockConfiguration { rule }) => Ok(rule.map(|rule| rule.default_retention)),
            Err(ErrorBody { code }) if UNLOCKED.contains(&code.as_str()) => Ok(None),
            Err(ErrorBody { code }) => bail!(
                "cannot read the bucket's Object Lock configuration ({code}): check the \
                 permission `s3:GetBucketObjectLockConfiguration`"
            ),
        }
    }

    fn object_key(&self, name: &str) -> String {
        match self.prefix.as_ref() {
            "" => name.to_owned(),
            prefix => format!("{prefix}/{name}"),
        }
    }

    /// Makes a GET request on the bucket itself. The inner error is the bucket's refusal.
    async fn query<T: DeserializeOwned>(
        &self,
        query: &[(&str, &str)],
    ) -> anyhow::Result<Result<T, ErrorBody>> {
        let (status, body) = self
            .request(&Method::GET, &Path::default(), query, "")
            .await?;
        if status.is_success() {
            parse_xml(status, &body).map(Ok)
        } else {
            parse_xml(status, &body).map(Err)
        }
    }

    /// Makes a call that `object_store` lacks, and retries it as that library would.
    async fn request(
        &self,
        method: &Method,
        path: &Path,
        query: &[(&str, &str)],
        body: &str,
    ) -> anyhow::Result<(StatusCode, Bytes)> {
        let started = Instant::now();
        let backoff = &self.retry.backoff;
        let mut delay = backoff.init_backoff;
        for _ in 0..self.retry.max_retries {
            let response = self.request_once(method, path, query, body).await;
            let is_final = matches!(&response, Ok((status, _)) if !is_transient(*status));
            if is_final || started.elapsed() > self.retry.retry_timeout {
                return response;
            }

            tokio::time::sleep(delay).await;
            delay = delay.mul_f64(backoff.base).min(backoff.max_backoff);
        }

        self.request_once(method, path, query, body).await
    }

    async fn request_once(
        &self,
        method: &Method,
        path: &Path,
        query: &[(&str, &str)],
        body: &str,
    ) -> anyhow::Result<(StatusCode, Bytes)> {
        let mut options = SignedUrlOptions::new().with_query(query.iter().copied());
        let mut request = HttpRequest::new(HttpRequestBody::from(body.to_owned()));
        if !body.is_empty() {
            let name = HeaderName::from_static("content-md5");
            let checksum: HeaderValue = BASE64_STANDARD.encode(Md5::digest(body)).parse()?;
            let headers = request.headers_mut();
            headers.insert(CONTENT_LENGTH, body.len().into());
            headers.insert(name.clone(), checksum.clone());
            options = options.with_signed_header(name, checksum);
        }

        let url = self
            .store
            .signed_url_opts(method.clone(), path, QUERY_TIMEOUT, &options);
        *request.method_mut() = method.clone();
        *request.uri_mut() = url.await?.as_str().parse()?;

        // The client's errors omit the URL, whose signature must not reach logs.
        let response = self.client.execute(request).await;
        let (head, body) = response.context("cannot reach the bucket")?.into_parts();
        let body = body.bytes().await.context("cannot reach the bucket")?;
        Ok((head.status, body))
    }
}

/// The library reads no profiles, and would use the machine's identity in place of the chosen one.
fn require_no_profile(is_set: impl Fn(&str) -> bool) -> anyhow::Result<()> {
    let has_credentials = CREDENTIAL_VARIABLES
        .iter()
        .any(|names| names.iter().copied().all(&is_set));
    ensure!(
        !is_set("AWS_PROFILE") || has_credentials,
        "`AWS_PROFILE` is set, but profiles are not read: set the variables that `aws configure \
         export-credentials --format env` prints, or unset it to use the machine's identity"
    );
    Ok(())
}

/// Returns the HTTP settings that `object_store` takes from the variables with this prefix.
pub(crate) fn client_options(prefix: &str) -> ClientOptions {
    let mut options = ClientOptions::new();
    for (name, value) in std::env::vars_os() {
        let name = name.to_str().and_then(|name| name.strip_prefix(prefix));
        let key = name.and_then(|name| name.to_ascii_lowercase().parse::<ClientConfigKey>().ok());
        if let (Some(key), Some(value)) = (key, value.to_str()) {
            options = options.with_config(key, value);
        }
    }
    options.with_timeout(QUERY_TIMEOUT)
}

fn is_transient(status: StatusCode) -> bool {
    let is_busy = [StatusCode::TOO_MANY_REQUESTS, StatusCode::REQUEST_TIMEOUT].contains(&status);
    is_busy || (status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED)
}

fn parse_xml<T: DeserializeOwned>(status: StatusCode, body: &[u8]) -> anyhow::Result<T> {
    quick_xml::de::from_reader(body)
        .with_context(|| format!("the bucket's response ({status}) is not one of S3"))
}

#[cfg(test)]
mod tests {
    use super::require_no_profile;

    #[test]
    fn a_profile_is_refused_only_without_other_credentials() {
        let is_accepted = |others: &str| {
            let is_set = |name: &str| name == "AWS_PROFILE" || others.contains(name);
            require_no_profile(is_set).is_ok()
        };
        assert!(is_accepted("AWS_ACCESS_KEY_ID"));
        assert!(is_accepted("AWS_WEB_IDENTITY_TOKEN_FILE AWS_ROLE_ARN"));
        assert!(is_accepted("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"));
        assert!(!is_accepted("AWS_ROLE_ARN"));
        assert!(!is_accepted(""));
    }
}
