//! The nodes that a client knows, and the choice among them.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use candor_proto::ErrorCode;
use candor_proto::access_v1::access_service_client::AccessServiceClient;
use candor_proto::access_v1::token_service_client::TokenServiceClient;
use candor_proto::audit_v1::audit_service_client::AuditServiceClient;
use candor_proto::audit_v1::backup_service_client::BackupServiceClient;
use candor_proto::cache_v1::cache_service_client::CacheServiceClient;
use candor_proto::cache_v1::result_service_client::ResultServiceClient;
use candor_proto::cluster_v1::cluster_service_client::ClusterServiceClient;
use candor_proto::cluster_v1::key_service_client::KeyServiceClient;
use candor_proto::record_v1::erasure_service_client::ErasureServiceClient;
use candor_proto::record_v1::gateway_service_client::GatewayServiceClient;
use candor_proto::record_v1::issue_service_client::IssueServiceClient;
use candor_proto::record_v1::read_service_client::ReadServiceClient;
use candor_proto::record_v1::record_service_client::RecordServiceClient;
use candor_proto::record_v1::search_service_client::SearchServiceClient;
use candor_proto::record_v1::tenant_service_client::TenantServiceClient;
use candor_proto::unary::UnaryChannel;
use candor_runtime::locked;
use tokio::time::Instant;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status};
use tonic_types::{ErrorDetails, StatusExt};

use crate::config::ConfigError;
use crate::config::given::tls_from_environment;
use crate::dial::CONNECT_TIMEOUT;
use crate::environment::Environment;
use crate::error::Error;
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::transport::reachability::Reachability;

/// The pause before a follow-up request tries the rate limit again. It is shorter than the 200 ms
/// that a node asks other calls to wait, because those would only queue behind this one.
const RATE_PAUSE: Duration = Duration::from_millis(100);

/// Maximum response size. A node postpones the items of a batch that would exceed its own, lower limit.
const RESPONSE_LEN_MAX: usize = 64 * 1024 * 1024;

/// Maximum HTTP/2 frame size of a response. Each frame costs the node a system call, and at the
/// default 16 KiB a checkpoint takes two frames and a batch many.
const FRAME_LEN_MAX: u32 = 256 * 1024;

/// Limit on the number of endpoints, beyond which no more leader addresses are learned.
const ENDPOINTS_MAX: usize = 16;

/// The pause between HTTP/2 pings, and the time after which an unanswered one ends the connection.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// All known nodes. Clones share them.
#[derive(Clone)]
pub(crate) struct Endpoints {
    env: Environment,
    /// Locked only briefly, never across an await.
    nodes: Arc<Mutex<Nodes>>,
}

struct Nodes {
    token: Option<MetadataValue<Ascii>>,
    all: Vec<Node>,
    /// Index of the leader if it is reachable, or else of the node that responded last.
    preferred: usize,
}

struct Node {
    uri: String,
    channel: Channel,
    reachability: Reachability,
}

/// A channel to one node, with the settings for one attempt.
#[derive(Clone)]
pub(crate) struct NodeChannel {
    /// `http://host:port` or `https://host:port`.
    pub(crate) uri: String,
    /// Index among the endpoints.
    pub(crate) index: usize,
    /// The time remaining for this attempt, sent as `grpc-timeout`.
    pub(crate) timeout: Duration,
    /// The latest stored checkpoint when this attempt began. The request announces it to the node.
    pub(crate) known: Option<Arc<VerifiedCheckpoint>>,
    /// Whether the node is a directory's, whose address means nothing to its user.
    pub(crate) is_local: bool,
    channel: Channel,
    pub(crate) token: Option<MetadataValue<Ascii>>,
}

impl Endpoints {
    /// # Errors
    /// Fails if there is no endpoint, an address is invalid, or the token is not a valid header
    /// value.
    pub(crate) fn new(
        uris: &[String],
        token: Option<&str>,
        env: Environment,
    ) -> Result<Self, ConfigError> {
        let env = ensure_tls(uris, env)?;
        if uris.is_empty() {
            return Err(ConfigError::setting(
                "endpoints",
                "is empty: list at least one node",
            ));
        }

        let all = uris.iter().map(|uri| Node::new(uri, &env));
        let nodes = Nodes {
            all: all.collect::<Result<_, _>>()?,
            preferred: 0,
            token: token.map(bearer).transpose()?,
        };
        Ok(Self {
            env,
            nodes: Arc::new(Mutex::new(nodes)),
        })
    }

