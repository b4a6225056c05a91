//! The nodes a client knows, and which one to ask.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use candor_proto::audit_v1::audit_service_client::AuditServiceClient;
use candor_proto::cache_v1::cache_service_client::CacheServiceClient;
use candor_proto::cluster_v1::cluster_service_client::ClusterServiceClient;
use candor_proto::record_v1::record_service_client::RecordServiceClient;
use candor_proto::tls::host_of;
use candor_proto::whole::Whole;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status};
use tonic_types::{ErrorDetails, StatusExt};

use crate::config::ConfigError;
use crate::environment::{Surroundings, tls_from_environment};
use crate::error::Error;
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::transport::reachability::Reach;

/// Longest reply that is read: 256 results of a batch would be 2 GiB at 8 MiB each, so a node stops
/// a batch by bytes before this; one value of 8 MiB with its proof fits eight times.
const REPLY_LEN_MAX: usize = 64 * 1024 * 1024;

/// Longest HTTP/2 frame of a reply. Each costs a node a system call, and at the usual 16 KiB a
/// checkpoint takes two and a batch many.
const FRAME_LEN_MAX: u32 = 256 * 1024;

/// Leaders' addresses that are learnt beside the configured endpoints.
const LEARNT_MAX: usize = 16;

/// How long connecting may take; a dead machine answers nothing at all.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// All known nodes; clones share them.
#[derive(Clone)]
pub(crate) struct Endpoints {
    around: Surroundings,
    token: Option<MetadataValue<Ascii>>,
    /// Held for moments, never across a wait.
    nodes: Arc<Mutex<Nodes>>,
}

struct Nodes {
    all: Vec<Node>,
    /// Position of the leader if it can be reached, else of the node that answered last.
    preferred: usize,
}

struct Node {
    uri: String,
    channel: Channel,
    reach: Reach,
}

/// One node, for one try.
#[derive(Clone)]
pub(crate) struct Line {
    /// `http://host:port` or `https://host:port`.
    pub(crate) uri: String,
    /// Position among the endpoints.
    pub(crate) at: usize,
    /// What is left of the time for this try; travels as `grpc-timeout`.
    pub(crate) timeout: Duration,
    /// The newest remembered checkpoint when this try began; what the request tells the node.
    pub(crate) known: Option<Arc<VerifiedCheckpoint>>,
    channel: Channel,
    token: Option<MetadataValue<Ascii>>,
}

impl Endpoints {
    /// # Errors
    /// No endpoint, one that is no address, or a token that no header can carry.
    pub(crate) fn new(
        uris: &[String],
        token: Option<&str>,
        around: Surroundings,
    ) -> Result<Self, ConfigError> {
        let around = secured(uris, around)?;
        if uris.is_empty() {
            return Err(ConfigError::setting(
                "endpoints",
                "is empty: name at least one node",
            ));
        }
        let all = uris.iter().map(|uri| Node::at(uri, &around));
        let nodes = Nodes {
            all: all.collect::<Result<_, _>>()?,
            preferred: 0,
        };
        Ok(Self {
            around,
            token: token.map(bearer).transpose()?,
            nodes: Arc::new(Mutex::new(nodes)),
        })
    }

    /// How many there are now.
    pub(crate) fn len(&self) -> usize {
        self.lock().all.len()
    }

    /// Where to start: the leader if it can be reached, else the node that answered last.
    pub(crate) fn preferred(&self) -> usize {
        self.lock().preferred
    }

    /// Whether the node at this position can be reached, as far as is known.
    pub(crate) fn reach(&self, at: usize) -> Reach {
        self.lock()
            .all
            .get(at)
            .map_or(Reach::Untried, |node| node.reach)
    }

    pub(crate) fn set_reach(&self, at: usize, reach: Reach) {
        if let Some(node) = self.lock().all.get_mut(at) {
            node.reach = reach;
        }
    }

    /// Calls start with the node at this position.
    pub(crate) fn prefer(&self, at: usize) {
        self.lock().preferred = at;
    }

    /// The node at a position, counted round the list.
    pub(crate) fn line(&self, at: usize, timeout: Duration) -> Line {
        let nodes = self.lock();
        let at = at.checked_rem(nodes.all.len()).unwrap_or(0);
        let node = nodes
            .all
            .get(at)
            .expect("invariant: there is an endpoint, and `at` is below");
        Line {
            uri: node.uri.clone(),
            at,
            timeout,
            known: None,
            channel: node.channel.clone(),
            token: self.token.clone(),
        }
    }

