//! Calls of the SDK, each for blocking code and for `asyncio`.

use std::future::Future;
use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use candor_client::{
    ChangeOptions, Client, ClientBuilder, Config, Error, FieldsWithParameters, GetOptions, Lookup,
    NewRecord, Search, Surroundings, TlsFiles, WaitFor,
};
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::Subject;
use candor_ledger::fingerprint::FieldError;
use candor_ledger::ids::Seq;
use pyo3::IntoPyObjectExt as _;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use pyo3_async_runtimes::{TaskLocals, generic};
use rand::TryRng as _;
use rand::rngs::SysRng;

use crate::errors::raised;
use crate::fields::Fields;
use crate::process::{self, PerProcess, Threads};
use crate::results::{AuditTrail, Found, Recorded, Value};

/// How often a blocking call looks whether somebody pressed Ctrl-C.
const SIGNALS_EVERY: Duration = Duration::from_millis(50);

/// A cluster as one process reaches it.
#[pyclass(frozen, module = "candor")]
pub(crate) struct Connection {
    settings: Config,
    tls: Option<TlsFiles>,
    is_async: bool,
    client: PerProcess<Client>,
}

/// A record as Python gives it: subject, kind, schema, its JSON, and role, media type and bytes of contents.
type Record = (
    String,
    String,
    String,
    String,
    Vec<(String, String, Vec<u8>)>,
);

#[pymethods]
impl Connection {
    /// Reads the configuration; nothing is connected yet.
    #[new]
    fn new(
        py: Python<'_>,
        config: Option<PathBuf>,
        endpoint: Option<String>,
        timeout: Option<f64>,
        is_async: bool,
    ) -> PyResult<Self> {
        let raised = |error: Error| raised(py, &error);
        let path = candor_client::find_config(config.as_deref());
        let path = path.map_err(|error| raised(error.into()))?;
        let mut settings = Config::read(&path).map_err(|error| raised(error.into()))?;
        let connection = candor_client::Connection::read(&path);
        let tls = connection.map_err(|error| raised(error.into()))?.tls;
        if let Some(endpoint) = endpoint {
            settings.endpoints.retain(|other| *other != endpoint);
            settings.endpoints.insert(0, endpoint);
        }
        if let Some(seconds) = timeout {
            let timeout = Duration::try_from_secs_f64(seconds);
            let timeout = timeout.map_err(|problem| {
                let problem = format!("is unusable: {problem}");
                let field = "timeout";
                raised(FieldError { field, problem }.into())
            });
            settings.timeout = Some(timeout?);
        }
        let connection = Self {
            settings,
            tls,
            is_async,
            client: PerProcess::new(),
        };
        // What is wrong with the settings is said here, not at the first call.
        connection.client(py)?;
        Ok(connection)
    }

    /// Whose results these are.
    #[getter]
    fn tenant(&self) -> &str {
        &self.settings.tenant
    }

    fn fingerprint(&self, py: Python<'_>, fields: &Bound<'_, Fields>) -> PyResult<String> {
        let fingerprint = self.client(py)?.fingerprint(&fields.get().fields);
        let fingerprint = fingerprint.map_err(|error| raised(py, &error.into()))?;
        Ok(fingerprint.to_string())
    }

