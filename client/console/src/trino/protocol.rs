//! A client for Trino's HTTP protocol: <https://trino.io/docs/current/develop/client-protocol.html>.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use candor_ledger::escape::escaped;
use candor_ledger::time::Micros;
use candor_runtime::Backoff;
use candor_runtime::client::{builder_for, is_loopback, read_body, retry_after};
use datafusion::arrow::array::{
    ArrayRef, AsArray as _, BooleanArray, Float64Array, Int64Array, RecordBatch, StringArray,
};
use reqwest::{Method, RequestBuilder, StatusCode, Url};
use serde::Deserialize;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout_at};

use super::TrinoArgs;
use crate::replica::rows::times;
use crate::sql::Limits;

const RETRY_DELAY_MIN: Duration = Duration::from_millis(100);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);
const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);

/// How much of an error's body is read.
const ERROR_BYTES_MAX: usize = 4_096;

/// One schema on a Trino server. The limits apply to all of its statements together.
pub(super) struct Connection {
    pub(super) schema: String,
    catalog: String,
    http: reqwest::Client,
    endpoint: Url,
    user: Option<String>,
    credential: Option<Credential>,
    limits: Limits,
    deadline: Instant,
    bytes_received: usize,
    /// The next page of the statement that is running. Deleting it cancels the statement.
    next_page: Option<Url>,
    /// Why the current request is being repeated.
    retry_reason: Option<String>,
}

pub(super) enum Credential {
    Password(String),
    Token(String),
}

/// The protocol's `QueryResults`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Page {
    /// Tells Trino's responses from other JSON, which would look like the end of the rows.
    #[serde(rename = "id")]
    _id: String,
    next_uri: Option<String>,
    columns: Option<Vec<Column>>,
    data: Option<Vec<Vec<Value>>>,
    error: Option<QueryError>,
}

#[derive(Deserialize)]
struct Column {
    name: String,
    #[serde(rename = "type")]
    data_type: String,
}

/// Trino has refused a statement, or has failed to run it.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct QueryError {
    message: String,
    error_name: String,
}

impl QueryError {
    /// Returns whether Trino could not open a file that it had listed.
    pub(super) fn lacks_file(&self) -> bool {
        matches!(
            self.error_name.as_str(),
            "HIVE_CANNOT_OPEN_SPLIT" | "HIVE_FILE_NOT_FOUND"
        )
    }
}

impl fmt::Display for QueryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = escaped(&self.error_name);
        write!(f, "Trino reports {name}: {}", escaped(&self.message))
    }
}

impl std::error::Error for QueryError {}

impl Connection {
    /// Takes the credential from the environment. Nothing is sent yet.
    pub(super) fn open(args: &TrinoArgs, limits: Limits) -> anyhow::Result<Self> {
        let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        let credential = match (variable("TRINO_PASSWORD"), variable("TRINO_ACCESS_TOKEN")) {
            (Some(_), Some(_)) => bail!("set `TRINO_PASSWORD` or `TRINO_ACCESS_TOKEN`, not both"),
            (Some(password), None) => Some(Credential::Password(password)),
            (None, token) => token.map(Credential::Token),
        };
        Self::new(args, credential, limits)
    }

    pub(super) fn new(
        args: &TrinoArgs,
        credential: Option<Credential>,
        limits: Limits,
    ) -> anyhow::Result<Self> {
        // The messages leave the URL out, because it may contain a password.
        let invalid = "invalid `--trino`: expected `https://HOST:PORT/CATALOG/SCHEMA`";
        let url = Url::parse(args.url.as_deref().unwrap_or_default()).context(invalid)?;
        ensure!(
            url.username().is_empty() && url.password().is_none(),
            "invalid `--trino`: pass the user as `--trino-user`, and the password in `TRINO_PASSWORD`"
        );
        ensure!(
            url.scheme() == "https" || (url.scheme() == "http" && is_loopback(&url)),
            "invalid `--trino`: use `https://`, or `http://` with a loopback address"
        );

        let is_name = |name: &str| {
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
            !name.is_empty() && name.bytes().all(is_allowed)
        };
        let names = url.path().trim_matches('/').split_once('/');
        let (catalog, schema) = names.unwrap_or_default();
        ensure!(
            is_name(catalog) && is_name(schema) && url.query().is_none(),
            invalid
        );

        // With a token, another user name would ask Trino for an impersonation.
        let user = match credential {
            Some(Credential::Token(_)) => args.user.clone(),
            _ => Some(args.user.as_deref().unwrap_or("candor").to_owned()),
        };
        Ok(Self {
            schema: schema.to_owned(),
            catalog: catalog.to_owned(),
            http: builder_for(&url, args.ca.as_deref())?.build()?,
            endpoint: url.join("/v1/statement")?,
            user,
            credential,
            limits,
            deadline: Instant::now() + limits.time,
            bytes_received: 0,
            next_page: None,
            retry_reason: None,
        })
    }

