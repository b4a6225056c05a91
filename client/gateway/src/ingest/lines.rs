//! Divides the body of a log shipper into portions, so that a day's file takes no more memory to
//! convert than a few thousand lines.

use serde::Deserialize as _;
use serde::de::IgnoredAny;
use serde_json::Deserializer;
use serde_json::value::RawValue;

use crate::proxy::parse_cost;

/// A portion ends with the line that brings its cost to this.
const PORTION_BYTES: usize = 16 << 20;

/// Valid JSON: objects and lists of objects, one after the other.
pub(crate) struct Lines {
    text: String,
    /// The cost of the costliest portion.
    portion_cost: usize,
}

impl Lines {
    /// Checks the encoding and the syntax of a body, without building any value.
    pub(crate) fn read(body: &[u8]) -> Result<Self, String> {
        let text = candor_ledger::text::read(body).map_err(|error| error.to_string())?;
        let mut values = Deserializer::from_str(&text).into_iter::<IgnoredAny>();
        if let Some(error) = values.find_map(Result::err) {
            // The parser notices a line that was cut off only in a later one.
            let before = text.bytes().take(values.byte_offset());
            let line = 1 + before.filter(|byte| *byte == b'\n').count();
            return Err(format!(
                "invalid JSON: {error}, in the value that begins at line {line}"
            ));
        }

        let mut lines = Self {
            text,
            portion_cost: 0,
        };
        let costs = lines
            .portions()
            .map(|portion| portion.into_iter().map(cost).sum());
        lines.portion_cost = costs.max().unwrap_or(0);
        Ok(lines)
    }

    /// Returns the memory that converting them takes, one portion at a time.
    pub(super) fn cost(&self) -> usize {
        self.portion_cost
    }

    /// Yields the text of each value, with a list's items in place of the list.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &str> {
        let mut rest = self.text.as_str();
        let mut is_in_list = false;
        std::iter::from_fn(move || {
            loop {
                rest = rest.trim_start_matches([' ', '\t', '\r', '\n', ',']);
                let bracket = if is_in_list { ']' } else { '[' };
                let Some(after) = rest.strip_prefix(bracket) else {
                    break;
                };
                rest = after;
                is_in_list = !is_in_list;
            }

            // The syntax is valid, so this fails only at the end.
            let value = <&RawValue>::deserialize(&mut Deserializer::from_str(rest)).ok()?;
            rest = rest.strip_prefix(value.get())?;
            Some(value.get())
        })
        // Shippers send `null` for a line that they could not serialize.
        .filter(|line| *line != "null")
    }

    pub(crate) fn portions(&self) -> impl Iterator<Item = Vec<&str>> {
        let mut lines = self.iter();
        std::iter::from_fn(move || {
            let mut portion = Vec::new();
            let mut total = 0;
            while total < PORTION_BYTES
                && let Some(line) = lines.next()
            {
                total += cost(line);
                portion.push(line);
            }
            (!portion.is_empty()).then_some(portion)
        })
    }
}

fn cost(line: &str) -> usize {
    // Long text has little structure, but its copies take memory too.
    parse_cost::of_lines(line.as_bytes()).max(line.len() + size_of::<&str>())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn lines_lists_and_indented_objects_give_the_same_values() {
        let expected = [r#"{"a": "],["}"#, "{\n \"b\": [{}]}", "{}"];
        let [first, second, third] = expected;
        for body in [
            format!("{first}\n{second}\n{third}"),
            format!("\u{feff}{first}\r\n\r\n{second}{third} null"),
            format!("[{first}, null,\n{second},{third}]"),
            format!("[] [{first}][ {second} ]\n{third}"),
        ] {
            let lines = Lines::read(body.as_bytes()).unwrap();
            assert_eq!(lines.iter().collect::<Vec<_>>(), expected, "{body}");
        }

        for broken in ["{}\n{},\n{}", "{}\n{\"cut\":\n{}\n{}"] {
            let error = Lines::read(broken.as_bytes()).err().unwrap();
            assert!(error.ends_with("begins at line 2"), "{error}");
        }
    }

    #[test]
    fn the_cost_of_a_file_does_not_grow_with_its_lines() {
        let line = r#"{"id":1,"model":"m","prediction":"declined","a":1,"b":2,"c":3}"#;
        let read = |count| Lines::read(format!("{line}\n").repeat(count).as_bytes()).unwrap();
        let day = read(60_000);

        assert_eq!(day.cost(), read(6_000).cost());
        assert_eq!(day.portions().flatten().count(), 60_000);
        assert!(read(1).cost() < 8 << 10);
    }
}
