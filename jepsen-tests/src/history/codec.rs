//! Converts events to and from terms, and histories to and from text.

use super::term::{Term, TermError};
use super::{
    Event, EventKind, F, Fault, History, Invocation, Miss, OpError, OpResult, Process, Response,
    Step,
};

/// An error in the text of a history.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} of the history: {message}")]
pub struct ParseError {
    /// The line number, from 1.
    pub line: usize,
    /// A description of the error.
    pub message: String,
}

impl History {
    /// Renders Jepsen's EDN format: one map per line.
    pub fn to_edn(&self) -> String {
        let lines = self.events.iter();
        lines.map(|event| event.to_term().to_edn() + "\n").collect()
    }

    /// Renders one JSON object per line.
    pub fn to_jsonl(&self) -> String {
        let lines = self.events.iter();
        lines
            .map(|event| event.to_term().to_json().to_string() + "\n")
            .collect()
    }

    /// Parses Jepsen's EDN format.
    ///
    /// # Errors
    /// Reports the first line that is not a valid Candor event.
    pub fn parse_edn(text: &str) -> Result<Self, ParseError> {
        parse(text, Term::parse_edn)
    }

    /// Parses the JSON Lines format.
    ///
    /// # Errors
    /// Reports the first line that is not a valid Candor event.
    pub fn parse_jsonl(text: &str) -> Result<Self, ParseError> {
        parse(text, |line| {
            let value = serde_json::from_str(line).map_err(|error| TermError {
                at: error.column(),
                message: error.to_string(),
            })?;
            Term::from_json(&value)
        })
    }
}

fn parse(
    text: &str,
    term: impl Fn(&str) -> Result<Term, TermError>,
) -> Result<History, ParseError> {
    let mut events = Vec::new();
    for (at, line) in text.lines().enumerate() {
        let event = term(line).map_err(|error| error.to_string());
        let event = event.and_then(|term| {
            Event::from_term_strict(&term).map_err(|DecodeError(message)| message)
        });
        events.push(event.map_err(|message| ParseError {
            line: at + 1,
            message,
        })?);
    }
    Ok(History { events })
}

/// A term that does not have the expected structure.
struct DecodeError(String);

impl Event {
    fn to_term(&self) -> Term {
        let process = match self.process {
            Process::Client(number) => Term::Int(number),
            Process::Nemesis => Term::word("nemesis"),
        };
        let (kind, f, value, error) = self.kind.parts();

        let mut members = vec![
            ("index", Term::Int(self.index)),
            ("time", Term::Int(self.time_ns)),
            ("process", process),
            ("type", Term::word(kind)),
            ("f", Term::word(f)),
            ("value", value),
        ];
        members.extend(error.map(|error| ("error", Term::word(error))));
        members.extend(self.node.map(|node| ("node", Term::Int(node))));
        map(members)
    }

    /// Decodes an event and rejects any extra keys, so that nothing is silently ignored.
    fn from_term_strict(term: &Term) -> Result<Self, DecodeError> {
        let event = Self::from_term(term)?;
        let read = event.to_term();
        if read.to_json() == term.to_json() {
            return Ok(event);
        }
        Err(DecodeError(format!(
            "has other keys or values than `{}`",
            read.to_edn()
        )))
    }

    fn from_term(term: &Term) -> Result<Self, DecodeError> {
        let map = Map(term);
        let process = match map.require("process")? {
            Term::Int(number) => Process::Client(*number),
            other if other.as_str() == Some("nemesis") => Process::Nemesis,
            other => {
                return Err(DecodeError(format!(
                    "process `{}` is unknown",
                    other.to_edn()
                )));
            }
        };
        Ok(Self {
            index: map.int("index")?,
            time_ns: map.int("time")?,
            process,
            node: map.maybe_int("node")?,
            kind: EventKind::read(&map, process)?,
        })
    }
}

impl EventKind {
    /// `:type`, `:f`, `:value` and `:error`.
    fn parts(&self) -> (&'static str, &str, Term, Option<&str>) {
        match self {
            Self::Invoke(invocation) => (
                "invoke",
                invocation.f().as_str(),
                invocation.to_term(),
                None,
            ),
            Self::Ok { f, response } => ("ok", f.as_str(), response.to_term(), None),
            Self::Fail(failure) => failure.parts("fail"),
            Self::Info(failure) => failure.parts("info"),
            Self::Fault(fault) => ("info", &fault.name, fault.to_term(), None),
        }
    }

    fn read(map: &Map<'_>, process: Process) -> Result<Self, DecodeError> {
        let kind = map.str("type")?;
        let f = map.str("f")?;
        let value = Map(map.require("value")?);
        if process == Process::Nemesis {
            if kind != "info" {
                return Err(DecodeError(format!("type `{kind}` of the nemesis")));
            }
            return Fault::read(f, &value).map(Self::Fault);
        }

        let f = F::parse(f)?;
        match kind {
            "invoke" => Invocation::read(f, &value).map(Self::Invoke),
            "ok" => Response::read(&value).map(|response| Self::Ok { f, response }),
            "fail" => OpError::read(f, map, &value).map(Self::Fail),
            "info" => OpError::read(f, map, &value).map(Self::Info),
            other => Err(DecodeError(format!("type `{other}` is unknown"))),
        }
    }
}

