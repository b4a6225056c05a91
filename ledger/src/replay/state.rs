//! The state of the rules during a replay.

use super::parse::{HashedEntry, Mode, Parsed, ReadEntry};
use crate::expiry::{Context, Stub};
use crate::rules::{CompactState, EvolveError, LogState, MemoryState, advance, advance_stub};

/// All state records except the log's own.
#[derive(Debug)]
pub(super) enum State {
    Compact(Box<CompactState>),
    Plain(MemoryState),
    /// None of them: only the rules about the log itself are checked.
    LogOnly,
}

impl State {
    pub(super) fn new(mode: Mode) -> Self {
        match mode {
            Mode::Fast => Self::Compact(Box::default()),
            Mode::Plain => Self::Plain(MemoryState::new()),
        }
    }

    pub(super) fn mode(&self) -> Mode {
        match self {
            Self::Compact(_) | Self::LogOnly => Mode::Fast,
            Self::Plain(_) => Mode::Plain,
        }
    }

    pub(super) fn prefetch(&self, next: &[ReadEntry]) {
        if let Self::Compact(state) = self {
            let next = || next.iter().flat_map(|read| &read.0);
            let results = next().filter_map(HashedEntry::result_envelope);
            let records = next().filter_map(HashedEntry::record_envelope);
            state.prefetch(results, records);
        }
    }

    pub(super) fn apply_stub(
        &mut self,
        log: &mut Option<LogState>,
        stub: &Stub,
    ) -> Result<(), EvolveError> {
        let edits = advance_stub(log, stub)?;
        match self {
            Self::Compact(state) => state.apply(edits)?,
            Self::Plain(state) => state.apply(&edits.into()),
            Self::LogOnly => {}
        }
        Ok(())
    }

    /// Checks an entry against the rules and applies it.
    pub(super) fn apply(
        &mut self,
        log: &mut Option<LogState>,
        read: &HashedEntry,
        context: &Context,
    ) -> Result<(), EvolveError> {
        if let (Self::Compact(state), Some(log)) = (&mut *self, &mut *log)
            && apply_fast(state, log, read)
        {
            return Ok(());
        }

        let is_of_log =
            matches!(&read.parsed, Parsed::Other(other) if other.entry.op().is_of_the_log());
        if matches!(self, Self::LogOnly)
            && !is_of_log
            && let Some(log) = log
        {
            let position = read.position();
            log.advance_past(position.seq, position.time, read.head);
            return Ok(());
        }

        let entry = &*read.entry();
        let digests = read.digests();
        match self {
            Self::Compact(state) => {
                state.prepare(entry)?;
                let effects = advance(&**state, log, entry, &digests, context)?;
                state.apply(effects.edits)?;
            }
            Self::Plain(state) => {
                let effects = advance(state, log, entry, &digests, context)?;
                state.apply(&effects.edits.into());
            }
            Self::LogOnly => drop(advance(&MemoryState::new(), log, entry, &digests, context)?),
        }
        Ok(())
    }
}

/// Applies a lookup, write or record that the rules certainly allow. Returns `false` for any other.
fn apply_fast(state: &mut CompactState, log: &mut LogState, read: &HashedEntry) -> bool {
    let applied = match &read.parsed {
        Parsed::Lookup(lookup) => state.try_apply_lookup(log, lookup),
        Parsed::Write(write) => state.try_apply_write(log, write),
        Parsed::Record(record) => state.try_apply_record(log, record),
        Parsed::Other(_) => false,
    };

    if applied {
        let position = read.position();
        log.advance_past(position.seq, position.time, read.head);
    }
    applied
}
