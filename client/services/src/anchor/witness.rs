//! A client of the C2SP tlog-witness protocol.

use std::fmt::Write as _;
use std::time::Duration;

use candor_ledger::ids::TreeSize;
use candor_ledger::note::{Note, NoteSignature};
use candor_ledger::tree::NodeHash;
use reqwest::Url;
use tokio::time::Instant;

use super::config;
use super::http::{Http, Response};

/// The first request learns the witness's size, and another process may change it once more.
const ATTEMPTS_MAX: usize = 3;
const RETRY_AFTER_MAX: Duration = Duration::from_hours(1);
/// The pause after a 429 that states none.
const RATE_LIMIT_PAUSE: Duration = Duration::from_mins(1);

/// The reason why a witness did not cosign.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error(
        "it has cosigned {held} entries, but the ledger has {size}: unless a second `candor \
         anchor` was faster, the ledger was rolled back or the head key was stolen"
    )]
    Ahead { held: TreeSize, size: TreeSize },
    #[error("it is busy ({0})")]
    Busy(String),
    #[error(
        "it has cosigned another history of this origin ({0}): the ledger was forked or restored \
         from a backup, or the head key was stolen"
    )]
    Inconsistent(String),
    #[error("its response is invalid: {0}")]
    Invalid(String),
    #[error("cannot get the consistency path from the nodes: {0}")]
    Ledger(candor_client::Error),
    #[error(
        "it does not trust the head key ({0}): send it the key that `candor anchor policy` prints"
    )]
    UnknownKey(String),
    #[error(
        "it does not know this log ({0}): check `url`, and register the origin and head key there"
    )]
    UnknownLog(String),
    #[error("it is unreachable: {0:#}")]
    Unreachable(anyhow::Error),
}

impl Refusal {
    /// Returns the value of the label `outcome`.
    pub(super) fn label(&self) -> &'static str {
        match self {
            Self::Ahead { .. } => "ahead",
            Self::Busy(_) => "busy",
            Self::Inconsistent(_) => "inconsistent",
            Self::Invalid(_) => "invalid",
            Self::Ledger(_) => "ledger",
            Self::UnknownKey(_) => "unknown_key",
            Self::UnknownLog(_) => "unknown_log",
            Self::Unreachable(_) => "unreachable",
        }
    }
}

pub(super) struct Witness {
    pub(super) config: config::Witness,
    url: Url,
    http: Http,
    /// The size that it is believed to hold.
    held: TreeSize,
    paused_until: Option<Instant>,
}

impl Witness {
    pub(super) fn new(config: config::Witness, http: Http) -> Self {
        let mut url = config.url.clone();
        let prefix = config.url.path().trim_end_matches('/');
        let prefix = prefix.trim_end_matches("/add-checkpoint");
        url.set_path(&format!("{prefix}/add-checkpoint"));
        Self {
            config,
            url,
            http,
            held: TreeSize(0),
            paused_until: None,
        }
    }

    /// Returns whether it asked not to be called yet.
    pub(super) fn is_paused(&self) -> bool {
        self.paused_until
            .is_some_and(|until| Instant::now() < until)
    }

    /// Returns its valid cosignature among these lines.
    pub(super) fn cosignature<'a>(
        &self,
        text: &str,
        mut lines: impl Iterator<Item = &'a NoteSignature>,
    ) -> Option<&'a NoteSignature> {
        let key = &self.config.key;
        lines.find(|line| key.names(line) && key.verify(text, &line.blob).is_ok())
    }

    /// Submits a head of `size` entries, and returns the verified cosignature. `path_from` fetches
    /// the consistency path from a smaller size.
    pub(super) async fn submit<F>(
        &mut self,
        head: &Note,
        size: TreeSize,
        path_from: impl Fn(TreeSize) -> F,
    ) -> Result<NoteSignature, Refusal>
    where
        F: Future<Output = Result<Vec<NodeHash>, candor_client::Error>>,
    {
        // Asking again from 0 shows whether a witness that was ahead still is.
        let mut old = Some(self.held).filter(|it| *it <= size).unwrap_or_default();
        for _ in 0..ATTEMPTS_MAX {
            let path = if old == TreeSize(0) || old == size {
                Vec::new()
            } else {
                path_from(old).await.map_err(Refusal::Ledger)?
            };
            let sent = self
                .http
                .post(&self.url, "text/plain", body(old, &path, head));
            let response = sent.await.map_err(Refusal::Unreachable)?;
            if response.status.as_u16() != 409 {
                let cosignature = self.read(head, &response)?;
                self.held = size;
                return Ok(cosignature);
            }
            let stated = held_size(&response)?;
            self.held = stated;
            if stated > size {
                return Err(Refusal::Ahead { held: stated, size });
            }
            // Version 1.0 of the protocol reports another root at the same size in this way.
            if stated == old {
                return Err(Refusal::Inconsistent(response.describe()));
            }
            old = stated;
        }
        Err(Refusal::Busy("its size keeps changing".to_owned()))
    }

    fn read(&mut self, head: &Note, response: &Response) -> Result<NoteSignature, Refusal> {
        let described = response.describe();
        match response.status.as_u16() {
            200 => {
                let body = String::from_utf8_lossy(&response.body);
                let lines = body.lines().filter_map(|it| NoteSignature::parse(it).ok());
                let lines: Vec<_> = lines.collect();
                let found = self.cosignature(&head.text, lines.iter()).cloned();
                found.ok_or_else(|| {
                    Refusal::Invalid("it has no valid cosignature by the configured `key`".into())
                })
            }
            403 => Err(Refusal::UnknownKey(described)),
            404 => Err(Refusal::UnknownLog(described)),
            422 => Err(Refusal::Inconsistent(described)),
            status @ (429 | 503) => {
                let default = (status == 429).then_some(RATE_LIMIT_PAUSE);
                let pause = response.retry_after.or(default).unwrap_or_default();
                self.paused_until = Some(Instant::now() + pause.min(RETRY_AFTER_MAX));
                Err(Refusal::Busy(described))
            }
            _ => Err(Refusal::Invalid(described)),
        }
    }
}

