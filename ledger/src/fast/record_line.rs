//! A single-pass parser for `record.add`, the most frequent entry in a gateway's ledger. Entries
//! are validated and stored as text.

use core::ops::Range;
use core::str::from_utf8;

use super::envelope::{Caller, Envelope, RecentCache};
use super::hash_with;
use super::json::{members, object_len};
use super::line::LineCursor;
use super::subject::SubjectKey;
use super::time::TimeParser;
use candor_verify::entry::{
    CONTENTS_MAX, Entry, Op, RECORD_DEPTH_MAX, RECORD_LEN_MAX, Subject, tenant,
};
use candor_verify::internal::{media_type_problem, name_problem, stubs};

/// The kind of the records of a tenant's settings.
pub(crate) const SETTING_KIND: &str = "candor.setting";

/// A well-formed [`candor_verify::entry::RecordAdd`] entry, with the fields that the rules need.
#[derive(Clone, Debug)]
pub(crate) struct RecordLine {
    pub(crate) envelope: Envelope<SubjectKey>,
    pub(crate) body: RecordBody,
    /// Whether the subject is the one reserved for the tenant's register.
    pub(crate) is_about_the_register: bool,
    text: Box<str>,
}

/// A record's body. The ranges index the entry's text.
#[derive(Clone, Debug)]
pub(crate) struct RecordBody {
    /// The length of the longest content in bytes, or 0 if there is none.
    pub(crate) longest_content: u64,
    /// The digests of the contents, in the order of their roles.
    pub(crate) digests: Vec<[u8; 32]>,
    pub(crate) request: [u8; 32],
    kind: Range<usize>,
    record: Range<usize>,
    schema: Range<usize>,
}

/// A parser for a sequence of records.
#[derive(Debug, Default)]
pub(crate) struct RecordLineParser {
    times: TimeParser,
    callers: RecentCache<Caller>,
    buffer: Vec<u8>,
}

impl RecordLineParser {
    /// Parses a record entry, and computes its request digest for the caller to compare.
    pub(crate) fn read(&mut self, bytes: &[u8]) -> Option<(RecordLine, [u8; 32])> {
        let text = EntryText(from_utf8(bytes).ok()?);
        let line = &mut LineCursor(bytes);
        let actor = line.consume(b"{\"actor\":\"")?.text()?;
        let start = text.position(line.consume(b",\"body\":{")?);
        let body = text.read_body(line)?;

        // The accounting of expiries reads these, and gets only entries of the general parser.
        let kind = text.0.get(body.kind.clone())?;
        if kind == SETTING_KIND || stubs::is_kind(kind) {
            return None;
        }

        let mut subject = "";
        let mut is_about_the_register = false;
        let read_subject = |line: &mut LineCursor<'_>| {
            (subject, _) = text.read_string(line)?;
            let parsed = Subject::parse(subject).ok()?;
            is_about_the_register = tenant::is_subject(&parsed);
            let has_records = matches!(parsed, Subject::Decision(_) | Subject::Model(_));
            (has_records && !stubs::is_subject(&parsed)).then(|| SubjectKey::from_text(subject))
        };
        let caller = |tenant: &[u8]| self.callers.read(tenant, actor);
        let envelope = Envelope::read(line, Op::RecordAdd, &mut self.times, read_subject, caller)?;

        // The request's arguments are the body without its member `request`.
        let before_request = bytes.get(start..body.record.end)?;
        let schema = bytes.get(body.schema.clone())?;
        let args = [before_request, b",\"schema\":\"", schema, b"\""];
        let caller = &envelope.caller;
        let subject = [subject.as_bytes()];
        let request = hash_with(&mut self.buffer, |bytes| {
            caller.append_request(&args, Op::RecordAdd, &subject, bytes);
        });

        let record = RecordLine {
            envelope,
            body,
            is_about_the_register,
            text: text.0.into(),
        };
        Some((record, request))
    }
}

impl RecordLine {
    pub(crate) fn kind(&self) -> &str {
        self.text_at(&self.body.kind)
    }

    pub(crate) fn schema(&self) -> &str {
        self.text_at(&self.body.schema)
    }

    /// The record as canonical JSON.
    pub(crate) fn record(&self) -> &str {
        self.text_at(&self.body.record)
    }

    /// Returns the JSON text of each of these fields that the record has.
    pub(crate) fn fields<const N: usize>(&self, names: [&str; N]) -> [Option<&str>; N] {
        members(self.record(), names).expect("invariant: the record is a canonical object")
    }

    pub(crate) fn to_entry(&self) -> Entry {
        Entry::parse(self.text.as_bytes()).expect("invariant: only well-formed entries are taken")
    }

    fn text_at(&self, range: &Range<usize>) -> &str {
        let part = self.text.get(range.clone());
        part.expect("invariant: the ranges were read from this text")
    }
}

/// The complete entry, of which a [`LineCursor`] holds the unread remainder.
#[derive(Clone, Copy)]
struct EntryText<'a>(&'a str);

impl<'a> EntryText<'a> {
    fn read_body(self, line: &mut LineCursor<'_>) -> Option<RecordBody> {
        let mut digests = Vec::new();
        let longest_content = match line.consume(b"\"content\":{") {
            Some(line) => self.read_contents(line, &mut digests)?,
            None => 0,
        };

        Some(RecordBody {
            longest_content,
            digests,
            kind: self.read_name(line.consume(b"\"kind\":\"")?)?.1,
            record: self.read_record(line.consume(b",\"record\":")?)?,
            request: line.consume(b",\"request\":\"")?.digest()?,
            schema: self.read_name(line.consume(b",\"schema\":\"")?)?.1,
        })
    }

