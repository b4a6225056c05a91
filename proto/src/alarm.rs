//! The stable codes of a node's alarms.

macro_rules! alarm_codes {
    ($($(#[doc = $doc:literal])+ $name:ident = $text:literal;)+) => {
        /// Stable code of an alarm. An alarm's message may change between releases, but a code never
        /// changes its meaning. Nodes send codes in [`ALARM_CODES`](crate::header::ALARM_CODES).
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum AlarmCode { $($(#[doc = $doc])+ $name,)+ }

        impl AlarmCode {
            /// Every code. New ones come last, so that the others keep their numeric values.
            pub const ALL: &[Self] = &[$(Self::$name,)+];

            /// Returns the code as sent on the wire, in `UPPER_SNAKE_CASE`.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$name => $text,)+ }
            }

            /// Parses a code. Returns `None` for one that this release does not know.
            pub fn parse(text: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|code| code.as_str() == text)
            }
        }
    };
}

alarm_codes! {
    /// An archived object is changed or missing.
    ArchiveDamaged = "ARCHIVE_DAMAGED";
    /// The last access to the archive failed.
    ArchiveUnavailable = "ARCHIVE_UNAVAILABLE";
    /// The continuous backup has stopped reporting to this node.
    BackupSilent = "BACKUP_SILENT";
    /// The node is fetching entries that it missed, or is far behind the others.
    CatchingUp = "CATCHING_UP";
    /// The node's certificate has expired.
    CertificateExpired = "CERTIFICATE_EXPIRED";
    /// The node's certificate expires soon.
    CertificateExpiring = "CERTIFICATE_EXPIRING";
    /// New certificate files are invalid, so the previous ones stay in use.
    CertificateReloadFailed = "CERTIFICATE_RELOAD_FAILED";
    /// The clock made a large step that no operator has accepted.
    ClockStepped = "CLOCK_STEPPED";
    /// No majority agrees with this node's clock.
    ClockUnsure = "CLOCK_UNSURE";
    /// The node's cosigner key does not match the ledger.
    CosignerKeyMismatch = "COSIGNER_KEY_MISMATCH";
    /// The disk is nearly full, so the node records no new entries.
    DiskFull = "DISK_FULL";
    /// The disk is slow. The node still serves, but gives up leadership.
    DiskSlow = "DISK_SLOW";
    /// A disk write has stalled, so the node records no new entries.
    DiskStalled = "DISK_STALLED";
    /// The node's copy of the ledger is damaged.
    LedgerDamaged = "LEDGER_DAMAGED";
    /// Ledger time is ahead of the node's clock.
    LedgerTimeAhead = "LEDGER_TIME_AHEAD";
    /// The node's log keys do not match the ledger.
    LogKeysMismatch = "LOG_KEYS_MISMATCH";
    /// No log keys are installed.
    LogKeysMissing = "LOG_KEYS_MISSING";
    /// The log keys were installed after the node started.
    LogKeysNotLoaded = "LOG_KEYS_NOT_LOADED";
    /// The file that `keys.log` names has retired keys.
    LogKeysRetired = "LOG_KEYS_RETIRED";
    /// A minority of the members is unreachable, or fails the handshake.
    MemberUnreachable = "MEMBER_UNREACHABLE";
    /// The node is not part of a cluster yet.
    NotInitialized = "NOT_INITIALIZED";
    /// Nothing has been sealed yet, or since a single-node recovery.
    NoCheckpoint = "NO_CHECKPOINT";
    /// The node knows no leader.
    NoLeader = "NO_LEADER";
    /// The node cannot reach a majority of the members.
    NoMajority = "NO_MAJORITY";
    /// The node's Raft log is damaged.
    RaftLogDamaged = "RAFT_LOG_DAMAGED";
    /// The node was removed from the cluster.
    Removed = "REMOVED";
    /// The node was restored, and is applying later erasures and revocations.
    Restoring = "RESTORING";
    /// The node is shutting down.
    Stopping = "STOPPING";
    /// Another member's token file grants different access.
    TokenFilesDiffer = "TOKEN_FILES_DIFFER";
    /// An output or content is missing or damaged on the node.
    ValueDamaged = "VALUE_DAMAGED";
    /// Entries have waited for a checkpoint for much longer than they should.
    NotSealing = "NOT_SEALING";
    /// A start found the clock far ahead of the ledger, and nobody has confirmed it.
    ClockUnconfirmed = "CLOCK_UNCONFIRMED";
    /// The backup shows that another cluster continues this ledger too.
    SecondWriter = "SECOND_WRITER";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_parses_and_is_in_the_manual() {
        let manual = include_str!("../../docs/operate/monitoring.md");
        for code in AlarmCode::ALL {
            let text = code.as_str();
            assert_eq!(AlarmCode::parse(text), Some(*code));
            assert!(manual.contains(&format!("`{text}`")), "{text}");
        }
    }
}
