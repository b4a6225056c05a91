//! Refuses pairs of English prompts that an encoder finds close, but that often need different
//! responses. A wrong refusal costs only a call to the model.

use std::collections::BTreeSet;

/// The version of these rules, which is recorded. Change it with them.
pub(super) const VERSION: u32 = 1;

/// Words that carry little meaning, sorted.
const STOP_WORDS: [&str; 70] = [
    "a", "about", "am", "an", "and", "any", "are", "as", "at", "be", "been", "being", "by", "can",
    "could", "did", "do", "does", "for", "from", "get", "got", "had", "has", "have", "how", "i",
    "i'd", "i'm", "i've", "if", "in", "into", "is", "it", "it's", "its", "me", "my", "of", "on",
    "or", "our", "please", "s", "should", "so", "some", "that", "the", "their", "there", "these",
    "they", "this", "to", "us", "was", "we", "were", "what", "what's", "which", "will", "with",
    "would", "you", "you're", "your", "yours",
];

/// Negations that do not end in `n't`.
const NEGATIONS: [&str; 22] = [
    "arent", "cannot", "cant", "couldnt", "didnt", "doesnt", "dont", "hasnt", "havent", "isnt",
    "neither", "never", "no", "nobody", "non", "none", "nor", "not", "nothing", "unable",
    "without", "wont",
];

/// Numbers in words. `one` is left out because it is usually a pronoun.
const NUMBERS: [&str; 21] = [
    "billion", "eight", "eleven", "fifty", "five", "forty", "four", "half", "hundred", "million",
    "nine", "seven", "six", "ten", "thirty", "thousand", "three", "twelve", "twenty", "two",
    "zero",
];

const OPERATORS: &str = "+*%<>=^#$€£¥×÷−&|";

struct Word {
    /// The word in lower case.
    text: String,
    /// True if it is capitalised, but does not start a sentence.
    is_name: bool,
}

/// Checks that common encoders can read a prompt. They see other scripts as unknown tokens, which
/// makes unrelated prompts identical.
pub(super) fn is_readable(prompt: &str) -> bool {
    let is_latin = |char: char| char < '\u{250}' || ('\u{2000}'..'\u{2300}').contains(&char);
    prompt.chars().all(is_latin) && prompt.chars().any(char::is_alphabetic)
}

/// Returns the reason why the response to one prompt must not be served for the other.
pub(super) fn refusal(first: &str, second: &str) -> Option<&'static str> {
    let (first, second) = (words(first), words(second));
    let is_negated = |words: &[Word]| words.iter().any(Word::is_negation);
    if !numbers(&first).eq(numbers(&second)) {
        Some("numbers_differ")
    } else if is_negated(&first) != is_negated(&second) {
        Some("negation_differs")
    } else if lacks_a_name(&first, &second) || lacks_a_name(&second, &first) {
        Some("names_differ")
    } else if has_swap(&first, &second) {
        Some("order_differs")
    } else if has_one_replacement(&first, &second) {
        Some("one_word_differs")
    } else {
        None
    }
}

fn numbers(words: &[Word]) -> impl Iterator<Item = &str> {
    let texts = words.iter().map(|word| word.text.as_str());
    texts.filter(|text| {
        let is_symbol = |char: char| char.is_numeric() || OPERATORS.contains(char);
        text.chars().any(is_symbol) || ["-", "/"].contains(text) || NUMBERS.contains(text)
    })
}

fn lacks_a_name(words: &[Word], other: &[Word]) -> bool {
    let mut names = words
        .iter()
        .filter(|word| word.is_name && !word.is_stop_word());
    names.any(|name| other.iter().all(|word| word.stem() != name.stem()))
}

/// Checks whether two words changed places around a third, as in "from savings to checking".
fn has_swap(first: &[Word], second: &[Word]) -> bool {
    let only_position = |words: &[Word], stem: &str| {
        let mut positions = (0..).zip(words).filter(|(_, word)| word.stem() == stem);
        let (position, _): (usize, _) = positions.next()?;
        positions.next().is_none().then_some(position)
    };
    // The words that occur once in each prompt, with their positions in the second.
    let shared = first.iter().filter_map(|word| {
        only_position(first, word.stem())?;
        Some((word, only_position(second, word.stem())?))
    });
    let shared: Vec<_> = shared.collect();
    shared.iter().enumerate().any(|(index, (_, middle))| {
        let (before, after) = shared.split_at(index);
        before
            .iter()
            .any(|(word, position)| !word.is_stop_word() && position > middle)
            && after
                .iter()
                .any(|(word, position)| !word.is_stop_word() && position < middle)
    })
}

