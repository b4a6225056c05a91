//! TLS 1.3 for both ends of a connection: from files that are read again when they change.
//!
//! [`Tls`] holds a program's own certificate and the authorities that it believes. It secures streams that
//! somebody else opened, so that a node's listeners, its calls to other nodes and the SDK all use it.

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

/// Who calls at a listener, which says what is asked of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Door {
    /// gRPC clients; a certificate may stand for a token.
    Clients,
    /// Browsers, monitoring and other speakers of HTTP/1.1; as clients.
    Http,
    /// Members of the cluster: none comes in without a certificate.
    Peers,
}

/// What a look at the files brought.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum News {
    /// Nothing since the last look.
    None,
    /// New connections use what the files say.
    Renewed,
    /// The new files cannot be used: connections go on with the former ones.
    Refused(TlsError),
}

/// A program's certificate and the authorities that it believes.
pub struct Tls {
    files: TlsFiles,
    /// The CA for client certificates, if it is a separate one.
    client_ca: Option<PathBuf>,
    /// Hosts that the own certificate must be for: those under which others reach a member.
    hosts: Vec<String>,
    current: ArcSwap<Configs>,
    seen: Mutex<Seen>,
}

/// The files at the last look.
struct Seen {
    hash: u64,
    problem: Option<TlsError>,
}

impl Tls {
    /// For a program that calls nodes.
    ///
    /// # Errors
    /// [`TlsError`] names the file.
    pub fn client(files: TlsFiles) -> Result<Self, TlsError> {
        Self::open(files, None, Vec::new())
    }

    /// For a member of a cluster, which others reach under these hosts: it has a certificate for them, by an
    /// authority that it believes itself, because the other members believe the same.
    ///
    /// # Errors
    /// [`TlsError`] names the file.
    pub fn member(files: TlsFiles, hosts: Vec<String>) -> Result<Self, TlsError> {
        Self::member_with_client_ca(files, None, hosts)
    }

    /// As [`Tls::member`]. With `client_ca`, client certificates must come from that CA, and it is
    /// not trusted on the peer port.
    ///
    /// # Errors
    /// [`TlsError`] names the file.
    pub fn member_with_client_ca(
        files: TlsFiles,
        client_ca: Option<PathBuf>,
        hosts: Vec<String>,
    ) -> Result<Self, TlsError> {
        if files.own.is_none() {
            return Err(files::no_own(&files.ca));
        }
        Self::open(files, client_ca, hosts)
    }

    fn open(
        files: TlsFiles,
        client_ca: Option<PathBuf>,
        hosts: Vec<String>,
    ) -> Result<Self, TlsError> {
        let contents = Contents::read(&files, client_ca.as_deref())?;
        let hash = hash_of(&contents);
        let configs = Configs::new(&files, &contents, &hosts)?;
        Ok(Self {
            files,
            client_ca,
            hosts,
            current: ArcSwap::from_pointee(configs),
            seen: Mutex::new(Seen {
                hash,
                problem: None,
            }),
        })
    }

    /// Looks at the files again. Connections that are open stay as they are.
    pub fn refresh(&self) -> News {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let contents = match Contents::read(&self.files, self.client_ca.as_deref()) {
            Ok(contents) => contents,
            Err(problem) => return seen.refuse(problem),
        };
        let hash = hash_of(&contents);
        if hash == seen.hash {
            // Files that were gone for a moment are back as they were.
            seen.problem = seen.problem.take().filter(|problem| !problem.is_missing);
            return News::None;
        }
        seen.hash = hash;
        match Configs::new(&self.files, &contents, &self.hosts) {
            Ok(configs) => {
                self.current.store(Arc::new(configs));
                seen.problem = None;
                News::Renewed
            }
            Err(problem) => seen.refuse(problem),
        }
    }

    /// Why the files as they are cannot be used, while the former ones are.
    pub fn problem(&self) -> Option<TlsError> {
        let seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.problem.clone()
    }

    /// The own certificate.
    pub fn own(&self) -> Option<Certificate> {
        self.current.load().own.clone()
    }

    /// Secures a connection that came in.
    ///
    /// # Errors
    /// What the other side did wrong, in words.
    pub async fn accept<S>(&self, door: Door, stream: S) -> io::Result<Stream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let config = self.current.load().server(door)?;
        let secured = TlsAcceptor::from(config).accept(stream).await;
        let secured = secured.map_err(explain::in_words)?;
        Ok(Stream::Secured(Box::new(TlsStream::Server(secured))))
    }

    /// Secures a connection to a host, which has to show a certificate for it.
    ///
    /// # Errors
    /// What the other side did wrong, in words.
    pub async fn connect<S>(&self, host: &str, stream: S) -> io::Result<Stream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        secure(Arc::clone(&self.current.load().client), host, stream).await
    }

    /// The same for a port that speaks HTTP/1.1.
    ///
    /// # Errors
    /// As [`Tls::connect`].
    pub async fn connect_http<S>(&self, host: &str, stream: S) -> io::Result<Stream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut config = ClientConfig::clone(&self.current.load().client);
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        secure(Arc::new(config), host, stream).await
    }
}

async fn secure<S>(config: Arc<ClientConfig>, host: &str, stream: S) -> io::Result<Stream<S>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let name = ServerName::try_from(host.to_owned()).map_err(|_| {
        let problem = format!("`{host}` is no host name");
        io::Error::new(io::ErrorKind::InvalidInput, problem)
    })?;
    let secured = TlsConnector::from(config).connect(name, stream).await;
    let secured = secured.map_err(explain::in_words)?;
    Ok(Stream::Secured(Box::new(TlsStream::Client(secured))))
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tls")
            .field("files", &self.files)
            .finish_non_exhaustive()
    }
}

impl Seen {
    fn refuse(&mut self, problem: TlsError) -> News {
        if self.problem.as_ref() == Some(&problem) {
            return News::None;
        }
        self.problem = Some(problem.clone());
        News::Refused(problem)
    }
}

/// The host of `host:port`, without the brackets of an IPv6 address.
pub fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let bare = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'));
    bare.unwrap_or(host)
}

/// Tells contents apart; nothing is decided by it but whether to read them again.
fn hash_of(contents: &Contents) -> u64 {
    let mut hasher = DefaultHasher::new();
    contents.hash(&mut hasher);
    hasher.finish()
}
