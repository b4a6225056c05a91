//! The gateway's own role in a cloud, which stands in for a route's key.
//!
//! `object_store` finds and refreshes the credentials, as it does for buckets, and signs for AWS.

use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Request, header};
use bytes::Bytes;
use object_store::aws::{AmazonS3Builder, AwsAuthorizer, AwsCredentialProvider};
use object_store::gcp::{GcpCredentialProvider, GoogleCloudStorageBuilder};
use reqwest::Url;

use crate::config::Cloud;

/// The builders want a bucket, which is never addressed.
const NO_BUCKET: &str = "none";

pub(crate) enum Identity {
    Aws {
        credentials: AwsCredentialProvider,
        region: String,
    },
    Google(GcpCredentialProvider),
}

impl Identity {
    /// Reads the cloud's standard environment variables. No request is made yet.
    pub(crate) fn open(cloud: Cloud, region: Option<&str>) -> Result<Self, String> {
        let identity = match cloud {
            Cloud::Aws => {
                let region =
                    region.ok_or("set `region`, which the upstream's host does not name")?;
                AmazonS3Builder::from_env()
                    .with_region(region)
                    .with_bucket_name(NO_BUCKET)
                    .build()
                    .map(|store| Self::Aws {
                        credentials: store.credentials().clone(),
                        region: region.to_owned(),
                    })
            }
            Cloud::Google => GoogleCloudStorageBuilder::from_env()
                .with_bucket_name(NO_BUCKET)
                .build()
                .map(|store| Self::Google(store.credentials().clone())),
        };
        identity.map_err(|error| error.to_string())
    }

    /// Adds the headers that authenticate this request.
    pub(crate) async fn authorize(
        &self,
        caller: &Parts,
        url: &Url,
        body: &Bytes,
        headers: &mut HeaderMap,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        match self {
            Self::Aws {
                credentials,
                region,
            } => {
                let mut request = Request::builder()
                    .method(&caller.method)
                    .uri(url.as_str())
                    .body(body.clone().into())?;

                // The signer takes every header that it is given, but only ASCII.
                let headers_to_sign = headers
                    .iter()
                    .filter(|(name, value)| {
                        (*name == header::CONTENT_TYPE || name.as_str().starts_with("x-amz"))
                            && *name != "x-amzn-trace-id"
                            && value.to_str().is_ok()
                    })
                    .map(|(name, value)| (name.clone(), value.clone()));
                request.headers_mut().extend(headers_to_sign);

                let credential = credentials.get_credential().await?;
                AwsAuthorizer::new(&credential, aws_service(url, &caller.headers), region)
                    .try_authorize(&mut request, None)?;
                headers.extend(request.into_parts().0.headers);
            }
            Self::Google(tokens) => {
                let token = tokens.get_credential().await?;
                let mut value = HeaderValue::try_from(format!("Bearer {}", token.bearer))?;
                value.set_sensitive(true);
                headers.insert(header::AUTHORIZATION, value);
            }
        }
        Ok(())
    }
}

/// Returns the service to sign for. Behind a private name, only the caller's own signature tells it.
fn aws_service(url: &Url, caller: &HeaderMap) -> &'static str {
    const MANTLE: &str = "bedrock-mantle";

    let mut labels = url.host_str().unwrap_or_default().split('.');
    let signature = caller
        .get(header::AUTHORIZATION)
        .and_then(|value| value.to_str().ok());
    let is_mantle = labels.any(|label| label == MANTLE)
        || signature.is_some_and(|text| text.contains(&format!("/{MANTLE}/aws4_request")));
    if is_mantle { MANTLE } else { "bedrock" }
}
