//! Weighs the signs that a quoted passage is common, and not peculiar to one person.
//!
//! Her own side calls repeat her words too, so a bare count of conversations would hide a message
//! that has a title, a summary, an embedding and a moderation. The form of each repetition counts.

use std::collections::BTreeMap;
use std::ops::Range;

use super::{
    MESSAGE_LEN_MIN, Messages, OwnText, OwnWords, PASSAGE_LEN, PASSAGE_STEP, Quotation,
    have_one_template, response_texts,
};
use crate::transcript::{Content, Speaker};

/// The weight, summed over cases, from which a passage is common.
const COMMON: u8 = 4;

/// A call that names another person has it.
const UNDER_ANOTHER_PERSON: u8 = COMMON;

/// Another conversation has it in the same place: as a reply, or as a message to the same prompt.
const IN_SAME_PLACE: u8 = 2;

/// Another call has a reply within a message, or her words where neither has a system prompt.
const OVERLAP: u8 = 1;

/// The most characters of a passage that are shown.
const SHOWN_CHARS_MAX: usize = 80;

/// A part of an own text that another call has, and the weight of that.
type Part = (Range<usize>, u8);

/// The other calls that have the quoted passages.
pub struct Witnesses<'w> {
    words: &'w OwnWords,
    /// The quotations that are too short to be found as passages.
    short: Vec<Quotation>,
    /// By own text that is quoted, and by case, the parts that the case has.
    seen: BTreeMap<usize, BTreeMap<String, Vec<Part>>>,
}

/// For each quoted text, the summed weight of each of its bytes.
pub struct CommonParts<'w> {
    words: &'w OwnWords,
    weights: BTreeMap<usize, Vec<u8>>,
}

impl<'w> Witnesses<'w> {
    pub fn new<'q>(words: &'w OwnWords, quoted: impl Iterator<Item = &'q Quotation>) -> Self {
        let mut witnesses = Self {
            words,
            short: Vec::new(),
            seen: BTreeMap::new(),
        };
        for quotation in quoted {
            witnesses.seen.entry(quotation.text).or_default();
            let is_short = quotation.range.len() < PASSAGE_LEN + PASSAGE_STEP;
            if is_short && quotation.is_whole && !witnesses.short.contains(quotation) {
                witnesses.short.push(quotation.clone());
            }
        }
        witnesses
    }

    /// Whether any reply is quoted, which other responses may have too.
    pub fn needs_responses(&self) -> bool {
        let mut quoted = self
            .seen
            .keys()
            .filter_map(|text| self.words.texts.get(*text));
        quoted.any(|own| own.is_reply)
    }

    pub fn add_request(&mut self, case: &str, is_named: bool, request: Content<'_>) {
        let messages = Messages::read(request);
        for (speaker, text) in messages.earlier.iter().chain(&messages.new) {
            self.add(case, text, |own, quotation| match speaker {
                _ if is_named => UNDER_ANOTHER_PERSON,
                Speaker::Assistant | Speaker::Tool => IN_SAME_PLACE,
                _ => weigh_message(own, quotation, text, &messages.system),
            });
        }
    }

    pub fn add_response(&mut self, case: &str, is_named: bool, response: Content<'_>) {
        for text in response_texts(response) {
            // The summary of her chat repeats her messages.
            self.add(case, &text, |own, _| match (is_named, own.is_reply) {
                (true, _) => UNDER_ANOTHER_PERSON,
                (false, true) => IN_SAME_PLACE,
                (false, false) => 0,
            });
        }
    }

    pub fn finish(self) -> CommonParts<'w> {
        let mut all = BTreeMap::new();
        for (position, cases) in self.seen {
            let len = self
                .words
                .texts
                .get(position)
                .map_or(0, |own| own.text.len());
            let mut weights = vec![0_u8; len];
            for mut parts in cases.into_values() {
                // A case counts once for each byte.
                parts.sort_by_key(|(range, weight)| (range.start, u8::MAX - weight));
                let mut counted = 0;
                for (range, weight) in parts {
                    let new = weights.get_mut(range.start.max(counted)..range.end);
                    for sum in new.unwrap_or_default() {
                        *sum = sum.saturating_add(weight);
                    }
                    counted = counted.max(range.end);
                }
            }
            all.insert(position, weights);
        }
        CommonParts {
            words: self.words,
            weights: all,
        }
    }

    fn add(&mut self, case: &str, text: &str, weigh: impl Fn(&OwnText, &Quotation) -> u8) {
        let has = |quotation: &&Quotation| {
            let own = self.words.texts.get(quotation.text);
            let passage = own.and_then(|own| own.text.get(quotation.range.clone()));
            passage.is_some_and(|passage| text.contains(passage))
        };
        let mut shared = self.words.shared_with(text);
        shared.extend(self.short.iter().filter(has).cloned());

        for quotation in shared {
            if let Some(own) = self.words.texts.get(quotation.text)
                && let Some(cases) = self.seen.get_mut(&quotation.text)
                && let weight @ 1.. = weigh(own, &quotation)
            {
                let parts = cases.entry(case.to_owned()).or_default();
                parts.push((quotation.range, weight));
            }
        }
    }
}

impl CommonParts<'_> {
    /// Returns the start of the longest quoted passage that is peculiar to the person, if any is.
    pub fn peculiar_passage(&self, quotations: &[Quotation]) -> Option<String> {
        let passages = quotations
            .iter()
            .filter_map(|quotation| self.peculiar_part(quotation));
        let longest = passages.max_by_key(|passage| passage.len())?;

        let text = String::from_utf8_lossy(longest);
        let text = text.trim_matches(['\u{fffd}', ' ']);
        let mut shown: String = text.chars().take(SHOWN_CHARS_MAX).collect();
        if shown.len() < text.len() {
            shown.push('…');
        }
        Some(shown)
    }

    fn peculiar_part(&self, quotation: &Quotation) -> Option<&[u8]> {
        let own = self.words.texts.get(quotation.text)?;
        let weights = self
            .weights
            .get(&quotation.text)?
            .get(quotation.range.clone())?;

        let mut longest = 0..0;
        let mut start = quotation.range.start;
        for run in weights.split(|weight| *weight >= COMMON) {
            if run.len() > longest.len() {
                longest = start..start + run.len();
            }
            start += run.len() + 1;
        }

        // Two texts also agree by chance on a few words before and after a common document.
        let len_min = if quotation.is_whole {
            MESSAGE_LEN_MIN.min(quotation.range.len())
        } else {
            PASSAGE_LEN
        };
        own.text
            .as_bytes()
            .get(longest)
            .filter(|passage| passage.len() >= len_min)
    }
}

/// Weighs a quotation within a user's message or a system prompt of a call that names nobody.
fn weigh_message(own: &OwnText, quotation: &Quotation, text: &str, system: &str) -> u8 {
    let is_all_of_own = quotation.range.len() == own.text.len();
    let is_wrapped = is_all_of_own && text.len() > own.text.len();
    let is_bare_question = quotation.is_whole && !is_all_of_own;

    if own.is_reply {
        OVERLAP
    } else if is_wrapped {
        0
    } else if have_one_template(&own.text, text) || (own.system == system && !system.is_empty()) {
        IN_SAME_PLACE
    } else if own.system != system || is_bare_question {
        // Such a call has another task, as one of her side calls would.
        0
    } else {
        OVERLAP
    }
}