    /// The position of a leader's `host:port`, learnt from a node; `None` when it cannot be used.
    pub(crate) fn learn(&self, address: &str) -> Option<usize> {
        let mut nodes = self.lock();
        // The members of a cluster all speak TLS, or none does.
        let scheme = nodes
            .all
            .first()
            .and_then(|node| node.uri.split_once("://"));
        let scheme = scheme.map_or("http", |(scheme, _)| scheme);
        let uri = format!("{scheme}://{address}");
        if let Some(at) = nodes.all.iter().position(|node| node.uri == uri) {
            return Some(at);
        }
        let learnt = Node::at(&uri, &self.around).ok()?;
        if nodes.all.len() >= LEARNT_MAX {
            return None;
        }
        nodes.all.push(learnt);
        Some(nodes.all.len() - 1)
    }

    fn lock(&self) -> MutexGuard<'_, Nodes> {
        self.nodes
            .lock()
            .expect("invariant: nothing panics while holding it")
    }
}

impl Line {
    pub(crate) fn cache(&self) -> CacheServiceClient<Whole> {
        CacheServiceClient::new(Whole(self.channel.clone()))
            .max_decoding_message_size(REPLY_LEN_MAX)
            .max_encoding_message_size(REPLY_LEN_MAX)
    }

    pub(crate) fn records(&self) -> RecordServiceClient<Whole> {
        RecordServiceClient::new(Whole(self.channel.clone()))
            .max_decoding_message_size(REPLY_LEN_MAX)
            .max_encoding_message_size(REPLY_LEN_MAX)
    }

    pub(crate) fn audit(&self) -> AuditServiceClient<Whole> {
        AuditServiceClient::new(Whole(self.channel.clone()))
            .max_decoding_message_size(REPLY_LEN_MAX)
    }

    pub(crate) fn cluster(&self) -> ClusterServiceClient<Whole> {
        ClusterServiceClient::new(Whole(self.channel.clone()))
    }

    /// The same for a request that tells the node of this checkpoint instead.
    pub(crate) fn knowing(mut self, checkpoint: Option<&Arc<VerifiedCheckpoint>>) -> Self {
        self.known = checkpoint.cloned().or(self.known);
        self
    }

    /// Size of what the node is told to be known; 0 when nothing is.
    pub(crate) fn known_size(&self) -> u64 {
        self.known.as_ref().map_or(0, |known| known.size().0)
    }

    /// A message with the deadline and the token.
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

    /// The node's answer to one try, as it came.
    pub(crate) async fn answer<R>(
        &self,
        sent: impl Future<Output = Result<Response<R>, Status>>,
    ) -> Result<R, Error> {
        match tokio::time::timeout(self.timeout, sent).await {
            Ok(Ok(reply)) => Ok(reply.into_inner()),
            Ok(Err(status)) => Err(self.refused(&status)),
            Err(_) => {
                let last = format!("`{}` did not answer in {:?}", self.uri, self.timeout);
                Err(Error::Unavailable { last })
            }
        }
    }

    fn refused(&self, status: &Status) -> Error {
        let details = status.get_error_details();
        match details.error_info() {
            Some(info) => Error::Rejected {
                code: info.reason.clone(),
                message: status.message().to_owned(),
                field: field_at_fault(&details),
                endpoint: self.uri.clone(),
            },
            None => Error::Unavailable {
                last: format!("`{}`: {}", self.uri, told(status, &self.uri)),
            },
        }
    }
}

/// What a status says, and what lies at the bottom of it: a certificate that has expired, say.
fn told(status: &Status, uri: &str) -> String {
    let mut cause = std::error::Error::source(status);
    while let Some(deeper) = cause.and_then(std::error::Error::source) {
        cause = Some(deeper);
    }
    let cause = cause.map(ToString::to_string).unwrap_or_default();
    let message = status.message();
    let told = if cause.is_empty() || message.contains(&cause) {
        message.to_owned()
    } else {
        format!("{message}: {cause}")
    };
    // Only nodes on the same machine are reached without TLS.
    if uri.starts_with("http:") && !is_loopback(uri) {
        return format!("{told}; nodes of other machines speak TLS, so begin with `https://`");
    }
    told
}