impl F {
    fn parse(word: &str) -> Result<Self, DecodeError> {
        let value = Self::ALL.into_iter().find(|f| f.as_str() == word);
        value.ok_or_else(|| DecodeError(format!("operation `{word}` is unknown")))
    }
}

impl Invocation {
    fn to_term(&self) -> Term {
        let mut members: Vec<_> = self
            .key()
            .map(|key| ("key", Term::text(key)))
            .into_iter()
            .collect();
        match self {
            Self::Attest { .. }
            | Self::Get { .. }
            | Self::ReinstateModel { .. }
            | Self::RetireModel { .. } => {}
            Self::Receipt { seq } => members.push(("seq", Term::Int(*seq))),
            Self::Reinstate { output, .. } | Self::Revoke { output, .. } => {
                members.push(("output", Term::text(output)));
            }
            Self::Set { output, ttl_ms, .. } => {
                members.push(("output", Term::text(output)));
                members.push(("ttl-ms", Term::Int(*ttl_ms)));
            }
            Self::Supersede { successor, .. } => members.push(("successor", Term::text(successor))),
        }
        map(members)
    }

    fn read(f: F, value: &Map<'_>) -> Result<Self, DecodeError> {
        let key = || value.text("key");
        let output = || value.text("output");
        Ok(match f {
            F::Attest => Self::Attest { key: key()? },
            F::Get => Self::Get { key: key()? },
            F::Receipt => Self::Receipt {
                seq: value.int("seq")?,
            },
            F::Reinstate => Self::Reinstate {
                key: key()?,
                output: output()?,
            },
            F::ReinstateModel => Self::ReinstateModel { key: key()? },
            F::RetireModel => Self::RetireModel { key: key()? },
            F::Revoke => Self::Revoke {
                key: key()?,
                output: output()?,
            },
            F::Set => Self::Set {
                key: key()?,
                output: output()?,
                ttl_ms: value.int("ttl-ms")?,
            },
            F::Supersede => Self::Supersede {
                key: key()?,
                successor: value.text("successor")?,
            },
        })
    }
}

impl Response {
    fn to_term(&self) -> Term {
        let mut members = self.result.members();
        members.push(("seq", Term::Int(self.seq)));
        members.extend(self.time_us.map(|time| ("time-us", Term::Int(time))));
        members.extend(
            self.request
                .as_deref()
                .map(|id| ("request", Term::text(id))),
        );
        if self.replayed {
            members.push(("replayed", Term::Bool(true)));
        }
        members.extend(self.size.map(|size| ("size", Term::Int(size))));
        map(members)
    }

    fn read(value: &Map<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            seq: value.int("seq")?,
            time_us: value.maybe_int("time-us")?,
            request: value.maybe_text("request")?,
            replayed: value.flag("replayed")?,
            size: value.maybe_int("size")?,
            result: OpResult::read(value)?,
        })
    }
}

impl OpResult {
    fn members(&self) -> Vec<(&'static str, Term)> {
        let text = |key, text: &str| (key, Term::text(text));
        let tag = |word| ("found", Term::word(word));
        let version = |version: &u64| ("version", Term::Int(*version));

        match self {
            Self::Attested => vec![tag("attested")],
            Self::Conflict { held } => vec![tag("conflict"), text("held", held)],
            Self::Hit {
                output,
                version: number,
                write_seq,
            } => vec![
                tag("hit"),
                text("output", output),
                version(number),
                ("write-seq", Term::Int(*write_seq)),
            ],
            Self::Missed(miss) => {
                let reason = ("reason", Term::word(miss.as_str()));
                let successor = match miss {
                    Miss::Superseded(successor) => Some(text("successor", successor)),
                    _ => None,
                };
                [tag("miss"), reason].into_iter().chain(successor).collect()
            }
            Self::Proved => vec![tag("proved")],
            Self::Refused { reason, successor } => {
                let successor = successor.as_ref().map(|other| text("successor", other));
                let reason = ("reason", Term::word(reason));
                [tag("refused"), reason]
                    .into_iter()
                    .chain(successor)
                    .collect()
            }
            Self::Reinstated { version: number } => vec![tag("reinstated"), version(number)],
            Self::Revoked { version: number } => vec![tag("revoked"), version(number)],
            Self::Superseded => vec![tag("superseded")],
            Self::Written {
                version: number,
                renewed,
                expires_us,
            } => vec![
                tag("written"),
                version(number),
                ("renewed", Term::Bool(*renewed)),
                ("expires-us", Term::Int(*expires_us)),
            ],
        }
    }