    /// Runs a statement that is safe to repeat, and returns at most `max_rows` rows. If it ends early,
    /// for whatever reason, the statement is cancelled.
    pub(super) async fn run(
        &mut self,
        sql: &str,
        max_rows: Option<usize>,
    ) -> anyhow::Result<Vec<RecordBatch>> {
        let stop = candor_runtime::stop_signal()?;
        let deadline = self.deadline;
        let outcome = tokio::select! {
            outcome = timeout_at(deadline, self.read_pages(sql, max_rows)) => outcome,
            () = stop => Ok(Err(anyhow!("the query was interrupted"))),
        };

        if let Some(page) = self.next_page.take() {
            // If this fails, Trino abandons the statement by itself after five minutes.
            let cancel = self.request(Method::DELETE, page).timeout(CANCEL_TIMEOUT);
            drop(cancel.send().await);
        }

        outcome.unwrap_or_else(|_| {
            let reason = self.retry_reason.as_deref().unwrap_or("raise `--timeout`");
            bail!("the query timed out after {:?}: {reason}", self.limits.time)
        })
    }

    async fn read_pages(
        &mut self,
        sql: &str,
        max_rows: Option<usize>,
    ) -> anyhow::Result<Vec<RecordBatch>> {
        let mut rows_wanted = max_rows.unwrap_or(usize::MAX);
        let mut batches = Vec::new();
        loop {
            let page = self.fetch(sql).await?;
            self.next_page = page.next_uri.map(|uri| self.own_url(&uri)).transpose()?;
            if let Some(error) = page.error {
                return Err(error.into());
            }

            let mut rows = page.data.unwrap_or_default();
            rows.truncate(rows_wanted);
            rows_wanted -= rows.len();

            // An empty result still needs its columns, for the header.
            let columns = page.columns.unwrap_or_default();
            if !rows.is_empty() || (batches.is_empty() && !columns.is_empty()) {
                batches.push(to_batch(&columns, &rows)?);
            }
            if self.next_page.is_none() || rows_wanted == 0 {
                return Ok(batches);
            }
        }
    }

    /// Submits the statement, or requests its next page. Trino serves a page again until the one
    /// after it is requested, so a retry neither loses nor repeats rows.
    async fn fetch(&mut self, sql: &str) -> anyhow::Result<Page> {
        let mut backoff = Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
        loop {
            let request = match self.next_page.clone() {
                Some(page) => self.request(Method::GET, page),
                None => self.submission(sql),
            };

            let mut delay = backoff.next_delay();
            let failure = match request.send().await {
                Ok(response) if response.status() == StatusCode::OK => {
                    let bytes_left = self.limits.memory_bytes - self.bytes_received;
                    match read_body(response, bytes_left).await {
                        Ok(body) => return self.parse(body),
                        Err(error) => anyhow!(error),
                    }
                }
                Ok(response) if matches!(response.status().as_u16(), 429 | 502..=504) => {
                    let asked = retry_after(response.headers()).unwrap_or_default();
                    delay = delay.max(asked.min(self.limits.time));
                    anyhow!("Trino responds with {}", response.status())
                }
                Ok(response) => return Err(refusal(response).await),
                Err(error) if self.next_page.is_some() => anyhow!(error),
                Err(error) => return Err(error).context("cannot reach Trino"),
            };
            self.retry_reason = Some(format!("{failure:#}"));
            sleep(delay).await;
        }
    }

    fn parse(&mut self, body: Option<Vec<u8>>) -> anyhow::Result<Page> {
        let Some(body) = body else {
            let limit_mib = self.limits.memory_bytes >> 20;
            bail!("the result exceeds {limit_mib} MiB: select fewer rows, or raise `--memory`");
        };

        self.retry_reason = None;
        let page: Page = serde_json::from_slice(&body).context("the response is not Trino's")?;
        if page.data.is_some() {
            self.bytes_received += body.len();
        }
        Ok(page)
    }