    /// Collects the contents' digests, and returns the length of the longest content.
    fn read_contents(self, line: &mut LineCursor<'_>, digests: &mut Vec<[u8; 32]>) -> Option<u64> {
        let mut last_role = "";
        let mut longest = 0;
        for _ in 0..CONTENTS_MAX {
            let (role, _) = self.read_name(line.consume(b"\"")?)?;
            digests.push(line.consume(b":{\"digest\":\"")?.digest()?);
            longest = longest.max(line.consume(b",\"len\":")?.number()?);
            let (media_type, _) = self.read_string(line.consume(b",\"media_type\":\"")?)?;

            // Names are ASCII, so byte order equals canonical order.
            if role <= last_role || media_type_problem(media_type).is_some() {
                return None;
            }

            if line.consume(b"}},").is_some() {
                return Some(longest);
            }
            line.consume(b"},")?;
            last_role = role;
        }
        None
    }

    /// Consumes the record's JSON object, and returns its range.
    fn read_record(self, line: &mut LineCursor<'_>) -> Option<Range<usize>> {
        let start = self.position(line);
        let end = self.0.floor_char_boundary(start + RECORD_LEN_MAX);
        line.take_bytes(object_len(self.0.get(start..end)?, RECORD_DEPTH_MAX)?)?;
        Some(start..self.position(line))
    }

    fn read_name(self, line: &mut LineCursor<'_>) -> Option<(&'a str, Range<usize>)> {
        self.read_string(line)
            .filter(|(name, _)| name_problem(name).is_none())
    }

    /// Like [`LineCursor::text`], but also returns the range.
    fn read_string(self, line: &mut LineCursor<'_>) -> Option<(&'a str, Range<usize>)> {
        let start = self.position(line);
        let range = start..start + line.text()?.len();
        Some((self.0.get(range.clone())?, range))
    }

    /// Returns the cursor's byte offset in the entry.
    fn position(self, line: &LineCursor<'_>) -> usize {
        self.0.len() - line.0.len()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;
    use crate::fast::line::mutations;
    use crate::rules::Digests;
    use candor_verify::canonical::Value;
    use candor_verify::entry::Body;

    const ENTRY: &str = r#"{"actor":"a","body":{CONTENT"kind":"k","record":RECORD,
        "request":"sha3-256:HEX","schema":"s"},"n":2,"nonce":"C_fTH6bMRNyOR06ckLjIWA",
        "op":"record.add","prev":"sha3-256:HEX","request_id":"019e25ee-8300-7000-8000-00000012ff86",
        "seq":12,"subject":"SUBJECT","subject_prev":9,"tenant":"acme",
        "time":"2026-05-14T10:00:48.640000Z","v":1}"#;

    #[test]
    fn the_fast_path_parses_and_hashes_records_like_the_general_parser() {
        let record = r#"{"a":[-1,null,{"z":true}],"f":"é\n\u0001","request":0,"version":{}}"#;
        for line in [line(0, "{}", "decision:d"), line(3, record, "model:a%2F/1")] {
            assert!(is_accepted(&line));
            for changed in mutations(&line) {
                is_accepted(&changed);
            }
        }
    }

    #[test]
    fn a_record_is_accepted_only_within_its_limits() {
        for more in [0, 1] {
            let long = format!(r#"{{"a":"{}"}}"#, "x".repeat(RECORD_LEN_MAX - 8 + more));
            let open = "[".repeat(RECORD_DEPTH_MAX - 1 + more);
            let close = "]".repeat(RECORD_DEPTH_MAX - 1 + more);
            let deep = format!(r#"{{"a":{open}{close}}}"#);
            for (contents, record) in [(CONTENTS_MAX + more, "{}"), (0, &long), (0, &deep)] {
                assert_eq!(
                    is_accepted(&line(contents, record, "decision:d")),
                    more == 0
                );
            }
        }
        assert!(!is_accepted(&line(0, "[]", "decision:d")));
    }

    fn line(contents: usize, record: &str, subject: &str) -> Vec<u8> {
        let content = |(role, len)| {
            format!(r#""{role}":{{"digest":"sha3-256:HEX","len":{len},"media_type":"t"}}"#)
        };
        let roles: Vec<_> = ('a'..).zip(0..contents).map(content).collect();
        let content = format!(r#""content":{{{}}},"#, roles.join(","));
        ENTRY
            .replace("CONTENT", if contents == 0 { "" } else { &content })
            .replace("RECORD", record)
            .replace("SUBJECT", subject)
            .replace("HEX", &"5a".repeat(32))
            .replace([' ', '\n'], "")
            .into_bytes()
    }

    /// Returns whether the fast path accepts the line. Panics if it disagrees with the general
    /// parser.
    fn is_accepted(line: &[u8]) -> bool {
        let Some((read, request)) = RecordLineParser::default().read(line) else {
            return false;
        };

        let entry = read.to_entry();
        let Body::RecordAdd(body) = &entry.body else {
            panic!("{entry:?} is no record");
        };
        let longest = body.content.values().map(|content| content.len).max();
        assert_eq!(read.body.longest_content, longest.unwrap_or(0));

        let digests = body.content.values().map(|content| content.digest);
        assert_eq!(read.body.digests, digests.collect::<Vec<_>>());
        assert_eq!(read.body.request, body.request);
        assert_eq!([read.kind(), read.schema()], [&body.kind, &body.schema]);
        assert_eq!(read.record(), Value::from(body.record.clone()).to_text());

        // `z` is nested, so it is no field.
        let names = ["a", "f", "version", "z"];
        let fields = names.map(|name| body.record.get(name).map(Value::to_text));
        assert_eq!(read.fields(names), fields.each_ref().map(Option::as_deref));
        assert_eq!(read.envelope.subject, SubjectKey::new(&entry.subject));
        assert_eq!(Digests::compute(&entry, line).request, Some(request));
        true
    }
}