    fn get_verified<'py>(
        &self,
        py: Python<'py>,
        fields: &Bound<'py, Fields>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let fields = fields.get().fields.clone();
        self.run(py, async move |client: Client| {
            let found = client.get(&fields, GetOptions::default()).await?;
            Ok(match found {
                Lookup::Miss(_) => None,
                Lookup::Hit(verified) => Some(Value {
                    media_type: verified.about().media_type.clone(),
                    value: verified.into_value(),
                }),
            })
        })
    }

    fn set_attested<'py>(
        &self,
        py: Python<'py>,
        fields: &Bound<'py, Fields>,
        output: Vec<u8>,
        ttl: f64,
    ) -> PyResult<Bound<'py, PyAny>> {
        let fields: FieldsWithParameters = fields.get().fields.clone();
        self.run(py, async move |client: Client| {
            let ttl = Duration::try_from_secs_f64(ttl).map_err(|problem| FieldError {
                field: "ttl",
                problem: format!("is unusable: {problem}"),
            })?;
            let attested = client.set_attested(&fields, output, ttl).await?;
            Ok(Recorded::from(attested.recorded))
        })
    }

    fn revoke<'py>(
        &self,
        py: Python<'py>,
        subject: String,
        reason: String,
    ) -> PyResult<Bound<'py, PyAny>> {
        self.run(py, async move |client: Client| {
            let trail = client.auditlog(&subject).await?;
            let newest = trail.newest_write().map(|(_, write)| write.output_hash);
            let (Subject::Fingerprint(fingerprint), Some(output)) = (&trail.subject, newest) else {
                return Err(field("subject", format!("`{subject}` has no result")));
            };
            let options = ChangeOptions::default();
            let revoked = client
                .revoke(*fingerprint, output, &reason, options)
                .await?;
            Ok(Recorded::from(revoked.recorded))
        })
    }

    fn auditlog<'py>(&self, py: Python<'py>, subject: String) -> PyResult<Bound<'py, PyAny>> {
        self.run(py, async move |client: Client| {
            Ok(AuditTrail::from(client.auditlog(&subject).await?))
        })
    }

    /// One outcome for each record: what was recorded, or the exception.
    fn add<'py>(
        &self,
        py: Python<'py>,
        records: Vec<Record>,
        sealed: bool,
    ) -> PyResult<Bound<'py, PyAny>> {
        let wait_for = (!sealed).then_some(WaitFor::Committed);
        self.run(py, async move |client: Client| {
            let (mut good, mut refused) = (Vec::new(), Vec::new());
            for said in records {
                match record(said) {
                    Ok(record) => {
                        good.push(record);
                        refused.push(None);
                    }
                    Err(error) => refused.push(Some(error)),
                }
            }
            let options = ChangeOptions {
                wait_for,
                ..ChangeOptions::default()
            };
            let mut outcomes = client.add_records(good, options).await.into_iter();
            let refused = refused.into_iter();
            let outcomes = refused.filter_map(|refused| match refused {
                Some(error) => Some(Outcome(Err(error))),
                None => outcomes.next().map(Outcome),
            });
            Ok(outcomes.collect::<Vec<_>>())
        })
    }

    /// Decision, trace, person, model, its version, actor, kind; then the page before, to go on after it.
    fn find<'py>(
        &self,
        py: Python<'py>,
        names: [Option<String>; 7],
        after: Option<Bound<'py, Found>>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let next = after.map(|page| page.get().next());
        self.run(py, async move |client: Client| {
            let [
                decision,
                trace_id,
                person,
                model,
                model_version,
                actor,
                kind,
            ] = names;
            let found = match next {
                Some(Some(next)) => Some(client.find_more(&next).await?),
                Some(None) => None,
                None => {
                    let search = Search {
                        decision,
                        trace_id,
                        person,
                        model,
                        model_version,
                        actor,
                        kind,
                    };
                    Some(client.find_records(&search).await?)
                }
            };
            Ok(found.map(Found::from))
        })
    }

    fn read<'py>(&self, py: Python<'py>, seq: u64, role: String) -> PyResult<Bound<'py, PyAny>> {
        self.run(py, async move |client: Client| {
            let content = client.read_content(Seq(seq), &role).await?;
            let (media_type, value) = (content.media_type, content.value);
            Ok(Value { media_type, value })
        })
    }

    fn erase<'py>(
        &self,
        py: Python<'py>,
        subject: String,
        digest: String,
        reason: String,
        approver: String,
    ) -> PyResult<Bound<'py, PyAny>> {
        self.run(py, async move |client: Client| {
            let subject = match about(&subject) {
                Ok(subject) => subject,
                Err(_) => client.subject(&subject).await?,
            };
            let digest = TaggedDigest::parse(&digest)
                .map_err(|problem| field("digest", format!("is unusable: {problem}")))?;
            let options = ChangeOptions::default();
            let erased = client.erase(&subject, digest.bytes, &reason, &approver, options);
            Ok(Recorded::from(erased.await?))
        })
    }
}

