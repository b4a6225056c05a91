//! The ledger's operations and their names.

use crate::words;

words! {
    /// A ledger operation, as named in the key `op`.
    pub enum Op {
        CacheExpire = "cache.expire",
        CacheReadAsOf = "cache.read_as_of",
        CacheReadHit = "cache.read_hit",
        CacheReadMiss = "cache.read_miss",
        CacheRefused = "cache.refused",
        CacheReinstate = "cache.reinstate",
        CacheRevoke = "cache.revoke",
        CacheSupersede = "cache.supersede",
        CacheVerify = "cache.verify",
        CacheWrite = "cache.write",
        CacheWriteConflict = "cache.write_conflict",
        LedgerGenesis = "ledger.genesis",
        LedgerKeys = "ledger.keys",
        LedgerMember = "ledger.member",
        LedgerParams = "ledger.params",
        LedgerRules = "ledger.rules",
        LedgerSeal = "ledger.seal",
        ModelSupersede = "model.supersede",
        RecordAdd = "record.add",
        RecordRead = "record.read",
        ValueErase = "value.erase",
    }
}

impl Op {
    /// Parses an operation's name. Returns `None` if this version does not know it.
    pub fn parse(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|op| op.as_str() == word)
    }

    /// Returns the rules version that introduced the operation.
    pub fn rules(self) -> u32 {
        match self {
            Self::RecordAdd | Self::RecordRead | Self::ValueErase => 2,
            _ => 1,
        }
    }

    /// Returns whether the operation concerns the log itself rather than a tenant.
    pub fn is_of_the_log(self) -> bool {
        matches!(
            self,
            Self::LedgerGenesis
                | Self::LedgerKeys
                | Self::LedgerMember
                | Self::LedgerParams
                | Self::LedgerRules
                | Self::LedgerSeal
        )
    }
}