    /// Returns the value of the `authorization` header.
    pub(crate) fn token(&self) -> Option<MetadataValue<Ascii>> {
        self.lock().token.clone()
    }

    pub(crate) fn set_token(&self, token: Option<MetadataValue<Ascii>>) {
        self.lock().token = token;
    }

    /// Returns a channel with the same token and certificates to a server that is not a node.
    pub(crate) fn other(&self, uri: &str, timeout: Duration) -> Result<NodeChannel, ConfigError> {
        let other = Self::new(
            &[uri.to_owned()],
            None,
            self.env.clone().without_local_ledger(),
        )?;
        other.set_token(self.token());
        Ok(other.channel(0, timeout))
    }

    /// The current number of endpoints.
    pub(crate) fn len(&self) -> usize {
        self.lock().all.len()
    }

    /// The endpoint to try first: the leader if it is reachable, or else the node that responded
    /// last.
    pub(crate) fn preferred(&self) -> usize {
        self.lock().preferred
    }

    /// The known reachability of the node at this index.
    pub(crate) fn reachability(&self, index: usize) -> Reachability {
        self.lock()
            .all
            .get(index)
            .map_or(Reachability::Untried, |node| node.reachability)
    }

    pub(crate) fn set_reachability(&self, index: usize, reachability: Reachability) {
        if let Some(node) = self.lock().all.get_mut(index) {
            node.reachability = reachability;
        }
    }

    /// Makes calls start with the node at this index.
    pub(crate) fn prefer(&self, index: usize) {
        self.lock().preferred = index;
    }

    pub(crate) fn local_ledger(&self) -> Option<&crate::LocalLedger> {
        self.env.local_ledger()
    }

    /// Returns a channel to the node at this index, wrapping around the list.
    pub(crate) fn channel(&self, index: usize, timeout: Duration) -> NodeChannel {
        let nodes = self.lock();
        let index = index.checked_rem(nodes.all.len()).unwrap_or(0);
        let node = nodes
            .all
            .get(index)
            .expect("invariant: the list is not empty and the index was reduced modulo its length");
        NodeChannel {
            uri: node.uri.clone(),
            index,
            timeout,
            known: None,
            is_local: self.local_ledger().is_some(),
            channel: node.channel.clone(),
            token: nodes.token.clone(),
        }
    }

    /// Adds a leader's `host:port` as reported by a node. Returns its index, or `None` if it cannot
    /// be used.
    pub(crate) fn learn(&self, address: &str) -> Option<usize> {
        let mut nodes = self.lock();
        // Either all members of a cluster use TLS or none does.
        let scheme = nodes
            .all
            .first()
            .and_then(|node| node.uri.split_once("://"));
        let scheme = scheme.map_or("http", |(scheme, _)| scheme);
        let uri = format!("{scheme}://{address}");
        if let Some(index) = nodes.all.iter().position(|node| node.uri == uri) {
            return Some(index);
        }

        let learned = Node::new(&uri, &self.env).ok()?;
        if nodes.all.len() >= ENDPOINTS_MAX {
            return None;
        }
        nodes.all.push(learned);
        Some(nodes.all.len() - 1)
    }

    /// Follows a configuration that listed `old`, and now lists `new`. Connections to the nodes that
    /// stay are kept, and so are the nodes that came from elsewhere.
    pub(crate) fn replace(&self, old: &[String], new: &[String]) -> Result<(), ConfigError> {
        let added = new.iter().map(|uri| Node::new(uri, &self.env));
        let mut added: Vec<_> = added.collect::<Result<_, _>>()?;

        let mut nodes = self.lock();
        let is_https = |node: &Node| node.uri.starts_with("https:");
        if added.is_empty() || added.iter().any(is_https) != nodes.all.iter().any(is_https) {
            let problem = "is empty, or changes whether TLS is used, which needs a restart";
            return Err(ConfigError::setting("endpoints", problem));
        }

        let lists = |uris: &[String], node: &Node| {
            let mut uris = uris.iter().filter_map(|uri| normalize_uri(uri));
            uris.any(|uri| uri == node.uri)
        };
        let preferred = nodes.all.get(nodes.preferred).map(|node| node.uri.clone());
        nodes
            .all
            .retain(|node| lists(new, node) || !lists(old, node));
        added.retain(|node| nodes.all.iter().all(|known| known.uri != node.uri));
        nodes.all.append(&mut added);

        let is_preferred = |node: &Node| Some(&node.uri) == preferred.as_ref();
        nodes.preferred = nodes.all.iter().position(is_preferred).unwrap_or(0);
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Nodes> {
        locked(&self.nodes)
    }
}

impl NodeChannel {
    pub(crate) fn cache(&self) -> CacheServiceClient<UnaryChannel> {
        CacheServiceClient::new(UnaryChannel(self.channel.clone()))
            .max_decoding_message_size(RESPONSE_LEN_MAX)
            .max_encoding_message_size(RESPONSE_LEN_MAX)
    }

