//! Compares the function words of two prompts. Encoders barely see them, but they carry direction,
//! tense, modality, quantity, person and logic.
//!
//! The more content two prompts share, the less else can explain a difference in these words:
//!
//! | the content words are | refused |
//! | --- | --- |
//! | any | another preposition before the same word, as in "to Spain" and "from Spain" |
//! | half shared | also any other word replaced there, or a clearly different tense or question |
//! | almost equal | also any other replacement, and an added quantifier or negation |
//! | equal | also any addition or move |

use std::collections::BTreeSet;

use super::content;
use super::lexicon::{
    CLASSES, NEGATIONS, PREPOSITIONS, QUANTIFIERS, WordClass, is_auxiliary, is_in,
};
use super::words::{SENTENCE_BOUNDARY, Word};

/// Function words that a prompt implies if it has no other of their class.
const IMPLIED: &str = "am is are do does what which how of i me my it that there";

/// Function words with so many uses that they are compared only between almost equal content.
const WEAK: &str = "of for as it this that there has have whether";

/// The share of content words that two prompts have in common.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Overlap {
    Little,
    Half,
    /// One word is added, or the order differs.
    Almost,
    Equal,
}

/// A function word in its place.
struct FunctionWord<'a> {
    text: &'a str,
    /// The number of content words before it.
    place: usize,
    /// The stem of the next content word, and how often it occurred before.
    head: Option<(&'a str, usize)>,
}

pub(super) fn is_negated(words: &[Word]) -> bool {
    words.iter().any(|word| NEGATIONS.has(&word.text))
}

/// Checks whether the function words give two prompts different meanings.
pub(super) fn differs(first: &[Word], second: &[Word]) -> bool {
    let left: BTreeSet<_> = content(first).collect();
    let right: BTreeSet<_> = content(second).collect();
    let shared: BTreeSet<_> = left.intersection(&right).collect();
    let order = |words| content(words).filter(|stem| shared.contains(stem));
    let overlap = match left.symmetric_difference(&right).count() {
        0 if order(first).eq(order(second)) => Overlap::Equal,
        0 | 1 => Overlap::Almost,
        unshared if unshared <= shared.len() => Overlap::Half,
        _ => Overlap::Little,
    };

    let is_inflected = changes_aspect(first, second) || changes_aspect(second, first);
    (overlap == Overlap::Equal && is_inflected)
        || CLASSES
            .iter()
            .any(|class| class.differs(first, second, overlap))
}

/// Checks for a pair such as "is charged" and "is charging", whose stems are equal.
fn changes_aspect(first: &[Word], second: &[Word]) -> bool {
    let has = |words: &[Word], text: &str| words.iter().any(|word| word.text == text);
    let mut stems = first.iter().filter_map(|word| word.text.strip_suffix("ed"));
    stems.any(|stem| has(second, &format!("{stem}ing")) && !has(first, &format!("{stem}ing")))
}

impl WordClass {
    /// Checks whether this class's words differ by more than the module's table allows at
    /// `overlap`.
    fn differs(&self, first: &[Word], second: &[Word], overlap: Overlap) -> bool {
        let mut left = self.function_words(first);
        let mut right = self.function_words(second);

        self.remove_pairs(&mut left, &mut right, |left_word, right_word| {
            left_word.head == right_word.head
        });
        let is_replaced = |left_word: &FunctionWord<'_>| {
            right
                .iter()
                .any(|right_word| left_word.is_replaced_by(right_word, overlap))
        };
        let is_compared = *self == PREPOSITIONS || (self.is_local && overlap >= Overlap::Half);
        if is_compared && left.iter().any(is_replaced) {
            return true;
        }

        // A particle may move to the end: "turn on the light", "turn the light on".
        self.remove_pairs(&mut left, &mut right, |left_word, right_word| {
            let is_particle =
                *self == PREPOSITIONS && (left_word.head.is_none() || right_word.head.is_none());
            is_particle || !self.is_local || overlap != Overlap::Equal
        });

        let both_have_unpaired = !left.is_empty() && !right.is_empty();
        for function_words in [&mut left, &mut right] {
            function_words.retain(|word| !is_in(IMPLIED, word.text));
        }

        let has_explicit = !left.is_empty() || !right.is_empty();
        let is_strong = |word: &FunctionWord<'_>| !is_in(WEAK, word.text);
        match overlap {
            Overlap::Equal => both_have_unpaired || has_explicit,
            Overlap::Almost if [QUANTIFIERS, NEGATIONS].contains(self) => has_explicit,
            Overlap::Almost => {
                (!self.is_local && both_have_unpaired && has_explicit)
                    || left.iter().any(|word| word.is_displaced(first, second))
                    || right.iter().any(|word| word.is_displaced(second, first))
            }
            Overlap::Half => {
                !self.is_local && left.iter().any(is_strong) && right.iter().any(is_strong)
            }
            Overlap::Little => false,
        }
    }

    fn function_words<'a>(&self, words: &'a [Word]) -> Vec<FunctionWord<'a>> {
        let mut function_words = Vec::new();
        let mut has_auxiliary = false;
        for (index, word) in words.iter().enumerate() {
            let (before, rest) = words.split_at(index);
            let next = rest.get(1).map_or("", |next| &next.text);
            has_auxiliary |= is_auxiliary(&word.text);

            // Word order and endings can do the job of a function word.
            let word = match word.text.as_str() {
                SENTENCE_BOUNDARY if is_auxiliary(next) => "whether",
                text if text.ends_with("ed") && !has_auxiliary => "did",
                text => text,
            };
            if self.has(word) {
                let count = |stem| content(before).filter(|other| *other == stem).count();
                let head = content(rest).next().map(|stem| (stem, count(stem)));
                let place = content(before).count();
                function_words.push(FunctionWord {
                    text: word,
                    place,
                    head,
                });
            }
        }
        function_words
    }

    /// Removes the pairs of words that have the same meaning and may be paired. Those before one
    /// head must be in the same order: "from me to you" is not "from you to me".
    fn remove_pairs<'a>(
        &self,
        left: &mut Vec<FunctionWord<'a>>,
        right: &mut Vec<FunctionWord<'a>>,
        may_pair: impl Fn(&FunctionWord<'a>, &FunctionWord<'a>) -> bool,
    ) {
        let mut head = None;
        let mut start = 0;
        left.retain(|left_word| {
            if head != left_word.head {
                head = left_word.head;
                start = 0;
            }

            let groups = || {
                self.groups
                    .split(',')
                    .filter(|group| is_in(group, left_word.text))
            };
            let is_pair = |right_word: &FunctionWord<'a>| {
                may_pair(left_word, right_word)
                    && groups().any(|group| is_in(group, right_word.text))
            };
            let Some(offset) = right.iter().skip(start).position(is_pair) else {
                return true;
            };

            start += offset;
            right.remove(start);
            false
        });
    }
}

impl FunctionWord<'_> {
    /// Checks whether `other` stands before the same content word. Weak words, and those without a
    /// head, count only between almost equal prompts.
    fn is_replaced_by(&self, other: &Self, overlap: Overlap) -> bool {
        let is_clear = self.head.is_some() && !is_in(WEAK, self.text) && !is_in(WEAK, other.text);
        self.head == other.head && (is_clear || overlap >= Overlap::Almost)
    }

    /// Checks whether the other prompt has a new content word in this place: "the us", "the uk".
    fn is_displaced(&self, own: &[Word], other: &[Word]) -> bool {
        let replacement = content(other).nth(self.place);
        replacement.is_some_and(|replacement| content(own).all(|stem| stem != replacement))
    }
}