    fn read(value: &Map<'_>) -> Result<Self, DecodeError> {
        let version = || value.int("version");
        Ok(match value.str("found")? {
            "attested" => Self::Attested,
            "conflict" => Self::Conflict {
                held: value.text("held")?,
            },
            "hit" => Self::Hit {
                output: value.text("output")?,
                version: version()?,
                write_seq: value.int("write-seq")?,
            },
            "miss" => Self::Missed(read_miss(value)?),
            "proved" => Self::Proved,
            "refused" => Self::Refused {
                reason: value.text("reason")?,
                successor: value.maybe_text("successor")?,
            },
            "reinstated" => Self::Reinstated {
                version: version()?,
            },
            "revoked" => Self::Revoked {
                version: version()?,
            },
            "superseded" => Self::Superseded,
            "written" => Self::Written {
                version: version()?,
                renewed: value.flag("renewed")?,
                expires_us: value.int("expires-us")?,
            },
            other => return Err(DecodeError(format!("result `{other}` is unknown"))),
        })
    }
}

impl OpError {
    fn parts(&self, kind: &'static str) -> (&'static str, &str, Term, Option<&str>) {
        let request = self.request.as_deref();
        let value = map(request
            .map(|id| ("request", Term::text(id)))
            .into_iter()
            .collect());
        (kind, self.f.as_str(), value, Some(&self.error))
    }

    fn read(f: F, event: &Map<'_>, value: &Map<'_>) -> Result<Self, DecodeError> {
        let error = event.text("error")?;
        let request = value.maybe_text("request")?;
        Ok(Self { f, error, request })
    }
}

impl Fault {
    fn to_term(&self) -> Term {
        let step = match self.step {
            Step::Start => "start",
            Step::Stop => "stop",
        };
        let nodes = self.nodes.iter().copied().map(Term::Int).collect();
        map(vec![
            ("step", Term::word(step)),
            ("nodes", Term::List(nodes)),
        ])
    }

    fn read(name: &str, value: &Map<'_>) -> Result<Self, DecodeError> {
        let step = match value.str("step")? {
            "start" => Step::Start,
            "stop" => Step::Stop,
            other => return Err(DecodeError(format!("step `{other}` is unknown"))),
        };
        let Term::List(nodes) = value.require("nodes")? else {
            return Err(DecodeError("`nodes` is not a list".to_owned()));
        };

        let nodes: Option<Vec<u64>> = nodes.iter().map(Term::as_int).collect();
        Ok(Self {
            name: name.to_owned(),
            step,
            nodes: nodes.ok_or_else(|| DecodeError("`nodes` must contain integers".to_owned()))?,
        })
    }
}

fn read_miss(value: &Map<'_>) -> Result<Miss, DecodeError> {
    let word = value.str("reason")?;
    let miss = Miss::of_word(word, || value.text("successor"))?;
    miss.ok_or_else(|| DecodeError(format!("reason `{word}` is unknown")))
}

fn map(members: Vec<(&'static str, Term)>) -> Term {
    let members = members.into_iter();
    Term::Map(
        members
            .map(|(key, value)| (key.to_owned(), value))
            .collect(),
    )
}

/// Typed access to the entries of a map.
struct Map<'a>(&'a Term);

impl<'a> Map<'a> {
    fn require(&self, key: &str) -> Result<&'a Term, DecodeError> {
        self.0
            .find(key)
            .ok_or_else(|| DecodeError(format!("`{key}` is missing")))
    }

    /// Returns `None` if the key is missing, and an error if its value has another type.
    fn maybe<T>(
        &self,
        key: &str,
        read: impl Fn(&'a Term) -> Option<T>,
    ) -> Result<Option<T>, DecodeError> {
        let value = self.0.find(key);
        let read =
            |term| read(term).ok_or_else(|| DecodeError(format!("`{key}` has the wrong type")));
        value.map(read).transpose()
    }

    fn int(&self, key: &str) -> Result<u64, DecodeError> {
        self.require(key)?;
        Ok(self.maybe_int(key)?.unwrap_or_default())
    }

    fn maybe_int(&self, key: &str) -> Result<Option<u64>, DecodeError> {
        self.maybe(key, Term::as_int)
    }

    fn str(&self, key: &str) -> Result<&'a str, DecodeError> {
        let value = self.maybe(key, Term::as_str)?;
        value.ok_or_else(|| DecodeError(format!("`{key}` is missing")))
    }

    fn text(&self, key: &str) -> Result<String, DecodeError> {
        self.str(key).map(str::to_owned)
    }

    fn maybe_text(&self, key: &str) -> Result<Option<String>, DecodeError> {
        self.maybe(key, |term| term.as_str().map(str::to_owned))
    }

    fn flag(&self, key: &str) -> Result<bool, DecodeError> {
        let flag = |term: &Term| match term {
            Term::Bool(yes) => Some(*yes),
            _ => None,
        };
        Ok(self.maybe(key, flag)?.unwrap_or(false))
    }
}