    pub(crate) fn results(&self) -> ResultServiceClient<UnaryChannel> {
        ResultServiceClient::new(UnaryChannel(self.channel.clone()))
            .max_decoding_message_size(RESPONSE_LEN_MAX)
            .max_encoding_message_size(RESPONSE_LEN_MAX)
    }

    pub(crate) fn records(&self) -> RecordServiceClient<UnaryChannel> {
        RecordServiceClient::new(UnaryChannel(self.channel.clone()))
            .max_decoding_message_size(RESPONSE_LEN_MAX)
            .max_encoding_message_size(RESPONSE_LEN_MAX)
    }

    pub(crate) fn erasure(&self) -> ErasureServiceClient<UnaryChannel> {
        ErasureServiceClient::new(UnaryChannel(self.channel.clone()))
            .max_decoding_message_size(RESPONSE_LEN_MAX)
    }

    pub(crate) fn gateways(&self) -> GatewayServiceClient<UnaryChannel> {
        GatewayServiceClient::new(UnaryChannel(self.channel.clone()))
    }

    pub(crate) fn issues(&self) -> IssueServiceClient<UnaryChannel> {
        IssueServiceClient::new(UnaryChannel(self.channel.clone()))
    }

    pub(crate) fn reads(&self) -> ReadServiceClient<UnaryChannel> {
        ReadServiceClient::new(UnaryChannel(self.channel.clone()))
            .max_decoding_message_size(RESPONSE_LEN_MAX)
    }

    pub(crate) fn search(&self) -> SearchServiceClient<UnaryChannel> {
        SearchServiceClient::new(UnaryChannel(self.channel.clone()))
            .max_decoding_message_size(RESPONSE_LEN_MAX)
    }

    pub(crate) fn tenant(&self) -> TenantServiceClient<UnaryChannel> {
        TenantServiceClient::new(UnaryChannel(self.channel.clone()))
            .max_decoding_message_size(RESPONSE_LEN_MAX)
    }

    pub(crate) fn audit(&self) -> AuditServiceClient<UnaryChannel> {
        AuditServiceClient::new(UnaryChannel(self.channel.clone()))
            .max_decoding_message_size(RESPONSE_LEN_MAX)
    }

    pub(crate) fn tokens(&self) -> TokenServiceClient<UnaryChannel> {
        TokenServiceClient::new(UnaryChannel(self.channel.clone()))
    }

    pub(crate) fn access(&self) -> AccessServiceClient<UnaryChannel> {
        AccessServiceClient::new(UnaryChannel(self.channel.clone()))
            .max_decoding_message_size(RESPONSE_LEN_MAX)
    }

    pub(crate) fn backup(&self) -> BackupServiceClient<UnaryChannel> {
        BackupServiceClient::new(UnaryChannel(self.channel.clone()))
    }

    pub(crate) fn cluster(&self) -> ClusterServiceClient<UnaryChannel> {
        ClusterServiceClient::new(UnaryChannel(self.channel.clone()))
    }

    pub(crate) fn keys(&self) -> KeyServiceClient<UnaryChannel> {
        KeyServiceClient::new(UnaryChannel(self.channel.clone()))
    }

    /// Returns a client for a method that has no generated code.
    pub(crate) fn grpc(&self) -> tonic::client::Grpc<UnaryChannel> {
        tonic::client::Grpc::new(UnaryChannel(self.channel.clone()))
            .max_decoding_message_size(RESPONSE_LEN_MAX)
    }

