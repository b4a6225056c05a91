//! Silences: periods in which a log did not seal, although it must do so every `max_silence_ms`.
//!
//! A silence breaks no rule, because a cluster may be down. It tells the auditor when nothing could
//! be recorded, or where a stretch of history may have been left out.

use crate::entry::{Body, Entry, Params};
use crate::format::ids::Seq;
use crate::format::time::Micros;

/// Maximum number of silences that a report lists. The longest are kept.
const LISTED_MAX: usize = 1_000;

/// A period without a seal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Silence {
    /// The seal before the silence.
    pub after: Seq,
    /// The time of that seal.
    pub from: Micros,
    /// The time of the next seal.
    pub to: Micros,
}

impl Silence {
    /// The length in milliseconds.
    pub fn millis(&self) -> u64 {
        self.to.as_millis().saturating_sub(self.from.as_millis())
    }
}

/// Finds the silences among the log's own entries.
#[derive(Clone, Debug)]
pub struct Silences {
    params: Params,
    last_seal: Option<LastSeal>,
    count: u64,
    listed: Vec<Silence>,
}

#[derive(Clone, Copy, Debug)]
struct LastSeal {
    seq: Seq,
    time: Micros,
    /// The time by which the next seal is due.
    next_due: Micros,
}

impl Default for Silences {
    fn default() -> Self {
        Self {
            params: Params::DEFAULT,
            last_seal: None,
            count: 0,
            listed: Vec::new(),
        }
    }
}

impl Silences {
    /// Takes the next entry.
    pub fn push(&mut self, entry: &Entry) {
        match &entry.body {
            Body::Genesis(genesis) => self.params = genesis.params,
            Body::Params(change) => self.params = change.params,
            Body::Seal(_) => self.push_seal(entry.seq, entry.time),
            _ => (),
        }
    }

    /// Returns the silences in the order of the ledger, and a caveat if there are any.
    pub fn finish(&self) -> (Vec<Silence>, Option<String>) {
        let longest = self.listed.iter().max_by_key(|silence| silence.millis());
        let caveat = longest.map(|longest| {
            let Silence { after, from, to } = longest;
            let times = match self.count {
                1 => "once: for".to_owned(),
                count => format!("{count} times: at most for"),
            };
            format!(
                "the log was silent for longer than `max_silence_ms` {times} {} s, from {from} \
                 (entry {after}) to {to}",
                longest.millis() / 1_000
            )
        });
        (self.listed.clone(), caveat)
    }

    fn push_seal(&mut self, seq: Seq, time: Micros) {
        if let Some(last) = self.last_seal
            && time > last.next_due
        {
            self.count += 1;
            self.listed.push(Silence {
                after: last.seq,
                from: last.time,
                to: time,
            });

            let numbered = self.listed.iter().enumerate();
            if self.listed.len() > LISTED_MAX
                && let Some((shortest, _)) = numbered.min_by_key(|(_, silence)| silence.millis())
            {
                self.listed.remove(shortest);
            }
        }

        // A leader starts to seal when the limit is reached, by its own clock.
        let next_due = time
            .plus_millis(self.params.max_silence_ms)
            .plus_millis(self.params.max_skew_ms);
        self.last_seal = Some(LastSeal {
            seq,
            time,
            next_due,
        });
    }
}
