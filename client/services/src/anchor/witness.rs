//! A client of the C2SP tlog-witness protocol.

use std::fmt::Write as _;
use std::time::Duration;

use candor_audit::{WITNESS_REFUSED_PREFIX, WITNESS_STUCK_PREFIX};
use candor_ledger::ids::TreeSize;
use candor_ledger::note::{Note, NoteSignature};
use candor_ledger::tree::NodeHash;
use reqwest::Url;
use tokio::time::Instant;

use super::config;
use super::http::{Http, Response};
use super::pause::Pause;

/// The first request learns the witness's size, and another process may change it once more.
const ATTEMPTS_MAX: usize = 3;
/// A witness that is still busy after this long is stuck.
const BUSY_MAX: Duration = Duration::from_mins(10);

/// The reason why a witness did not cosign.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error(
        "it has cosigned {cosigned_size} entries, but the ledger has {size}: unless a second \
         `candor ops anchor` was faster, the ledger was rolled back or the head key was stolen"
    )]
    Ahead {
        cosigned_size: TreeSize,
        size: TreeSize,
    },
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
        "it refuses this ledger ({0}): after a recovery, its operator must accept the new members \
         (docs/operate/recovery.md); this alone is no reason to start a new ledger"
    )]
    Refused(String),
    #[error("it is stuck ({0}): ask its operator to read its log")]
    Stuck(String),
    #[error(
        "it does not trust the head key ({0}): send it the key that `candor ops anchor policy` prints"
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
            Self::Refused(_) => "refused",
            Self::Stuck(_) => "stuck",
            Self::UnknownKey(_) => "unknown_key",
            Self::UnknownLog(_) => "unknown_log",
            Self::Unreachable(_) => "unreachable",
        }
    }
}

pub(super) struct WitnessClient {
    pub(super) config: config::Witness,
    url: Url,
    http: Http,
    /// The size that it is believed to hold.
    cosigned_size: TreeSize,
    pause: Pause,
    /// Set from its first busy response until its next cosignature.
    busy: Option<BusyPeriod>,
}

#[derive(Clone, Copy)]
struct BusyPeriod {
    since: Instant,
    /// Whether its last response came after [`BUSY_MAX`].
    is_stuck: bool,
}

impl WitnessClient {
    pub(super) fn new(config: config::Witness, http: Http, pause: Pause) -> Self {
        let mut url = config.url.clone();
        let prefix = config.url.path().trim_end_matches('/');
        let prefix = prefix.trim_end_matches("/add-checkpoint");
        url.set_path(&format!("{prefix}/add-checkpoint"));
        Self {
            config,
            url,
            http,
            cosigned_size: TreeSize(0),
            pause,
            busy: None,
        }
    }

    /// Returns a refusal if it must not be called yet.
    pub(super) fn refusal_while_paused(&self) -> Option<Refusal> {
        let reason = self.pause.reason()?;
        Some(self.busy_refusal(reason))
    }

    /// Records a response that asks for a later retry.
    fn record_busy(&mut self, detail: String) -> Refusal {
        let since = self.busy.map_or_else(Instant::now, |busy| busy.since);
        self.busy = Some(BusyPeriod {
            since,
            is_stuck: since.elapsed() >= BUSY_MAX,
        });
        self.busy_refusal(detail)
    }

    fn busy_refusal(&self, detail: String) -> Refusal {
        match self.busy {
            Some(busy) if busy.is_stuck => {
                let minutes = busy.since.elapsed().as_secs() / 60;
                Refusal::Stuck(format!("busy for {minutes} minutes; {detail}"))
            }
            _ => Refusal::Busy(detail),
        }
    }

    /// Returns its valid cosignature among these lines.
    pub(super) fn find_cosignature<'a>(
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
        let mut old = if self.cosigned_size <= size {
            self.cosigned_size
        } else {
            TreeSize(0)
        };
        for _ in 0..ATTEMPTS_MAX {
            let path = if old == TreeSize(0) || old == size {
                Vec::new()
            } else {
                path_from(old).await.map_err(Refusal::Ledger)?
            };
            let response = self
                .http
                .post(&self.url, "text/plain", request_body(old, &path, head))
                .await
                .inspect_err(|error| self.pause.after_error(error))
                .map_err(Refusal::Unreachable)?;
            if response.status != reqwest::StatusCode::CONFLICT {
                let outcome = self.handle_response(head, &response);
                let cosignature = outcome.inspect_err(|refusal| {
                    self.pause.after_response(&response, refusal.to_string());
                })?;
                self.cosigned_size = size;
                self.busy = None;
                return Ok(cosignature);
            }

            let witness_size = parse_conflict_size(&response)?;
            self.cosigned_size = witness_size;
            if witness_size > size {
                return Err(Refusal::Ahead {
                    cosigned_size: witness_size,
                    size,
                });
            }

            // Version 1.0 of the protocol reports another root at the same size in this way.
            if witness_size == old {
                return Err(Refusal::Inconsistent(response.describe()));
            }
            old = witness_size;
        }
        Err(self.record_busy("its size keeps changing".to_owned()))
    }

    /// Returns the cosignature in any response but a 409.
    fn handle_response(
        &mut self,
        head: &Note,
        response: &Response,
    ) -> Result<NoteSignature, Refusal> {
        let detail = response.describe();
        match response.status.as_u16() {
            200 => {
                let body = String::from_utf8_lossy(&response.body);
                let lines: Vec<_> = body
                    .lines()
                    .filter_map(|line| NoteSignature::parse(line).ok())
                    .collect();
                let found = self.find_cosignature(&head.text, lines.iter()).cloned();
                found.ok_or_else(|| {
                    Refusal::Invalid("it has no valid cosignature by the configured `key`".into())
                })
            }
            403 => Err(Refusal::UnknownKey(detail)),
            404 => Err(Refusal::UnknownLog(detail)),
            422 => Err(Refusal::Inconsistent(detail)),
            // `candor-audit watch` says so if waiting will not help.
            503 if response.body.starts_with(WITNESS_REFUSED_PREFIX.as_bytes()) => {
                Err(Refusal::Refused(detail))
            }
            503 if response.body.starts_with(WITNESS_STUCK_PREFIX.as_bytes()) => {
                Err(Refusal::Stuck(detail))
            }
            429 | 503 => Err(self.record_busy(detail)),
            _ => Err(Refusal::Invalid(detail)),
        }
    }
}