    /// Announces this checkpoint to the node instead, if one is given.
    pub(crate) fn announcing(mut self, checkpoint: Option<&Arc<VerifiedCheckpoint>>) -> Self {
        if let Some(checkpoint) = checkpoint {
            self.known = Some(Arc::clone(checkpoint));
        }
        self
    }

    /// The size of the announced checkpoint, or 0 if there is none.
    pub(crate) fn known_size(&self) -> u64 {
        self.known.as_ref().map_or(0, |known| known.size().0)
    }

    /// Wraps a message in a request with the timeout and the token.
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(self.timeout);
        if let Some(token) = &self.token {
            request
                .metadata_mut()
                .insert("authorization", token.clone());
        }
        request
    }

    /// Awaits the node's response to one attempt, without verifying it.
    pub(crate) async fn response<R>(
        &self,
        sent: impl Future<Output = Result<Response<R>, Status>>,
    ) -> Result<R, Error> {
        match tokio::time::timeout(self.timeout, sent).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(self.to_error(&status)),
            Err(_) => {
                let last = format!("`{}` timed out after {:?}", self.uri, self.timeout);
                Err(Error::Unavailable { last })
            }
        }
    }

    /// Like [`Self::response`], for a request that is needed to verify another response. It waits out
    /// the token's rate limit, within the timeout. If the call started over, its first request would
    /// take each turn, and this one would never get any.
    pub(crate) async fn follow_up<R, F>(&self, send: impl Fn() -> F) -> Result<R, Error>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let deadline = Instant::now() + self.timeout;
        loop {
            let outcome = self.response(send()).await;
            let code = outcome.as_ref().err().and_then(Error::error_code);
            if code != Some(ErrorCode::RateLimit) || Instant::now() + RATE_PAUSE >= deadline {
                return outcome;
            }
            tokio::time::sleep(RATE_PAUSE).await;
        }
    }

    /// Returns the address for an [`Error::Rejected`].
    pub(crate) fn shown_uri(&self) -> String {
        if self.is_local {
            return String::new();
        }
        self.uri.clone()
    }

    fn to_error(&self, status: &Status) -> Error {
        let details = status.get_error_details();
        match details.error_info() {
            Some(info) => Error::Rejected {
                code: info.reason.clone(),
                message: status.message().to_owned(),
                field: invalid_field(&details),
                endpoint: self.shown_uri(),
            },
            None => Error::Unavailable {
                last: format!("`{}`: {}", self.uri, describe_status(status, &self.uri)),
            },
        }
    }
}

/// Formats a status with its root cause, such as an expired certificate.
fn describe_status(status: &Status, uri: &str) -> String {
    let mut cause = std::error::Error::source(status);
    while let Some(deeper) = cause.and_then(std::error::Error::source) {
        cause = Some(deeper);
    }

    let cause = cause.map(ToString::to_string).unwrap_or_default();
    let message = status.message();
    let description = if cause.is_empty() || message.contains(&cause) {
        message.to_owned()
    } else {
        format!("{message}: {cause}")
    };

    // Only nodes on the same machine are reachable without TLS.
    if uri.starts_with("http:") && !is_loopback(uri) {
        return format!("{description}; nodes on other machines require TLS, so use `https://`");
    }
    description
}

pub(crate) fn is_loopback(uri: &str) -> bool {
    let uri: tonic::transport::Uri = uri.parse().unwrap_or_default();
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Ensures that `https` endpoints have a CA certificate, falling back to environment variables.
fn ensure_tls(uris: &[String], env: Environment) -> Result<Environment, ConfigError> {
    let is_https = |uri: &String| normalize_uri(uri).is_some_and(|uri| uri.starts_with("https:"));
    let Some(uri) = uris.iter().find(|uri| is_https(uri)) else {
        return Ok(env);
    };
    if env.has_tls() {
        return Ok(env);
    }

    match tls_from_environment()? {
        Some(files) => Ok(env.with_tls(files)?),
        None => Err(ConfigError::setting(
            "endpoints",
            format!(
                "includes `{uri}`, which needs a CA certificate: set `ca_file` (`--ca`, $CANDOR_CA_FILE)"
            ),
        )),
    }
}

/// Returns the invalid field that an error names.
pub(crate) fn invalid_field(details: &ErrorDetails) -> Option<String> {
    let violation = details.bad_request()?.field_violations.first()?;
    Some(violation.field.clone())
}

impl Node {
    fn new(uri: &str, env: &Environment) -> Result<Self, ConfigError> {
        let invalid = |problem: String| ConfigError::setting("endpoints", problem);
        let uri = normalize_uri(uri).ok_or_else(|| {
            invalid(format!(
                "includes `{uri}`: expected `http://host:port` or `https://host:port`"
            ))
        })?;

        let endpoint = Endpoint::from_shared(Bytes::from(uri.clone()))
            .map_err(|error| invalid(format!("includes `{uri}`: {error}")))?
            .connect_timeout(CONNECT_TIMEOUT)
            .tcp_nodelay(true)
            .max_frame_size(FRAME_LEN_MAX)
            .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT);
        let channel = env.dial(&endpoint);
        let reachability = Reachability::default();
        Ok(Self {
            uri,
            channel,
            reachability,
        })
    }
}