    fn submission(&self, sql: &str) -> RequestBuilder {
        self.request(Method::POST, self.endpoint.clone())
            .header("Content-Type", "text/plain; charset=utf-8")
            .header("X-Trino-Source", "candor-console")
            .header("X-Trino-Catalog", &self.catalog)
            .header("X-Trino-Schema", &self.schema)
            .header("X-Trino-Time-Zone", "UTC")
            // Without it, Trino rounds times to milliseconds.
            .header("X-Trino-Client-Capabilities", "PARAMETRIC_DATETIME")
            .body(sql.to_owned())
    }

    fn request(&self, method: Method, url: Url) -> RequestBuilder {
        let mut request = self.http.request(method, url);
        if let Some(user) = &self.user {
            request = request.header("X-Trino-User", user);
        }
        match &self.credential {
            Some(Credential::Password(password)) => {
                request.basic_auth(self.user.as_deref().unwrap_or_default(), Some(password))
            }
            Some(Credential::Token(token)) => request.bearer_auth(token),
            None => request,
        }
    }

    /// Refuses a link to another server, which would get the credential.
    fn own_url(&self, link: &str) -> anyhow::Result<Url> {
        let url = Url::parse(link).context("Trino sent an invalid `nextUri`")?;
        ensure!(
            url.origin() == self.endpoint.origin(),
            "Trino continues at `{}`, not at the address of `--trino`: behind a proxy, set \
             `http-server.process-forwarded=true`",
            url.origin().ascii_serialization()
        );
        Ok(url)
    }
}

async fn refusal(response: reqwest::Response) -> anyhow::Error {
    let status = response.status();
    let advice = match status {
        StatusCode::UNAUTHORIZED => {
            ": set `TRINO_PASSWORD` and `--trino-user`, or `TRINO_ACCESS_TOKEN`"
        }
        _ => "",
    };
    let body = read_body(response, ERROR_BYTES_MAX).await.ok().flatten();
    let text = String::from_utf8_lossy(body.as_deref().unwrap_or_default());
    anyhow!(
        "Trino responds with {status} `{}`{advice}",
        escaped(text.trim())
    )
}

fn to_batch(columns: &[Column], rows: &[Vec<Value>]) -> anyhow::Result<RecordBatch> {
    ensure!(
        rows.iter().all(|row| row.len() == columns.len()),
        "Trino sent rows that do not fit its columns"
    );

    let mut arrays = Vec::new();
    for (index, column) in columns.iter().enumerate() {
        let values: Vec<_> = rows.iter().filter_map(|row| row.get(index)).collect();
        let array = to_array(&column.data_type, &values).with_context(|| {
            let name = escaped(&column.name);
            let data_type = escaped(&column.data_type);
            format!("cannot read Trino's column `{name}` of the type `{data_type}`")
        })?;
        arrays.push((&column.name, array, true));
    }
    Ok(RecordBatch::try_from_iter_with_nullable(arrays)?)
}

/// Returns `None` if the type is unknown, or a value is not of that type.
fn to_array(data_type: &str, values: &[&Value]) -> Option<ArrayRef> {
    // JSON has no numbers for `NaN` and `Infinity`, so those are text.
    let float = |value: &Value| value.as_f64().or_else(|| value.as_str()?.parse().ok());
    let time = |value: &Value| {
        let text = value.as_str()?.replace(' ', "T") + "Z";
        Micros::parse(&text).ok()
    };

    let array: ArrayRef = match data_type {
        "bigint" | "integer" => Arc::new(Int64Array::from(convert(values, Value::as_i64)?)),
        "boolean" => Arc::new(BooleanArray::from(convert(values, Value::as_bool)?)),
        "double" => Arc::new(Float64Array::from(convert(values, float)?)),
        "timestamp(6)" => times(convert(values, time)?.into_iter()),
        _ if data_type.starts_with("varchar") => {
            Arc::new(StringArray::from(convert(values, Value::as_str)?))
        }
        _ => return None,
    };
    Some(array)
}

fn convert<'v, T>(
    values: &[&'v Value],
    read: impl Fn(&'v Value) -> Option<T>,
) -> Option<Vec<Option<T>>> {
    let convert = |value: &&'v Value| match value {
        Value::Null => Some(None),
        _ => read(value).map(Some),
    };
    values.iter().map(convert).collect()
}

/// Returns a column of text. A null is empty.
pub(super) fn texts(batches: &[RecordBatch], index: usize) -> Vec<&str> {
    batches
        .iter()
        .filter_map(|batch| batch.columns().get(index)?.as_string_opt::<i32>())
        .flat_map(|column| column.iter().map(Option::unwrap_or_default))
        .collect()
}
