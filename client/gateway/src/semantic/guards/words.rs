//! Splits a prompt into words and notation.
//!
//! Only the punctuation of prose is dropped, and only where prose puts it. Every other character is
//! notation, so a symbol needs no entry in a list to be compared.

use super::content;
use super::lexicon::{is_auxiliary, is_function_word, is_in};

/// The word that stands between sentences.
pub(super) const SENTENCE_BOUNDARY: &str = "^";

/// A suffix is removed only if it leaves a stem of this length.
const STEM_LEN_MIN: usize = 3;

/// Numbers in words. `one` is left out because it is usually a pronoun.
const NUMBERS: &str = "zero two three four five six seven eight nine ten eleven twelve thirteen \
    fourteen fifteen sixteen seventeen eighteen nineteen twenty thirty forty fifty sixty seventy \
    eighty ninety hundred thousand million billion trillion half minus plus negative percent";

/// Words that are a sentence of their own before a comma.
const GREETINGS: &str = "hello hi hey thanks";

/// Phrases and their plain forms, applied in this order. `^` is a boundary between sentences.
#[rustfmt::skip]
const REWRITES: [(&str, &str); 27] = [
    ("please", ""), ("kindly", ""), ("^ hello ^", "^"), ("^ hi ^", "^"), ("^ hey ^", "^"),
    ("^ thanks ^", "^"), ("^ thank you ^", "^"), ("^ can you", "^"), ("^ could you", "^"),
    ("^ would you", "^"), ("^ tell me about", "^"), ("^ tell me", "^"), ("would like", "want"),
    ("is it possible to", "can i"), ("am i able to", "can i"), ("unable to", "can not"),
    ("not able to", "can not"), ("could not", "did can not"), ("have to", "must"),
    ("has to", "must"), ("need to", "must"), ("how to", "how do i"), ("how can", "how do"),
    ("how could", "how do"), ("where can", "where do"), ("how come", "why"), ("there any", "there"),
];

pub(super) struct ParsedPrompt {
    pub(super) words: Vec<Word>,
    /// The numbers and symbols with their operands, in order.
    pub(super) notation: String,
}

pub(super) struct Word {
    /// The word in lower case, or `^` between sentences.
    pub(super) text: String,
    /// True for a single letter, and for a capitalised word that does not start a sentence.
    pub(super) is_name: bool,
    /// False for a function word.
    pub(super) is_content: bool,
}

impl ParsedPrompt {
    pub(super) fn parse(prompt: &str) -> Self {
        let prompt = prompt
            .replace(['’', '‘'], "'")
            .replace(['“', '”'], "\"")
            .replace(['‐', '‑', '–', '—', '−'], "-");
        // Some writers put a space before the last mark.
        let prompt = [" ?", " ."]
            .iter()
            .find_map(|end| prompt.trim_end().strip_suffix(end))
            .unwrap_or(&prompt);
        let chunks: Vec<_> = prompt.split_whitespace().map(trim_prose).collect();

        let mut text = Self {
            words: vec![Word::plain(SENTENCE_BOUNDARY)],
            notation: String::new(),
        };
        for (index, &(chunk, punctuation)) in chunks.iter().enumerate() {
            let chunk_at = |index: usize| chunks.get(index).map(|(chunk, _)| *chunk);
            let before = index.checked_sub(1).and_then(chunk_at);
            let after = chunk_at(index + 1);
            let follows_number = before.is_some_and(|before| before.ends_with(char::is_numeric));
            let is_operand = is_letter(chunk) && (is_operator(before) || is_operator(after));

            // The case of a unit matters, as in `Mb` and `MB`.
            let is_unit = follows_number && chunk.len() <= 2 && !is_function_word(chunk);
            let lower = chunk.to_lowercase();
            if is_unit || is_operand || !is_prose(chunk) {
                text.push_notation(chunk);
            } else if lower.split('-').any(|word| is_in(NUMBERS, word)) {
                text.push_notation(&lower);
            }

            text.push_words(chunk);
            // An initial, as in "George W. Bush", ends no sentence.
            let ends_sentence = punctuation.contains(['.', '?', '!', ':']) && !is_letter(chunk);
            let is_greeting = punctuation == "," && is_in(GREETINGS, &lower);
            if ends_sentence || is_greeting || after.is_none() {
                text.words.push(Word::plain(SENTENCE_BOUNDARY));
            }
        }

        for (phrase, plain) in REWRITES {
            text.rewrite(phrase, plain);
        }

        // "How much is" asks for a value only in pure arithmetic. Elsewhere it asks for a price.
        if content(&text.words).all(|stem| !stem.contains(char::is_alphabetic)) {
            text.rewrite("how much is", "what is");
        }
        text
    }

    /// Appends without a space where that changes nothing, so that `1+2` equals `1 + 2`.
    fn push_notation(&mut self, chunk: &str) {
        let is_value = |char: char| char.is_alphanumeric() || char == '.';
        if self.notation.ends_with(is_value) && chunk.starts_with(is_value) {
            self.notation.push(' ');
        }
        self.notation.push_str(chunk);
    }