/// Checks whether exactly one content word was replaced, as in "enable" and "disable".
fn has_one_replacement(first: &[Word], second: &[Word]) -> bool {
    fn content(words: &[Word]) -> BTreeSet<&str> {
        let words = words
            .iter()
            .filter(|word| !word.is_stop_word() && !word.is_negation());
        words.map(Word::stem).collect()
    }
    let (first, second) = (content(first), content(second));
    first.difference(&second).count() == 1 && second.difference(&first).count() == 1
}

/// Splits a prompt into words, numbers and operators.
fn words(prompt: &str) -> Vec<Word> {
    let chars: Vec<char> = prompt.replace('’', "'").chars().collect();
    let is = |index: Option<usize>, test: fn(char) -> bool| {
        index
            .and_then(|index| chars.get(index).copied())
            .is_some_and(test)
    };
    let (mut words, mut starts_sentence, mut is_in_word) = (Vec::<Word>::new(), true, false);
    for (index, &char) in chars.iter().enumerate() {
        let (before, after) = (index.checked_sub(1), Some(index + 1));
        let is_inner = is_in_word && "'.,".contains(char) && is(after, char::is_alphanumeric);
        // Between letters, these two join words.
        let is_sign = "-/".contains(char)
            && !(is(before, char::is_alphabetic) && is(after, char::is_alphabetic));
        let is_operator = is_sign || OPERATORS.contains(char);
        let is_letter = char.is_alphanumeric() || is_inner;
        match words.last_mut() {
            Some(word) if is_letter && is_in_word => word.text.extend(char.to_lowercase()),
            _ if is_letter || is_operator => {
                words.push(Word {
                    text: char.to_lowercase().collect(),
                    is_name: char.is_uppercase() && !starts_sentence,
                });
                starts_sentence = false;
            }
            // An initial, as in "George W. Bush", ends no sentence.
            Some(word) if ".?!".contains(char) => starts_sentence = word.text.len() > 1,
            _ => {}
        }
        is_in_word = is_letter;
    }
    words
}

impl Word {
    fn is_stop_word(&self) -> bool {
        STOP_WORDS.binary_search(&self.text.as_str()).is_ok()
    }

    fn is_negation(&self) -> bool {
        self.text.ends_with("n't") || NEGATIONS.contains(&self.text.as_str())
    }

    fn stem(&self) -> &str {
        let suffixes = ["'s", "ing", "ed", "es", "s", "e"].iter();
        let mut stems = suffixes.filter_map(|suffix| self.text.strip_suffix(suffix));
        stems.find(|stem| stem.len() >= 3).unwrap_or(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_guard_refuses_its_trap_and_a_paraphrase_passes() {
        assert!(STOP_WORDS.is_sorted());
        for (first, second, expected) in [
            (
                "Ship 3.5 kg by air",
                "Ship 35 kg by air",
                Some("numbers_differ"),
            ),
            ("What is 8-2?", "What is 8/2?", Some("numbers_differ")),
            (
                "Why can I log in?",
                "Why can’t I log in?",
                Some("negation_differs"),
            ),
            (
                "Does it work in Chile?",
                "Does it work abroad too?",
                Some("names_differ"),
            ),
            (
                "trains from york to leeds",
                "trains from leeds to york",
                Some("order_differs"),
            ),
            (
                "How do I lock my card?",
                "How can I unlock my card?",
                Some("one_word_differs"),
            ),
            (
                "How do I change my PIN?",
                "Hello. Can you tell me about changing the pin?",
                None,
            ),
        ] {
            assert_eq!(refusal(first, second), expected, "{first}");
            assert_eq!(refusal(second, first), expected, "{second}");
        }
        assert!(is_readable("Où est ma carte – 5 €?"));
        assert!(!is_readable("ปิดบัญชี") && !is_readable("Is 👍 fine?") && !is_readable("?"));
    }
}
