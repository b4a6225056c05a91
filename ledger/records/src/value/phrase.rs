//! Finds a phrase in a text, however either was typed.

use std::borrow::Cow;
use std::ops::Range;

use icu_normalizer::DecomposingNormalizerBorrowed;
use icu_normalizer::properties::CanonicalCombiningClassMapBorrowed;

const PHRASE_CHARS_MAX: usize = 500;

/// A request's JSON holds a tool's result as JSON, which may quote JSON again.
const ESCAPE_LEVELS_MAX: usize = 3;

/// The characters of an excerpt on each side of the phrase.
const CONTEXT_CHARS: usize = 80;

/// The combining classes from this one on are accents and vowel points, which people leave out.
const ACCENT_CLASS_MIN: u8 = 10;

/// A phrase to search for. It has no `Debug` or `Display`, so that it cannot reach a log.
pub struct Phrase(String);

/// The position of a phrase in a text. It holds no part of either.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location {
    /// How often the text's JSON escapes were undone.
    escape_levels: usize,
    bytes: Range<usize>,
}

/// A phrase as a text spells it, with the words around it, on one line.
#[non_exhaustive]
pub struct Excerpt {
    /// The words before the phrase.
    pub before: String,
    /// The phrase.
    pub matched: String,
    /// The words after the phrase.
    pub after: String,
}

impl Phrase {
    /// Reads a phrase. Quotation marks around it are no part of it.
    ///
    /// # Errors
    /// Says that it is empty or too long, without quoting it.
    pub fn parse(typed: &str) -> Result<Self, String> {
        if typed.chars().count() > PHRASE_CHARS_MAX {
            return Err(format!(
                "the phrase has more than {PHRASE_CHARS_MAX} characters: use a part of it"
            ));
        }

        match folded(typed).trim_matches([' ', '\'']) {
            "" => Err("the phrase is empty: enter some words".to_owned()),
            phrase => Ok(Self(phrase.to_owned())),
        }
    }

    /// Returns a generous length of the phrase in JSON, with escapes and runs of white space.
    pub fn encoded_len_max(&self) -> usize {
        1_024 + 16 * self.0.len()
    }

    /// Returns the first occurrence.
    pub fn find(&self, text: &str) -> Option<Location> {
        let mut text = Cow::Borrowed(text);
        for escape_levels in 0..=ESCAPE_LEVELS_MAX {
            if let Some(start) = folded(&text).find(&self.0) {
                let bytes = source_range(&text, start..start + self.0.len());
                return Some(Location {
                    escape_levels,
                    bytes,
                });
            }
            if !text.contains('\\') {
                break;
            }

            let unescaped = unescape(&text);
            if unescaped == text {
                break;
            }
            text = unescaped.into();
        }
        None
    }
}

impl Location {
    /// Cuts an excerpt from the text in which the phrase was found.
    pub fn excerpt(&self, mut text: String) -> Option<Excerpt> {
        for _ in 0..self.escape_levels {
            text = unescape(&text);
        }

        // Another line may be another speaker's.
        let before = text.get(..self.bytes.start)?.rsplit('\n').next()?;
        let after = text.get(self.bytes.end..)?.split(['\r', '\n']).next()?;
        let words: Vec<_> = text.get(self.bytes.clone())?.split_whitespace().collect();

        let before = match before.char_indices().nth_back(CONTEXT_CHARS) {
            Some((start, _)) => format!("…{}", before.get(start..)?),
            None => before.to_owned(),
        };
        let after = match after.char_indices().nth(CONTEXT_CHARS) {
            Some((end, _)) => format!("{}…", after.get(..end)?),
            None => after.to_owned(),
        };
        Some(Excerpt {
            before,
            matched: words.join(" "),
            after,
        })
    }
}

/// Returns a text without its escapes, and without the differences that a search ignores.
pub(crate) fn comparable(text: &str) -> String {
    let mut text = Cow::Borrowed(text);
    for _ in 0..ESCAPE_LEVELS_MAX {
        if text.contains('\\') {
            text = unescape(&text).into();
        }
    }
    folded(text.trim())
}

fn folded(text: &str) -> String {
    let mut folded = String::with_capacity(text.len());
    fold(text, |char, _| folded.push(char));
    folded
}

/// Converts a range of the folded text to one of the text.
fn source_range(text: &str, folded: Range<usize>) -> Range<usize> {
    let mut range = 0..text.len();
    let mut position = 0;
    fold(text, |char, offset| {
        if position == folded.start {
            range.start = offset;
        }
        // Ending at the next character keeps an accent with its letter.
        if position >= folded.end && offset > range.start {
            range.end = range.end.min(offset);
        }
        position += char.len_utf8();
    });
    range
}