    fn push_words(&mut self, chunk: &str) {
        let is_joined = is_prose(chunk);
        let is_inner = |char: char| char.is_alphanumeric() || char == '\'';
        for piece in chunk.split_inclusive(|char| !is_inner(char)) {
            let word = piece.trim_end_matches(|char| !is_inner(char));
            let starts_sentence = self
                .words
                .last()
                .is_some_and(|last| last.text == SENTENCE_BOUNDARY);
            let is_capital = word.starts_with(char::is_uppercase) && !starts_sentence;

            // `US` and the `A` of a vitamin are no function words.
            let is_acronym = is_capital && word != "I" && !word.contains(char::is_lowercase);
            for part in expand(&word.to_lowercase()).split_whitespace() {
                let mut word = Word::plain(part);
                word.is_name = is_acronym || (word.is_content && (is_capital || is_variable(part)));
                self.words.push(word);
            }

            let symbol = piece.trim_start_matches(is_inner);
            if !is_joined && !symbol.is_empty() {
                self.words.push(Word::plain(symbol));
            }
        }
    }

    fn rewrite(&mut self, phrase: &str, plain: &str) {
        let phrase: Vec<_> = phrase.split(' ').collect();
        let is_phrase = |words: &[Word]| words.iter().map(|word| &word.text).eq(&phrase);
        while let Some(start) = self.words.windows(phrase.len()).position(is_phrase) {
            let plain = plain.split_whitespace().map(Word::plain);
            self.words.splice(start..start + phrase.len(), plain);
        }
    }
}

impl Word {
    fn plain(text: &str) -> Self {
        Self {
            text: text.to_owned(),
            is_name: false,
            is_content: !is_function_word(text),
        }
    }

    /// Strips one English suffix, so that "close", "closed" and "closing" compare equal. There is no
    /// dictionary, so some unrelated words do too, such as "plan" and "plane".
    pub(super) fn stem(&self) -> &str {
        if !self.is_content {
            return &self.text;
        }

        ["'s", "ing", "ed", "es", "s", "e"]
            .iter()
            .filter_map(|suffix| self.text.strip_suffix(suffix))
            .find(|stem| stem.len() >= STEM_LEN_MIN)
            .unwrap_or(&self.text)
    }
}

/// Removes the quotes and marks around a word. Returns the word, and the marks after it.
fn trim_prose(chunk: &str) -> (&str, &str) {
    let without_opening = chunk.trim_start_matches(['"', '\'', '«', '¿', '¡']);
    let mut word =
        without_opening.trim_end_matches(['.', ',', ';', ':', '?', '!', '…', '"', '\'', '»']);
    if word.is_empty() {
        return (if chunk == "," { "" } else { chunk }, "");
    }

    // After a number, a variable or a symbol these are operators or units: `5!`, `f'`, `6"`.
    let last = word.rsplit(|char: char| !char.is_alphabetic()).next();
    if last.is_none_or(|last| last.chars().count() <= 1) {
        word = without_opening.trim_end_matches(['.', ',', ';', ':', '?', '…']);
    }
    (word, without_opening.strip_prefix(word).unwrap_or_default())
}

/// Checks for letters that only apostrophes and hyphens join. `a-b` is a subtraction.
fn is_prose(chunk: &str) -> bool {
    let is_word = |part: &str| !part.is_empty() && part.chars().all(char::is_alphabetic);
    let is_subtraction = chunk.contains('-') && chunk.split('-').all(is_letter);
    chunk.split(['\'', '-']).all(is_word) && !is_subtraction
}

fn is_letter(chunk: &str) -> bool {
    chunk.chars().count() == 1 && chunk.starts_with(char::is_alphabetic)
}

/// An `s` is what remains of a possessive.
fn is_variable(word: &str) -> bool {
    is_letter(word) && word != "s"
}

fn is_operator(chunk: Option<&str>) -> bool {
    chunk.is_some_and(|chunk| !chunk.is_empty() && !chunk.contains(char::is_alphanumeric))
}

/// Spells out a contraction.
fn expand(word: &str) -> String {
    let negated = word.strip_suffix("n't").or(word.strip_suffix("nt"));
    match (negated, word.split_once('\'')) {
        _ if word == "cannot" => "can not".to_owned(),
        (Some("ca"), _) => "can not".to_owned(),
        (Some("wo" | "sha"), _) => "will not".to_owned(),
        (Some(verb), apostrophe) if apostrophe.is_some() || is_auxiliary(verb) => {
            format!("{verb} not")
        }
        (_, Some((head, "s"))) if is_function_word(head) => format!("{head} is"),
        (_, Some((head, "m" | "re"))) => format!("{head} are"),
        (_, Some((head, "ve"))) => format!("{head} have"),
        (_, Some((head, "ll"))) => format!("{head} will"),
        (_, Some((head, "d"))) => format!("{head} would"),
        _ => word.to_owned(),
    }
}
