//! Tests a start that skips the payloads of applied entries.

use super::frame::HEADER_LEN;
use super::*;

const LIMITS: Limits = Limits {
    segment_bytes: 64 << 10,
    group_bytes: 64 << 10,
    queue_bytes: 1 << 20,
    ..SMALL
};
const PAYLOAD_LEN: usize = 10_000;
const FIRST_SEGMENT: &str = "raft/0000000000000001.wal";
/// The offset of the first entry's record, which follows the segment's floor.
const FIRST_ENTRY: usize = HEADER_LEN + RECORD_HEADER_LEN;

fn open_after(disk: &SimDisk, applied: u64) -> Result<(SimWal, Recovered), WalError> {
    Wal::open_after(&SimEnv::new(disk.clone(), 1), "raft", LIMITS, Some(applied))
}

/// Returns a closed log of several segments, in which a second term replaced entry 4, and its
/// entries.
async fn long_log() -> (SimDisk, Vec<(u64, Bytes)>) {
    let disk = SimDisk::new();
    let (wal, _) = open_after(&disk, 0).unwrap();
    append(&wal, entries(1..5, 1, PAYLOAD_LEN)).await;
    wal.truncate_after(Some(3)).await.unwrap();
    for index in (4..20).step_by(2) {
        let mut records = entries(index..index + 1, 2, 2 * PAYLOAD_LEN);
        records.extend(entries(index + 1..index + 2, 2, 10));
        append(&wal, records).await;
    }

    let written = all(&wal);
    wal.close().await;
    (disk, written)
}

#[tokio::test(start_paused = true)]
async fn the_same_log_is_recovered_however_much_of_it_is_applied() {
    let (disk, written) = long_log().await;
    for applied in 0..=20 {
        let (wal, _) = open_after(&disk.fork(), applied).unwrap();
        assert_eq!(all(&wal), written, "applied up to {applied}");
        wal.close().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_payload_fails_the_start_unless_it_is_applied_and_is_never_returned() {
    let (disk, written) = long_log().await;
    disk.flip_bit(FIRST_SEGMENT, FIRST_ENTRY + 5_000, 0)
        .unwrap();
    assert!(matches!(
        open_after(&disk, 0),
        Err(WalError::Corrupt { .. })
    ));

    let (wal, _) = open_after(&disk, 1).unwrap();
    let error = wal.read(1..2, u64::MAX).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    assert_eq!(wal.read(2..20, u64::MAX).unwrap(), written[1..]);
    let scrubbed = wal.verify_next(&mut VerifyCursor::default());
    assert!(matches!(scrubbed, Err(WalError::Corrupt { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_damaged_kind_index_or_length_of_a_skipped_entry_fails_the_start() {
    let (disk, _) = long_log().await;
    let second_entry = FIRST_ENTRY + RECORD_HEADER_LEN + PAYLOAD_LEN;
    // The last four bytes of a record's header are the checksum of the payload.
    let fields = |record: usize| record..record + RECORD_HEADER_LEN - 4;
    for at in fields(FIRST_ENTRY).chain(fields(second_entry)) {
        for bit in 0..8 {
            let damaged = disk.fork();
            damaged.flip_bit(FIRST_SEGMENT, at, bit).unwrap();
            let is_refused = matches!(open_after(&damaged, 19), Err(WalError::Corrupt { .. }));
            assert!(is_refused, "byte {at}, bit {bit}");
        }
    }
}
