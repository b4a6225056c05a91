//! Translates the saved queries into Trino's SQL, so that each is written only once.
//!
//! It covers what they use, and is not meant for other statements.

use anyhow::{Context as _, bail, ensure};
use candor_records::record::names;
use candor_records::record::view::TRIAL_ENVIRONMENTS;
use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::tokenizer::{Token, Tokenizer};

use crate::sql::saved::SavedQuery;

/// Translates tokens, each of which is given as its text.
struct Translator<'p> {
    params: &'p [(String, String)],
}

/// Returns a saved query with the values of its parameters, and with `seq` as a last column.
pub(super) fn translate(query: SavedQuery, params: &[(String, String)]) -> anyhow::Result<String> {
    let texts = tokenize(query.sql)?;
    let tokens: Vec<_> = texts.iter().map(String::as_str).collect();

    let from = outer_position(&tokens, "FROM").context("the query has no `FROM`")?;
    let (columns, rest) = tokens.split_at(from);
    let translator = Translator { params };
    Ok(format!(
        "{}, {} AS seq {}",
        translator.sequence(columns)?,
        entry_of_row(query),
        translator.sequence(rest)?
    ))
}

/// Translates the definition of one of the console's views.
pub(super) fn translate_view(sql: &str) -> anyhow::Result<String> {
    let texts = tokenize(sql)?;
    let tokens: Vec<_> = texts.iter().map(String::as_str).collect();
    Translator { params: &[] }.sequence(&tokens)
}

fn tokenize(sql: &str) -> anyhow::Result<Vec<String>> {
    let mut tokens = Tokenizer::new(&GenericDialect {}, sql)
        .with_unescape(false)
        .tokenize()?;
    tokens.retain(|token| !matches!(token, Token::Whitespace(_)));
    Ok(tokens.iter().map(Token::to_string).collect())
}

/// Returns the expression for the entry that a row is about. A total has none.
fn entry_of_row(query: SavedQuery) -> &'static str {
    match query.name {
        "calls-without-policy"
        | "cases"
        | "holds"
        | "model-changes"
        | "model-decisions"
        | "model-uses"
        | "semantic-blocks"
        | "without-policy" => "seq",
        "anomalies" | "overrides" | "person" => "e.seq",
        "waiting-for-review" => "r.seq",
        "retractions" => "MAX(r.seq)",
        "drill" => "MIN(seq)",
        "erased" => "MAX(seq)",
        _ => "CAST(NULL AS bigint)",
    }
}

/// Returns the first day whose entries a query can need, or an empty text for all. Nothing counts as
/// having occurred after it was recorded, but a join can lead to earlier entries.
pub(super) fn first_day(query: SavedQuery, params: &[(String, String)]) -> &str {
    let has_join = query.sql.contains("JOIN") || query.sql.contains("all_calls");
    match params.iter().find(|(name, _)| name == "since") {
        Some((_, since)) if !has_join => since.get(.."YYYY-MM-DD".len()).unwrap_or_default(),
        _ => "",
    }
}

/// Encodes a text as an expression. Trino's protocol has no separate channel for values, so any text
/// that is not plainly harmless is sent as hex digits.
pub(super) fn literal(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_.,:/=~-".contains(&byte);
    if text.bytes().all(is_plain) {
        format!("'{text}'")
    } else {
        format!("from_utf8(X'{}')", hex::encode(text))
    }
}

/// Converts an expression for an RFC 3339 time in UTC.
pub(super) fn timestamp(text: &str) -> String {
    format!("CAST(from_iso8601_timestamp_nanos({text}) AS timestamp(6))")
}

