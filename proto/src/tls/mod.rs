//! TLS 1.3 for clients and servers, with certificates that are reloaded when their files change.
//!
//! [`Tls`] holds a program's certificate and trusted CAs. It wraps streams that the caller has
//! opened, so a node's listeners, its calls to peers and the SDK can all use it.

mod certificate;
mod configs;
mod explain;
mod files;
mod stream;

pub use certificate::Certificate;
pub use files::{OwnFiles, TlsError, TlsFiles};
pub use stream::{Caller, Stream};

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use arc_swap::ArcSwap;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use configs::Configs;
use files::Contents;

/// The kind of listener, which determines how callers are authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listener {
    /// gRPC clients. A client certificate is optional and can replace a token.
    Clients,
    /// HTTP/1.1 clients such as browsers and monitoring. Authenticated like gRPC clients.
    Http,
    /// Cluster members. A client certificate is required.
    Peers,
}

/// The outcome of reloading the files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reload {
    /// Nothing changed since the last reload.
    None,
    /// New connections use the changed files.
    Renewed,
    /// The changed files are unusable; the previous configuration stays in use.
    Refused(TlsError),
}

/// A program's certificate and trusted CAs.
pub struct Tls {
    files: TlsFiles,
    /// The CA for client certificates, if it is a separate one.
    client_ca: Option<PathBuf>,
    /// The member's advertised hosts, which its certificate must cover.
    hosts: Vec<String>,
    /// Whether the certificate must also be valid for calls to other members.
    is_member: bool,
    current: ArcSwap<Configs>,
    /// Not a `parking_lot` lock: this runs in Python programs, where one can hang after a fork.
    state: Mutex<ReloadState>,
}

/// The state of the files at the last reload.
struct ReloadState {
    hash: u64,
    problem: Option<TlsError>,
}

impl Tls {
    /// Loads the files for a client.
    ///
    /// # Errors
    /// Fails if a file is unusable.
    pub fn client(files: TlsFiles) -> Result<Self, TlsError> {
        Self::open(files, None, Vec::new(), false)
    }

    /// Loads the files for a server that is no member. Unlike a member's, its certificate need not
    /// allow client authentication, with which it could pass for a member on the same host.
    ///
    /// # Errors
    /// Fails if a file is unusable.
    pub fn server(files: TlsFiles, hosts: Vec<String>) -> Result<Self, TlsError> {
        if files.own.is_none() {
            return Err(files::missing_identity(&files.ca));
        }
        Self::open(files, None, hosts, false)
    }

    /// Loads the files for a cluster member. Its certificate must cover `hosts` and be signed by a
    /// CA in its own CA file, since the other members trust the same CAs.
    ///
    /// # Errors
    /// Fails if a file is unusable.
    pub fn member(files: TlsFiles, hosts: Vec<String>) -> Result<Self, TlsError> {
        Self::member_with_client_ca(files, None, hosts)
    }

    /// As [`Tls::member`]. With `client_ca`, client certificates must come from that CA, and it is
    /// not trusted on the peer port.
    ///
    /// # Errors
    /// Fails if a file is unusable.
    pub fn member_with_client_ca(
        files: TlsFiles,
        client_ca: Option<PathBuf>,
        hosts: Vec<String>,
    ) -> Result<Self, TlsError> {
        if files.own.is_none() {
            return Err(files::missing_identity(&files.ca));
        }
        Self::open(files, client_ca, hosts, true)
    }

    fn open(
        files: TlsFiles,
        client_ca: Option<PathBuf>,
        hosts: Vec<String>,
        is_member: bool,
    ) -> Result<Self, TlsError> {
        let contents = Contents::read(&files, client_ca.as_deref())?;
        let hash = hash_contents(&contents);
        let configs = Configs::new(&files, &contents, &hosts, is_member)?;
        Ok(Self {
            files,
            client_ca,
            hosts,
            is_member,
            current: ArcSwap::from_pointee(configs),
            state: Mutex::new(ReloadState {
                hash,
                problem: None,
            }),
        })
    }

    /// Reloads the files. Open connections are not affected.
    pub fn refresh(&self) -> Reload {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let contents = match Contents::read(&self.files, self.client_ca.as_deref()) {
            Ok(contents) => contents,
            Err(problem) => return state.refuse(problem),
        };

        let hash = hash_contents(&contents);
        if hash == state.hash {
            // Clear the error if the files were briefly missing and are back unchanged.
            state.problem.take_if(|problem| problem.is_missing);
            return Reload::None;
        }

        state.hash = hash;
        match Configs::new(&self.files, &contents, &self.hosts, self.is_member) {
            Ok(configs) => {
                self.current.store(Arc::new(configs));
                state.problem = None;
                Reload::Renewed
            }
            Err(problem) => state.refuse(problem),
        }
    }

    /// Returns the reason why the current files are unusable, if the previous ones are still in
    /// use.
    pub fn problem(&self) -> Option<TlsError> {
        let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.problem.clone()
    }

    /// Returns the program's own certificate.
    pub fn own(&self) -> Option<Certificate> {
        self.current.load().own.clone()
    }

    /// Performs the server handshake on an incoming connection.
    ///
    /// # Errors
    /// Returns a readable description of the handshake failure.
    pub async fn accept<S>(&self, listener: Listener, stream: S) -> io::Result<Stream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let config = self.current.load().server(listener)?;
        let secured = TlsAcceptor::from(config)
            .accept(stream)
            .await
            .map_err(explain::describe_io_error)?;
        Ok(Stream::Secured(Box::new(TlsStream::Server(secured))))
    }

    /// Performs the client handshake. The server's certificate must be valid for `host`.
    ///
    /// # Errors
    /// Returns a readable description of the handshake failure.
    pub async fn connect<S>(&self, host: &str, stream: S) -> io::Result<Stream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        client_handshake(Arc::clone(&self.current.load().client), host, stream).await
    }

    /// Like [`Tls::connect`], but negotiates HTTP/1.1.
    ///
    /// # Errors
    /// As [`Tls::connect`].
    pub async fn connect_http<S>(&self, host: &str, stream: S) -> io::Result<Stream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut config = ClientConfig::clone(&self.current.load().client);
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        client_handshake(Arc::new(config), host, stream).await
    }
}

async fn client_handshake<S>(
    config: Arc<ClientConfig>,
    host: &str,
    stream: S,
) -> io::Result<Stream<S>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let name = ServerName::try_from(host.to_owned()).map_err(|_| {
        let message = format!("invalid host name `{host}`");
        io::Error::new(io::ErrorKind::InvalidInput, message)
    })?;
    let secured = TlsConnector::from(config)
        .connect(name, stream)
        .await
        .map_err(explain::describe_io_error)?;
    Ok(Stream::Secured(Box::new(TlsStream::Client(secured))))
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tls")
            .field("files", &self.files)
            .finish_non_exhaustive()
    }
}

impl ReloadState {
    fn refuse(&mut self, problem: TlsError) -> Reload {
        if self.problem.as_ref() == Some(&problem) {
            return Reload::None;
        }
        self.problem = Some(problem.clone());
        Reload::Refused(problem)
    }
}

/// Returns the host of `host:port`, without the brackets of an IPv6 address.
pub fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let bare = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'));
    bare.unwrap_or(host)
}

/// Computes a non-cryptographic hash, used only to detect changed files.
fn hash_contents(contents: &Contents) -> u64 {
    let mut hasher = DefaultHasher::new();
    contents.hash(&mut hasher);
    hasher.finish()
}
