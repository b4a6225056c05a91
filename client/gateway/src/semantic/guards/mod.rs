//! Refuses pairs of English prompts that an encoder finds close, but that often need different
//! responses. A wrong refusal costs only a call to the model.

mod grammar;
mod lexicon;
#[cfg(test)]
mod tests;
mod words;

use std::collections::BTreeSet;

use words::{ParsedPrompt, Word};

/// The version of these rules, which is recorded. Change it with them.
pub(super) const VERSION: u32 = 2;

/// Checks that common encoders can read a prompt. They see other scripts as unknown tokens, which
/// makes unrelated prompts identical.
pub(super) fn is_readable(prompt: &str) -> bool {
    // The Latin blocks end at U+024F. The second range has punctuation, currencies and operators.
    let is_latin = |char: char| char < '\u{250}' || ('\u{2000}'..'\u{2300}').contains(&char);
    prompt.chars().all(is_latin) && prompt.chars().any(char::is_alphabetic)
}

/// Returns the reason why the response to one prompt must not be served for the other.
pub(super) fn refusal(first: &str, second: &str) -> Option<&'static str> {
    let first = ParsedPrompt::parse(first);
    let second = ParsedPrompt::parse(second);
    let has_same_notation = first.notation == second.notation;
    let first = first.words;
    let second = second.words;

    if !has_same_notation {
        Some("numbers_differ")
    } else if grammar::is_negated(&first) != grammar::is_negated(&second) {
        Some("negation_differs")
    } else if lacks_a_name(&first, &second) || lacks_a_name(&second, &first) {
        Some("names_differ")
    } else if has_swap(&first, &second) {
        Some("order_differs")
    } else if has_one_replacement(&first, &second) {
        Some("one_word_differs")
    } else if grammar::differs(&first, &second) {
        Some("grammar_differs")
    } else {
        None
    }
}

/// Checks whether `words` has a name that `other` lacks.
fn lacks_a_name(words: &[Word], other: &[Word]) -> bool {
    let mut names = words.iter().filter(|word| word.is_name);
    names.any(|name| other.iter().all(|word| word.stem() != name.stem()))
}

/// Checks whether two words changed places around a third, as in "from savings to checking".
fn has_swap(first: &[Word], second: &[Word]) -> bool {
    let only_position = |words: &[Word], stem: &str| {
        let mut positions = words
            .iter()
            .enumerate()
            .filter(|(_, word)| word.stem() == stem);
        let (position, _) = positions.next()?;
        positions.next().is_none().then_some(position)
    };

    // The words that occur once in each prompt, with their positions in the second.
    let shared: Vec<_> = first
        .iter()
        .filter_map(|word| {
            only_position(first, word.stem())?;
            Some((word, only_position(second, word.stem())?))
        })
        .collect();

    shared.iter().enumerate().any(|(index, (_, middle))| {
        let (before, after) = shared.split_at(index);
        before
            .iter()
            .any(|(word, position)| word.is_content && position > middle)
            && after
                .iter()
                .any(|(word, position)| word.is_content && position < middle)
    })
}

/// Checks whether exactly one content word was replaced, as in "enable" and "disable".
fn has_one_replacement(first: &[Word], second: &[Word]) -> bool {
    let first: BTreeSet<_> = content(first).collect();
    let second: BTreeSet<_> = content(second).collect();
    first.difference(&second).count() == 1 && second.difference(&first).count() == 1
}

/// Returns the stems of the content words.
fn content(words: &[Word]) -> impl Iterator<Item = &str> {
    words.iter().filter(|word| word.is_content).map(Word::stem)
}