fn body(old: TreeSize, path: &[NodeHash], head: &Note) -> Vec<u8> {
    let mut body = format!("old {old}\n");
    for hash in path {
        writeln!(body, "{hash}").expect("invariant: writing to a string cannot fail");
    }
    format!("{body}\n{}", head.encode()).into()
}

/// Reads the size in a 409 response.
fn held_size(response: &Response) -> Result<TreeSize, Refusal> {
    let size = String::from_utf8_lossy(&response.body).trim().parse();
    size.map(TreeSize)
        .map_err(|_| Refusal::Invalid(response.describe()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use std::sync::{Arc, Mutex};

    use axum::http::StatusCode;
    use candor_ledger::head::Head;
    use candor_ledger::signing::{HeadKey, WitnessKey};

    use super::*;

    /// The status that makes the server hang.
    const HANG: u16 = 0;

    /// Serves these responses in order, and returns its URL and the requests' first lines.
    async fn serve(responses: Vec<(u16, String)>) -> (Url, Arc<Mutex<Vec<String>>>) {
        let responses = Arc::new(Mutex::new(responses.into_iter()));
        let requests: Arc<Mutex<Vec<String>>> = Arc::default();
        let seen = Arc::clone(&requests);
        let handler = move |body: String| async move {
            let (start, _) = body.split_once("\n\n").unwrap();
            seen.lock().unwrap().push(start.to_owned());
            let (status, body) = responses.lock().unwrap().next().unwrap();
            if status == HANG {
                std::future::pending::<()>().await;
            }
            let headers = [("retry-after", "600"), ("location", "/w/add-checkpoint")];
            (StatusCode::from_u16(status).unwrap(), headers, body)
        };
        let app = axum::Router::new().route("/w/add-checkpoint", axum::routing::post(handler));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/w/", listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, app).into_future());
        (url.parse().unwrap(), requests)
    }

    #[tokio::test]
    async fn only_a_valid_cosignature_is_accepted_and_each_refusal_is_told_apart() {
        let (size, hash) = (TreeSize(9), NodeHash([1; 32]));
        let log = HeadKey::generate("log.example", &mut |bytes| bytes.fill(1)).unwrap();
        let head = log.sign(&Head::new("log.example", size, hash)).unwrap();
        let key = |seed| WitnessKey::generate("w.example", &mut |it| it.fill(seed)).unwrap();
        let line = |seed, text: &str| {
            let signatures = vec![key(seed).cosign(text, 5).unwrap()];
            let text = String::new();
            Note { text, signatures }.encode().trim_start().to_owned()
        };
        let (good, foreign) = (line(2, &head.text), line(3, &head.text));
        let other = line(2, &Head::new("log.example", TreeSize(8), hash).text());
        let both = format!("{foreign}{good}");
        let huge = "x".repeat(100_000);
        let cases: [(&[(u16, &str)], &str); 15] = [
            (&[(409, "4\n"), (200, &both)], "cosigned"),
            (&[(200, &foreign)], "invalid"),
            (&[(200, &other)], "invalid"),
            (&[(409, "10\n")], "ahead"),
            (&[(409, "9\n"), (409, "9\n")], "inconsistent"),
            (&[(409, "4\n"), (422, "")], "inconsistent"),
            (&[(409, "1\n"), (409, "2\n"), (409, "3\n")], "busy"),
            (&[(409, "<html>")], "invalid"),
            (&[(403, "")], "unknown_key"),
            (&[(404, "")], "unknown_log"),
            (&[(429, "")], "busy"),
            (&[(503, "")], "busy"),
            (&[(307, "")], "invalid"),
            (&[(200, &huge)], "unreachable"),
            (&[(HANG, "")], "unreachable"),
        ];
        for (responses, expected) in cases {
            let owned = responses.iter().map(|it| (it.0, it.1.to_owned()));
            let (url, requests) = serve(owned.collect()).await;
            let status = responses.last().unwrap().0;
            let timeout = Duration::from_millis(if status == HANG { 50 } else { 60_000 });
            let config = config::Witness {
                name: "w".to_owned(),
                url,
                key: key(2).verifier_key().clone(),
                checker: false,
            };
            let mut witness = Witness::new(config, Http::new(timeout).unwrap());
            let outcome = witness
                .submit(&head, size, |_| async { Ok(vec![hash]) })
                .await;
            let label = outcome.as_ref().map_or_else(Refusal::label, |_| "cosigned");
            assert_eq!(label, expected, "{status}: {outcome:?}");
            assert_eq!(witness.is_paused(), [429, 503].contains(&status));
            if outcome.is_ok() {
                let expected = ["old 0".to_owned(), format!("old 4\n{hash}")];
                assert_eq!(*requests.lock().unwrap(), expected);
            }
        }
    }
}