impl Connection {
    /// This process's client.
    fn client(&self, py: Python<'_>) -> PyResult<Client> {
        let make = || {
            let runtime = process::handle()?;
            let _within = runtime.enter();
            // Another source could give the same "random" bytes to two processes of one fork.
            let around = Surroundings::real().with_random(|bytes| {
                SysRng
                    .try_fill_bytes(bytes)
                    .expect("invariant: the system has random bytes");
            });
            let mut builder = ClientBuilder::from(self.settings.clone()).surroundings(around);
            if let Some(files) = &self.tls {
                builder = builder.tls(files.clone());
            }
            builder.build().map_err(|error| raised(py, &error))
        };
        Ok(self.client.get(make)?.1.clone())
    }

    /// Makes a call: waits for it, or gives what can be awaited.
    fn run<'py, T, F>(
        &self,
        py: Python<'py>,
        call: impl FnOnce(Client) -> F,
    ) -> PyResult<Bound<'py, PyAny>>
    where
        T: for<'any> IntoPyObject<'any> + Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let call = call(self.client(py)?);
        if self.is_async {
            let call = async move {
                let answer = call.await;
                answer.map_err(|error| Python::attach(|py| raised(py, &error)))
            };
            let locals = TaskLocals::with_running_loop(py)?.copy_context(py)?;
            return generic::future_into_py_with_locals::<Threads, _, T>(py, locals, call);
        }
        let answer = wait(py, call)?.map_err(|error| raised(py, &error))?;
        answer.into_bound_py_any(py)
    }
}

/// Waits without Python's lock, and ends when a signal handler raises.
fn wait<T, F>(py: Python<'_>, call: F) -> PyResult<Result<T, Error>>
where
    T: Send + 'static,
    F: Future<Output = Result<T, Error>> + Send + 'static,
{
    let (send, mut receive) = mpsc::sync_channel(1);
    let task = process::handle()?.spawn(async move {
        // Nobody waits any more when a signal came.
        let _ = send.send(call.await);
    });
    loop {
        let answer;
        (receive, answer) = py.detach(move || {
            let answer = receive.recv_timeout(SIGNALS_EVERY);
            (receive, answer)
        });
        match answer {
            Ok(answer) => return Ok(answer),
            Err(RecvTimeoutError::Timeout) => {
                if let Err(raised) = py.check_signals() {
                    task.abort();
                    return Err(raised);
                }
            }
            Err(RecvTimeoutError::Disconnected) => {
                return Err(PyRuntimeError::new_err("the call ended without an answer"));
            }
        }
    }
}

struct Outcome(Result<candor_client::Recorded, Error>);

impl<'py> IntoPyObject<'py> for Outcome {
    type Target = PyAny;
    type Output = Bound<'py, PyAny>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        match self.0 {
            Ok(recorded) => Ok(Bound::new(py, Recorded::from(recorded))?.into_any()),
            Err(error) => Ok(raised(py, &error).into_value(py).into_bound(py).into_any()),
        }
    }
}

fn record((subject, kind, schema, said, contents): Record) -> Result<NewRecord, Error> {
    let subject = about(&subject)?;
    let mut record = NewRecord::new(subject, &kind, &schema, &said)?;
    for (role, media_type, value) in contents {
        record = record.with(&role, &media_type, value);
    }
    Ok(record)
}

/// A decision by its id alone, or any subject.
fn about(text: &str) -> Result<Subject, Error> {
    let subject = if text.starts_with("fingerprint:") {
        Subject::parse(text).map_err(|problem| problem.to_string())
    } else {
        candor_records::subject(text)
    };
    subject.map_err(|problem| field("subject", format!("is unusable: {problem}")))
}

fn field(field: &'static str, problem: String) -> Error {
    FieldError { field, problem }.into()
}
