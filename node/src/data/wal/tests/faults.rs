//! Tests disk failures under a running log.

use super::*;
use crate::env::sim::{Crash, Exit};

/// Appends entries until the writer thread ends, and returns how many were acknowledged.
async fn append_until_failure(wal: &SimWal) -> u64 {
    for index in 1..100 {
        let (done, durable) = oneshot::channel();
        let done = Box::new(move |result| drop(done.send(result)));
        let appended = wal.append(entries(index..index + 1, 1, 900), done).await;
        let is_durable = appended.is_ok() && matches!(durable.await, Ok(Ok(())));
        if !is_durable {
            return index - 1;
        }
        if index % 3 == 0 && wal.save_vote(payload(index, 0, 9)).await.is_err() {
            return index;
        }
    }
    panic!("the fault was never triggered");
}

#[tokio::test(start_paused = true)]
async fn a_failed_sync_ends_the_process_and_acknowledges_nothing() {
    for successes in 0..25 {
        let disk = SimDisk::new();
        let env = SimEnv::new(disk.clone(), 1);
        let (wal, _) = Wal::open(&env, "raft", SMALL).unwrap();
        disk.fail_sync_after(successes);
        let acked = append_until_failure(&wal).await;
        assert!(
            matches!(
                env.exited(),
                Some(Exit {
                    code: EXIT_DISK,
                    ..
                })
            ),
            "{:?}",
            env.exited()
        );
        assert_eq!(wal.durable_index().unwrap_or(0), acked);

        let late = wal
            .append(entries(100..101, 1, 1), Box::new(|_| ()))
            .await
            .unwrap_err();
        assert_eq!(late.kind(), io::ErrorKind::BrokenPipe);

        disk.crash(&Crash::DropAll);
        let (wal, _) = open(&disk).unwrap();
        assert_eq!(
            all(&wal),
            entries(1..acked + 1, 1, 900),
            "after {successes} syncs"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn data_left_in_the_page_cache_by_a_failed_sync_is_durable_after_the_next_start() {
    for successes in 0..25 {
        let disk = SimDisk::new();
        let (wal, _) = open(&disk).unwrap();
        disk.fail_sync_after(successes);
        append_until_failure(&wal).await;
        disk.kill();

        // The next process reads everything from the page cache, and cannot know that the disk
        // lacks it.
        let (wal, recovered) = open(&disk).unwrap();
        let reported = all(&wal);
        let appends_more = successes % 2 == 0;
        if appends_more {
            let next = recovered.last.map_or(1, |last| last + 1);
            append(&wal, entries(next..next + 1, 1, 900)).await;
        }

        let expected = all(&wal);
        assert!(expected.starts_with(&reported));
        // Crash, possibly before the writer thread has run.
        disk.crash(&Crash::DropAll);
        let (wal, again) = open(&disk).unwrap_or_else(|error| panic!("after {successes}: {error}"));
        assert_eq!((all(&wal), again.vote), (expected, recovered.vote));
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_ends_the_process_and_a_start_with_free_space_recovers() {
    for space in (0..8_000).step_by(700) {
        let disk = SimDisk::new();
        let env = SimEnv::new(disk.clone(), 1);
        let (wal, _) = Wal::open(&env, "raft", SMALL).unwrap();
        disk.limit_space(Some(space));
        let acked = append_until_failure(&wal).await;
        assert_eq!(env.exited().unwrap().code, EXIT_DISK);
        disk.kill();
        let (wal, _) = open(&disk).unwrap();
        assert_eq!(
            all(&wal),
            entries(1..acked + 1, 1, 900),
            "with {space} bytes"
        );
        append(&wal, entries(acked + 1..acked + 2, 1, 900)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_callback_before_the_sync_returns() {
    // This test runs in real time, and an idle write could overlap its last assertion.
    let limits = Limits {
        idle: Duration::from_hours(1),
        ..SMALL
    };
    let disk = SimDisk::new();
    let (wal, _) = Wal::open(&SimEnv::new(disk.clone(), 1), "raft", limits).unwrap();

    disk.hold_syncs();
    let (done, mut durable) = oneshot::channel();
    let done = Box::new(move |result| drop(done.send(result)));
    wal.append(entries(1..2, 1, 10), done).await.unwrap();

    // The directory's sync is held first, then the segment's. The append waits for each.
    while disk.pending().is_empty() {
        tokio::task::yield_now().await;
    }
    assert!(durable.try_recv().is_err());
    assert_eq!(wal.durable_index(), None);
    disk.release_syncs();
    durable.await.unwrap().unwrap();
    assert_eq!(wal.durable_index(), Some(1));
    assert_eq!(disk.pending(), []);
}