impl Translator<'_> {
    fn sequence(&self, mut tokens: &[&str]) -> anyhow::Result<String> {
        let mut parts = Vec::new();
        while !tokens.is_empty() {
            let (part, rest) = self.first(tokens)?;
            parts.push(part);
            tokens = rest;
        }
        Ok(parts.join(" "))
    }

    /// Translates the construct that the tokens start with, and returns the tokens after it.
    fn first<'t, 's>(&self, tokens: &'t [&'s str]) -> anyhow::Result<(String, &'t [&'s str])> {
        Ok(match tokens {
            ["CAST", "(", time, "AS", "TIMESTAMPTZ", ")", rest @ ..] => {
                (timestamp(&self.single(time)?), rest)
            }
            ["BIGINT", "UNSIGNED", rest @ ..] => ("BIGINT".to_owned(), rest),
            ["INTERVAL", interval, rest @ ..] => {
                let parts = interval.trim_matches('\'').split_once(' ');
                let (count, unit) = parts.context("an interval has no unit")?;
                let unit = unit.trim_end_matches('s');
                (format!("INTERVAL '{count}' {unit}"), rest)
            }
            // The console takes nulls to be the greatest values, and Trino always puts them last.
            ["DESC", rest @ ..] if rest.first() != Some(&"NULLS") => {
                ("DESC NULLS FIRST".to_owned(), rest)
            }
            [
                "percentile_cont",
                "(",
                fraction,
                ")",
                "WITHIN",
                "GROUP",
                "(",
                "ORDER",
                "BY",
                column,
                ")",
                rest @ ..,
            ] => (percentile(&self.single(fraction)?, column), rest),
            [
                name @ ("LEAST" | "as_stored" | "as_typed" | "concerns" | "field" | "is_copy"
                | "is_left_out" | "is_trial" | "label" | "retracted"),
                "(",
                rest @ ..,
            ] => {
                let end = outer_position(rest, ")").context("a parenthesis is not closed")?;
                let (arguments, rest) = rest.split_at(end);
                (self.call(name, arguments)?, rest.split_at(1).1)
            }
            [token, rest @ ..] => (self.single(token)?, rest),
            [] => (String::new(), tokens),
        })
    }

    /// Translates a call of one of the console's functions.
    fn call(&self, name: &str, arguments: &[&str]) -> anyhow::Result<String> {
        Ok(match (name, arguments) {
            // Trino's gives null if any argument is null.
            ("LEAST", _) => {
                let comma = outer_position(arguments, ",").context("`LEAST` has one argument")?;
                let (left, rest) = arguments.split_at(comma);
                let right = rest.split_at(1).1;
                ensure!(
                    outer_position(right, ",").is_none(),
                    "`LEAST` has three arguments"
                );

                let left = self.sequence(left)?;
                let right = self.sequence(right)?;
                format!("LEAST(COALESCE({left}, {right}), COALESCE({right}, {left}))")
            }
            ("as_stored", [placeholder]) => literal(&names::name(self.value(placeholder)?)),
            ("concerns", ["line", ",", pseudonyms]) => {
                let pseudonyms = self.single(pseudonyms)?;
                format!("arrays_overlap(split(persons, ' '), split({pseudonyms}, ','))")
            }
            ("field", ["line", ",", name]) if name.starts_with('\'') && !name.contains('.') => {
                let name = name.trim_matches('\'');
                let field = format!("line, '$.body.record.{name}'");
                let nested = format!("NULLIF(json_format(json_extract({field})), 'null')");
                let of_write = format!(
                    "IF(json_extract_scalar(line, '$.op') = 'cache.write', \
                     json_extract_scalar(line, '$.body.{name}'))"
                );
                format!("COALESCE(json_extract_scalar({field}), {nested}, {of_write})")
            }
            ("is_copy", [table @ .., "seq"]) => format!("{}is_copy", table.concat()),
            ("is_left_out" | "is_trial", [.., "environment"]) => {
                let trials = TRIAL_ENVIRONMENTS.map(literal).join(", ");
                format!(
                    "COALESCE(lower({}) IN ({trials}), FALSE)",
                    arguments.concat()
                )
            }
            ("label", ["prediction"]) => "prediction_label".to_owned(),
            ("retracted", [table @ .., "seq"]) => format!("{}is_retracted", table.concat()),
            _ => bail!("Trino cannot run `{name}({})`", arguments.concat()),
        })
    }

    fn single(&self, token: &str) -> anyhow::Result<String> {
        if token.starts_with('$') {
            return Ok(literal(self.value(token)?));
        }

        // Without an exponent, Trino computes with decimals, and rounds to the digits that were given.
        if token.starts_with(|char: char| char.is_ascii_digit()) && token.contains('.') {
            return Ok(format!("{token}e0"));
        }
        Ok(token.to_owned())
    }

    fn value(&self, placeholder: &str) -> anyhow::Result<&str> {
        let wanted = placeholder.strip_prefix('$');
        let param = self
            .params
            .iter()
            .find(|(name, _)| Some(name.as_str()) == wanted);
        let (_, value) = param.with_context(|| format!("`{placeholder}` has no value"))?;
        Ok(value)
    }
}

/// Returns the exact, interpolated percentile, which Trino lacks. It lays the sorted values end to
/// end, each one unit long, and averages them over the unit that starts at the percentile's rank.
/// Memory grows only with the number of distinct values.
fn percentile(fraction: &str, column: &str) -> String {
    let overlap = "GREATEST(0e0, LEAST(s[1] + v[2], 1e0) - GREATEST(s[1], 0e0))";
    format!(
        "reduce(array_sort(map_entries(histogram({column}))), \
         ARRAY[-{fraction} * (COUNT({column}) - 1), 0e0], \
         (s, v) -> ARRAY[s[1] + v[2], s[2] + IF({overlap} > 0, v[1] * {overlap}, 0e0)], s -> s[2])"
    )
}

/// Finds a token that is not inside a parenthesis.
fn outer_position(tokens: &[&str], wanted: &str) -> Option<usize> {
    let mut depth = 0_usize;
    for (position, token) in tokens.iter().enumerate() {
        match *token {
            token if depth == 0 && token == wanted => return Some(position),
            "(" => depth += 1,
            ")" => depth = depth.checked_sub(1)?,
            _ => {}
        }
    }
    None
}