fn is_loopback(uri: &str) -> bool {
    let (_, address) = uri.split_once("://").unwrap_or_default();
    let host = host_of(address);
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// `https` needs an authority, which the environment may name.
fn secured(uris: &[String], around: Surroundings) -> Result<Surroundings, ConfigError> {
    let is_secured = |uri: &String| typed(uri).is_some_and(|uri| uri.starts_with("https:"));
    let Some(uri) = uris.iter().find(|uri| is_secured(uri)) else {
        return Ok(around);
    };
    if around.has_tls() {
        return Ok(around);
    }
    match tls_from_environment()? {
        Some(files) => Ok(around.with_tls(files)?),
        None => Err(ConfigError::setting(
            "endpoints",
            format!("holds `{uri}`: name the certificate of its authority in `ca_file` (`--ca`)"),
        )),
    }
}

/// The field that a refusal names.
pub(crate) fn field_at_fault(details: &ErrorDetails) -> Option<String> {
    let violation = details.bad_request()?.field_violations.first()?;
    Some(violation.field.clone())
}

impl Node {
    fn at(uri: &str, around: &Surroundings) -> Result<Self, ConfigError> {
        let refused = |problem: String| ConfigError::setting("endpoints", problem);
        let uri = typed(uri).ok_or_else(|| {
            refused(format!(
                "holds `{uri}`: want `http://host:port` or `https://host:port`"
            ))
        })?;
        let endpoint = Endpoint::from_shared(Bytes::from(uri.clone()))
            .map_err(|error| refused(format!("holds `{uri}`: {error}")))?
            .connect_timeout(CONNECT_TIMEOUT)
            .tcp_nodelay(true)
            .max_frame_size(FRAME_LEN_MAX)
            .http2_keep_alive_interval(Duration::from_secs(10))
            .keep_alive_timeout(Duration::from_secs(5));
        let channel = around.dial(&endpoint);
        let reach = Reach::default();
        Ok(Self {
            uri,
            channel,
            reach,
        })
    }
}

/// An address as people write it, `localhost:7411` or `HTTP://[::1]:7411/`, in its one spelling.
fn typed(uri: &str) -> Option<String> {
    let uri = uri.trim().trim_end_matches('/');
    let Some((scheme, address)) = uri.split_once("://") else {
        let (_, port) = uri.rsplit_once(':')?;
        return port.parse::<u16>().is_ok().then(|| format!("http://{uri}"));
    };
    let scheme = ["http", "https"]
        .into_iter()
        .find(|known| scheme.eq_ignore_ascii_case(known))?;
    Some(format!("{scheme}://{address}"))
}

fn bearer(token: &str) -> Result<MetadataValue<Ascii>, ConfigError> {
    let mut value: MetadataValue<Ascii> = format!("Bearer {token}")
        .parse()
        .map_err(|_| ConfigError::setting("token", "holds characters that no token has"))?;
    value.set_sensitive(true);
    Ok(value)
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::{told, typed};

    #[test]
    fn a_node_of_another_machine_that_is_called_without_tls_gets_a_hint() {
        let lost = Status::unavailable("transport error");
        for (uri, is_hinted) in [
            ("http://node-1:7401", true),
            ("http://10.0.0.1:7401", true),
            ("https://node-1:7401", false),
            ("http://127.0.0.2:7401", false),
            ("http://[::1]:7401", false),
            ("http://localhost:7401", false),
        ] {
            assert_eq!(told(&lost, uri).contains("`https://`"), is_hinted, "{uri}");
        }
    }

    #[test]
    fn an_address_is_read_as_people_write_it() {
        for (written, uri) in [
            ("http://127.0.0.1:7401", "http://127.0.0.1:7401"),
            ("localhost:7411", "http://localhost:7411"),
            ("HTTP://localhost:7411/", "http://localhost:7411"),
            ("[::1]:7411", "http://[::1]:7411"),
            (" http://node-1:7411 ", "http://node-1:7411"),
            ("HTTPS://node-1:7411/", "https://node-1:7411"),
        ] {
            assert_eq!(typed(written).as_deref(), Some(uri), "{written}");
        }
        for other in ["", "localhost", "httpss://a:1", "a:b", "ftp://a:1"] {
            assert_eq!(typed(other), None, "{other}");
        }
    }
}