fn request_body(old: TreeSize, path: &[NodeHash], head: &Note) -> Vec<u8> {
    let mut body = format!("old {old}\n");
    for hash in path {
        writeln!(body, "{hash}").expect("invariant: writing to a string cannot fail");
    }
    format!("{body}\n{}", head.encode()).into()
}

/// Reads the size in a 409 response.
fn parse_conflict_size(response: &Response) -> Result<TreeSize, Refusal> {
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
        let size = TreeSize(9);
        let hash = NodeHash([1; 32]);
        let log = HeadKey::generate("log.example", &mut |bytes| bytes.fill(1)).unwrap();
        let head = log.sign(&Head::new("log.example", size, hash)).unwrap();
        let key = |seed| WitnessKey::generate("w.example", &mut |bytes| bytes.fill(seed)).unwrap();
        let line = |seed, text: &str| {
            let signatures = vec![key(seed).cosign(text, 5).unwrap()];
            let text = String::new();
            Note { text, signatures }.encode().trim_start().to_owned()
        };
        let good = line(2, &head.text);
        let foreign = line(3, &head.text);
        let other = line(2, &Head::new("log.example", TreeSize(8), hash).text());
        let both = format!("{foreign}{good}");
        let huge = "x".repeat(100_000);
        let cases: [(&[(u16, &str)], &str); 17] = [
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
            (&[(503, "refused: its policy")], "refused"),
            (&[(503, "stuck: its source")], "stuck"),
            (&[(307, "")], "invalid"),
            (&[(200, &huge)], "unreachable"),
            (&[(HANG, "")], "unreachable"),
        ];
        for (responses, expected) in cases {
            let owned = responses
                .iter()
                .map(|&(status, body)| (status, body.to_owned()));
            let (url, requests) = serve(owned.collect()).await;
            let status = responses.last().unwrap().0;
            let timeout = Duration::from_millis(if status == HANG { 50 } else { 60_000 });
            let config = config::Witness {
                name: "w".to_owned(),
                url,
                key: key(2).verifier_key().clone(),
                checker: false,
            };
            let mut witness =
                WitnessClient::new(config, Http::new(timeout).unwrap(), Pause::new(BUSY_MAX));
            let outcome = witness
                .submit(&head, size, |_| async { Ok(vec![hash]) })
                .await;
            let label = outcome.as_ref().map_or_else(Refusal::label, |_| "cosigned");
            assert_eq!(label, expected, "{status}: {outcome:?}");

            let is_paused = expected != "cosigned" && status != 409;
            assert_eq!(witness.refusal_while_paused().is_some(), is_paused);
            if outcome.is_ok() {
                let expected = ["old 0".to_owned(), format!("old 4\n{hash}")];
                assert_eq!(*requests.lock().unwrap(), expected);
            }
        }
    }

    #[tokio::test]
    async fn a_witness_that_stays_busy_is_stuck_until_it_cosigns() {
        let size = TreeSize(9);
        let hash = NodeHash([1; 32]);
        let log = HeadKey::generate("log.example", &mut |bytes| bytes.fill(1)).unwrap();
        let head = log.sign(&Head::new("log.example", size, hash)).unwrap();
        let key = WitnessKey::generate("w.example", &mut |bytes| bytes.fill(2)).unwrap();
        let busy = (503, String::new());
        let line = key.cosign(&head.text, 5).unwrap();
        let responses = vec![busy.clone(), busy.clone(), (200, format!("{line}\n")), busy];
        let config = config::Witness {
            name: "w".to_owned(),
            url: serve(responses).await.0,
            key: key.verifier_key().clone(),
            checker: false,
        };
        let mut witness = WitnessClient::new(
            config,
            Http::new(Duration::from_mins(1)).unwrap(),
            Pause::new(BUSY_MAX),
        );
        for expected in ["busy", "stuck", "cosigned", "busy"] {
            let outcome = witness.submit(&head, size, |_| async { Ok(vec![]) }).await;
            let label = outcome.as_ref().map_or_else(Refusal::label, |_| "cosigned");
            assert_eq!(label, expected);
            assert_eq!(
                witness
                    .refusal_while_paused()
                    .map_or("cosigned", |refusal| refusal.label()),
                expected
            );
            tokio::time::pause();
            tokio::time::advance(BUSY_MAX).await;
            tokio::time::resume();
        }
    }
}
