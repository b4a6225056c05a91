//! Reads a list that a text spells out, as JSON, Python or `NumPy` writes it into a cell.

use std::iter::Peekable;
use std::str::Chars;

use serde_json::{Map, Value};

use crate::value::json;

/// The end of a sentence about a text for which [`parse`] gives [`Spelled::Broken`].
pub(crate) const BROKEN: &str =
    r#"looks like a list, but does not parse: write it as JSON, such as ["a", "b"]"#;

/// Deeper than any field of a schema, and no danger to the stack.
const DEPTH_MAX: usize = 16;

/// The meaning of a text that may be a list.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Spelled {
    List(Vec<Value>),
    /// It begins like a list, so taking it for one item would hide the others.
    Broken,
    Text,
}

/// Parses a list, a tuple or a set.
pub(crate) fn parse(text: &str) -> Spelled {
    let text = text.trim();
    if !looks_like_list(text) {
        return Spelled::Text;
    }

    match json::parse(text).ok().or_else(|| parse_python(text)) {
        Some(Value::Array(items)) => Spelled::List(items),
        Some(_) => Spelled::Text,
        None => Spelled::Broken,
    }
}

/// `[EU] 17`, `(030) 1234` and a GUID in braces are names.
fn looks_like_list(text: &str) -> bool {
    let Some(rest) = text.strip_prefix(['[', '(', '{']) else {
        return false;
    };
    if rest.trim_start().starts_with(['\'', '"']) {
        return true;
    }

    if text.starts_with('[') {
        rest.ends_with(']') || !rest.contains(']')
    } else {
        rest.ends_with([')', '}']) && rest.contains(',')
    }
}

fn parse_python(text: &str) -> Option<Value> {
    let mut parser = PythonParser(text.chars().peekable());
    let value = parser.value(0)?;
    parser.0.next().is_none().then_some(value)
}

/// Parses the results of Python's `repr`.
struct PythonParser<'t>(Peekable<Chars<'t>>);

impl PythonParser<'_> {
    fn value(&mut self, depth: usize) -> Option<Value> {
        if depth > DEPTH_MAX {
            return None;
        }

        self.skip_spaces();
        match self.0.next()? {
            '[' => self.collection(']', depth),
            '(' => self.collection(')', depth),
            '{' => self.collection('}', depth),
            quote @ ('\'' | '"') => self.string(quote).map(Value::from),
            first => self.word(first, depth),
        }
    }

    fn collection(&mut self, end: char, depth: usize) -> Option<Value> {
        let mut items = Vec::new();
        let mut members = Map::new();
        while !self.skip(end) {
            let item = self.value(depth + 1)?;
            if end == '}' && self.0.next_if_eq(&':').is_some() {
                members.insert(item.as_str()?.to_owned(), self.value(depth + 1)?);
            } else {
                items.push(item);
            }

            // An array of NumPy has only spaces between its items.
            let next = *self.0.peek()?;
            if !(self.skip(',') || next == end || next.is_whitespace()) {
                return None;
            }
        }

        if members.is_empty() {
            return Some(items.into());
        }
        items.is_empty().then(|| members.into())
    }

    /// Parses a number, a constant, or a wrapped value such as `np.int64(7)`.
    fn word(&mut self, first: char, depth: usize) -> Option<Value> {
        let is_part = |char: &char| char.is_ascii_alphanumeric() || "+-._".contains(*char);
        let mut word = String::from(first);
        while let Some(char) = self.0.next_if(is_part) {
            word.push(char);
        }

        let is_wrapper = word.starts_with("np.") || matches!(word.as_str(), "Decimal" | "UUID");
        if is_wrapper && self.skip('(') {
            let value = self.value(depth + 1)?;
            return self.skip(')').then_some(value);
        }

        match word.as_str() {
            "None" | "nan" => Some(Value::Null),
            "True" => Some(true.into()),
            "False" => Some(false.into()),
            number => json::parse(number.strip_suffix('.').unwrap_or(number)).ok(),
        }
    }

    fn string(&mut self, quote: char) -> Option<String> {
        let mut text = String::new();
        loop {
            match self.0.next()? {
                '\\' => text.push(self.escape()?),
                char if char == quote => return Some(text),
                char => text.push(char),
            }
        }
    }

    fn escape(&mut self) -> Option<char> {
        let len = match self.0.next()? {
            char @ ('\\' | '\'' | '"') => return Some(char),
            'n' => return Some('\n'),
            'r' => return Some('\r'),
            't' => return Some('\t'),
            'x' => 2,
            'u' => 4,
            'U' => 8,
            _ => return None,
        };
        let digits: String = self.0.by_ref().take(len).collect();
        char::from_u32(u32::from_str_radix(&digits, 16).ok()?)
    }

    /// Skips white space, and then `wanted` if it is next. Returns whether it was.
    fn skip(&mut self, wanted: char) -> bool {
        self.skip_spaces();
        self.0.next_if_eq(&wanted).is_some()
    }

    fn skip_spaces(&mut self) {
        while self.0.next_if(|char| char.is_whitespace()).is_some() {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_a_whole_list_a_broken_one_or_none() {
        for text in [
            r#"["o'hara", 7]"#,
            r"['o\'h\x61ra',7,]",
            r#"("o'hara", 7.0)"#,
            r#"{"o'hara", 7}"#,
            "[\"o'hara\"\n 7.]",
            r#"[np.str_("o'hara"), np.int64(7)]"#,
        ] {
            assert_eq!(
                parse(text),
                Spelled::List(vec!["o'hara".into(), 7.into()]),
                "{text}"
            );
        }

        let deep = "[".repeat(100_000);
        for text in [
            "['a', 'b",
            "[a, b]",
            "{a,b}",
            "['o''hara']",
            "['a' ... 'z']",
            "['a'] b",
            "[007]",
            &deep,
        ] {
            assert_eq!(parse(text), Spelled::Broken, "{text:.20}");
        }
        for text in [
            "Doe, Jo",
            "[EU] 17",
            "(030) 1234",
            "{0a-1b}",
            r#"{"id": 1}"#,
        ] {
            assert_eq!(parse(text), Spelled::Text, "{text}");
        }
    }
}