/// Normalizes an address such as `localhost:7411` or `HTTP://[::1]:7411/`.
fn normalize_uri(uri: &str) -> Option<String> {
    let uri = uri.trim().trim_end_matches('/');
    let Some((scheme, address)) = uri.split_once("://") else {
        let (_, port) = uri.rsplit_once(':')?;
        port.parse::<u16>().ok()?;
        return Some(format!("http://{uri}"));
    };

    let scheme = ["http", "https"]
        .into_iter()
        .find(|known| scheme.eq_ignore_ascii_case(known))?;
    Some(format!("{scheme}://{address}"))
}

pub(crate) fn bearer(token: &str) -> Result<MetadataValue<Ascii>, ConfigError> {
    let mut value: MetadataValue<Ascii> = format!("Bearer {token}").parse().map_err(|_| {
        ConfigError::setting("token", "contains characters that are invalid in a token")
    })?;
    value.set_sensitive(true);
    Ok(value)
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::{ConfigError, Duration, Endpoints, Environment, describe_status, normalize_uri};

    #[tokio::test]
    async fn new_addresses_replace_only_those_that_the_configuration_listed()
    -> Result<(), ConfigError> {
        let uris = |hosts: &[&str]| -> Vec<String> {
            hosts
                .iter()
                .map(|host| format!("http://{host}:7401"))
                .collect()
        };
        let old = uris(&["a", "b"]);
        let endpoints = Endpoints::new(&old, None, Environment::real())?;
        let uri_at = |index| endpoints.channel(index, Duration::ZERO).uri;
        endpoints.prefer(endpoints.learn("leader:7401").unwrap_or(0));

        endpoints.replace(&old, &uris(&["b", "c"]))?;
        assert_eq!([0, 1, 2].map(uri_at)[..], uris(&["b", "leader", "c"]));
        assert_eq!(uri_at(endpoints.preferred()), "http://leader:7401");

        assert!(endpoints.replace(&uris(&["b", "c"]), &[]).is_err());
        assert_eq!(endpoints.len(), 3);
        Ok(())
    }

    #[test]
    fn a_plain_text_call_to_a_remote_node_gets_a_tls_hint() {
        let lost = Status::unavailable("transport error");
        for (uri, is_hinted) in [
            ("http://node-1:7401", true),
            ("http://10.0.0.1:7401", true),
            ("https://node-1:7401", false),
            ("http://127.0.0.2:7401", false),
            ("http://[::1]:7401", false),
            ("http://localhost:7401", false),
        ] {
            assert_eq!(
                describe_status(&lost, uri).contains("`https://`"),
                is_hinted,
                "{uri}"
            );
        }
    }

    #[test]
    fn addresses_are_normalized() {
        for (written, uri) in [
            ("http://127.0.0.1:7401", "http://127.0.0.1:7401"),
            ("localhost:7411", "http://localhost:7411"),
            ("HTTP://localhost:7411/", "http://localhost:7411"),
            ("[::1]:7411", "http://[::1]:7411"),
            (" http://node-1:7411 ", "http://node-1:7411"),
            ("HTTPS://node-1:7411/", "https://node-1:7411"),
        ] {
            assert_eq!(normalize_uri(written).as_deref(), Some(uri), "{written}");
        }

        for other in ["", "localhost", "httpss://a:1", "a:b", "ftp://a:1"] {
            assert_eq!(normalize_uri(other), None, "{other}");
        }
    }
}