/// Emits the characters by which texts are compared, each with the offset of its source.
fn fold(text: &str, mut emit: impl FnMut(char, usize)) {
    let normalizer = DecomposingNormalizerBorrowed::new_nfkd();
    let classes = CanonicalCombiningClassMapBorrowed::new();
    let mut previous = ' ';
    let mut push = |char, offset| {
        let Some(char) = plain_form(char) else { return };
        let is_repeated = char == previous && matches!(char, ' ' | '-' | '\'');
        if !is_repeated {
            emit(char, offset);
        }
        previous = char;
    };

    for (offset, char) in text.char_indices() {
        // People type `´` for an apostrophe, and it would decompose to a space.
        if char.is_ascii() || char == '´' {
            push(char.to_ascii_lowercase(), offset);
            continue;
        }

        // The way through upper case joins `ß` with `ss`, and `ς` with `σ`.
        let letters = normalizer
            .normalize_iter(std::iter::once(char))
            .filter(|part| classes.get_u8(*part) < ACCENT_CLASS_MIN)
            .flat_map(char::to_lowercase)
            .flat_map(char::to_uppercase)
            .flat_map(char::to_lowercase);
        for letter in letters {
            push(letter, offset);
        }
    }
}

/// Returns what a keyboard gives for a character, or `None` if a reader does not see it.
fn plain_form(char: char) -> Option<char> {
    match char {
        'a'..='z' => Some(char),
        '"' | '´' | 'ʼ' | '‘'..='‟' | '′' | '«' | '»' | '‹' | '›' => Some('\''),
        '‐'..='―' | '−' => Some('-'),
        // A chat shows Markdown's emphasis and code without their marks.
        '*' | '`' => None,
        _ if is_invisible(char) => None,
        _ if char.is_whitespace() => Some(' '),
        _ => Some(char),
    }
}

/// Whether it is a soft hyphen, a joiner, a mark of direction or a variation selector.
fn is_invisible(char: char) -> bool {
    matches!(char, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{fe00}'..='\u{fe0f}' | '\u{feff}')
}

/// Undoes JSON's escapes in a text that need not be JSON, and may be cut anywhere.
fn unescape(mut text: &str) -> String {
    let mut units = Vec::with_capacity(text.len());
    while let Some((plain, escape)) = text.split_once('\\') {
        let (unit, rest) = parse_escape(escape).unwrap_or((b'\\'.into(), escape));
        units.extend(plain.encode_utf16());
        units.push(unit);
        text = rest;
    }
    units.extend(text.encode_utf16());
    String::from_utf16_lossy(&units)
}

/// Reads what follows a backslash. Returns its UTF-16 unit, and the rest of the text.
fn parse_escape(text: &str) -> Option<(u16, &str)> {
    let (letter, rest) = text.split_at_checked(1)?;
    let byte = match letter.as_bytes() {
        b"u" => {
            let (digits, rest) = rest.split_at_checked(4)?;
            return Some((u16::from_str_radix(digits, 16).ok()?, rest));
        }
        b"n" | b"r" | b"f" => b'\n',
        b"t" => b' ',
        [byte @ (b'"' | b'/' | b'\\')] => *byte,
        _ => return None,
    };
    Some((byte.into(), rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matched(typed: &str, text: &str) -> Option<String> {
        let location = Phrase::parse(typed).ok()?.find(text)?;
        Some(location.excerpt(text.to_owned())?.matched)
    }

    #[test]
    fn a_phrase_matches_as_people_type_it() {
        for (typed, text, expected) in [
            ("“billed  twice”", "BILLED\r\n\u{a0}Twice", "BILLED Twice"),
            (
                "it´s \"new\" -- or...",
                "It’s „new“ — or…",
                "It’s „new“ — or…",
            ),
            ("café", "Cafe\u{301}", "Cafe\u{301}"),
            ("strasse istanbul", "STRAẞE İstanbul", "STRAẞE İstanbul"),
            ("οδός", "ΟΔΟΣ", "ΟΔΟΣ"),
            ("file 42 ガス", "ﬁle ４２ ｶﾞｽ", "ﬁle ４２ ｶﾞｽ"),
            (
                "a full refund",
                "a **full** re\u{ad}fund",
                "a **full** re\u{ad}fund",
            ),
            ("zoë 😀 a/b", r"Zo\\u00eb\\n\ud83d\ude00 a\/b", "Zoë 😀 a/b"),
            (r"c:\new", r"C:\\new", r"C:\new"),
        ] {
            let text = format!("ßİ  {text} é\\");
            assert_eq!(matched(typed, &text).as_deref(), Some(expected), "{typed}");
        }
    }

    #[test]
    fn other_words_and_empty_phrases_match_nothing() {
        for (typed, text) in [
            ("the rapist", "therapist"),
            ("1.50", "150"),
            ("a.c", "abc"),
            ("カス", "ガス"),
            ("\"*\" ", "\"*\" "),
        ] {
            assert_eq!(matched(typed, text), None, "{typed}");
        }
    }
}
