//! A prefix in an S3 bucket, with the versions of its objects.
//!
//! Object Lock protects versions, not names: a writer can still put a new version or a delete
//! marker on top of a locked one. A reader that distrusts the writer must therefore list versions.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::signer::{SignedUrlOptions, Signer as _};
use object_store::{ClientConfigKey, GetOptions, ObjectStore as _, RetryConfig};
use reqwest::Method;
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// Long enough to transfer a 40 MiB file at 1 Mbit/s.
const TRANSFER_TIMEOUT: &str = "10 minutes";
const QUERY_TIMEOUT: Duration = Duration::from_mins(1);

/// A location such as `s3://bucket/prefix`, configured by the standard environment variables
/// (`AWS_ACCESS_KEY_ID`, `AWS_ENDPOINT_URL` and so on).
#[derive(Clone, Debug)]
pub struct Bucket {
    store: AmazonS3,
    prefix: Path,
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

impl Bucket {
    /// Opens `s3://bucket/prefix`. With `checksums`, each upload carries a SHA-256 checksum: buckets
    /// with Object Lock demand one, and some S3-compatible stores reject it.
    pub fn open(address: &str, checksums: bool) -> anyhow::Result<Self> {
        Self::open_with(address, checksums, RetryConfig::default())
    }

    /// Opens a bucket for readers that are waiting, so that an outage is reported quickly.
    pub(crate) fn open_for_archive(address: &str) -> anyhow::Result<Self> {
        let retry = RetryConfig {
            max_retries: 2,
            ..RetryConfig::default()
        };
        Self::open_with(address, true, retry)
    }

    fn open_with(address: &str, checksums: bool, retry: RetryConfig) -> anyhow::Result<Self> {
        let location = address.strip_prefix("s3://").with_context(|| {
            format!("invalid bucket address `{address}`: expected `s3://bucket/prefix`")
        })?;
        let (bucket, prefix) = location.split_once('/').unwrap_or((location, ""));
        let timeout = AmazonS3ConfigKey::Client(ClientConfigKey::Timeout);
        let mut builder = AmazonS3Builder::from_env()
            .with_bucket_name(bucket)
            .with_retry(retry)
            .with_config(timeout, TRANSFER_TIMEOUT);
        if checksums {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        let store = builder.build();
        Ok(Self {
            store: store.with_context(|| format!("cannot open `{address}`"))?,
            prefix: Path::from(prefix),
        })
    }

    /// Returns the objects below the prefix as a store of their own.
    pub fn into_store(self) -> PrefixStore<AmazonS3> {
        PrefixStore::new(self.store, self.prefix)
    }

    /// Lists every version and delete marker directly below the prefix, by name and then by age,
    /// oldest first.
    pub async fn versions(&self) -> anyhow::Result<Vec<Version>> {
        let prefix = self.key("");
        let (mut versions, mut markers) = (Vec::new(), Vec::new());
        loop {
            let mut query = vec![("versions", ""), ("delimiter", "/"), ("prefix", &*prefix)];
            let names = ["key-marker", "version-id-marker"].into_iter();
            query.extend(names.zip(markers.iter().map(String::as_str)));
            let page: VersionPage = match self.query(&query).await? {
                Ok(page) => page,
                Err(ErrorBody { code }) => bail!(
                    "cannot list the object versions ({code}): check the bucket's name and the \
                     permission `s3:ListBucketVersions`"
                ),
            };
            versions.extend(page.version);
            let without_len = |marker| Version {
                len: None,
                ..marker
            };
            versions.extend(page.delete_marker.into_iter().map(without_len));
            if !page.is_truncated {
                break;
            }
            let next = [page.next_key_marker, page.next_version_id_marker];
            let next: Vec<_> = next.into_iter().map_while(|marker| marker).collect();
            let next: Vec<_> = next.into_iter().filter(|it| !it.is_empty()).collect();
            ensure!(
                !next.is_empty() && next != markers,
                "the bucket's list of versions does not advance"
            );
            markers = next;
        }
        for version in &mut versions {
            let name = version.name.strip_prefix(&prefix);
            version.name = name.unwrap_or(&version.name).to_owned();
        }
        // S3 lists the newest first, which decides between equal times.
        versions.reverse();
        versions.sort_by(|a, b| (&a.name, &a.uploaded).cmp(&(&b.name, &b.uploaded)));
        Ok(versions)
    }

    /// Reads one version of an object.
    pub async fn read(&self, version: &Version) -> anyhow::Result<Bytes> {
        let options = GetOptions {
            version: Some(version.id.clone()),
            ..GetOptions::default()
        };
        let path = Path::parse(self.key(&version.name))?;
        let read = async { self.store.get_opts(&path, options).await?.bytes().await };
        let (name, id) = (&version.name, &version.id);
        read.await
            .with_context(|| format!("cannot read version `{id}` of `{name}`"))
    }

    /// Returns whether the bucket locks new objects in compliance mode, in which not even its owner
    /// can remove a version. A bucket that does not tell counts as unlocked.
    pub async fn is_locked(&self) -> anyhow::Result<bool> {
        let found = self.query::<LockConfiguration>(&[("object-lock", "")]);
        let rule = found.await?.ok().and_then(|found| found.rule);
        Ok(rule.is_some_and(|rule| rule.default_retention.mode == "COMPLIANCE"))
    }

    fn key(&self, name: &str) -> String {
        match self.prefix.as_ref() {
            "" => name.to_owned(),
            prefix => format!("{prefix}/{name}"),
        }
    }

    /// Makes a GET request on the bucket itself, for the calls that `object_store` lacks.
    async fn query<T: DeserializeOwned>(
        &self,
        query: &[(&str, &str)],
    ) -> anyhow::Result<Result<T, ErrorBody>> {
        let options = SignedUrlOptions::new().with_query(query.iter().copied());
        let root = Path::default();
        let url = self
            .store
            .signed_url_opts(Method::GET, &root, QUERY_TIMEOUT, &options);
        let request = reqwest::Client::builder().build()?.get(url.await?);
        let send = async {
            let response = request.timeout(QUERY_TIMEOUT).send().await?;
            Ok((response.status(), response.bytes().await?))
        };
        // The URL contains a signature, which must not reach logs.
        let outcome: reqwest::Result<_> = send.await;
        let (status, body) = outcome
            .map_err(reqwest::Error::without_url)
            .context("cannot reach the bucket")?;
        let parsed = if status.is_success() {
            quick_xml::de::from_reader(&*body).map(Ok)
        } else {
            quick_xml::de::from_reader(&*body).map(Err)
        };
        parsed.with_context(|| format!("the bucket's response ({status}) is not one of S3"))
    }
}
