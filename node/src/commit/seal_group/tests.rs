use super::*;

const CALLERS: u64 = 10;

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Returns the group after one with all callers, which closed at `now` and got its checkpoint 30 ms
/// later. `returned` callers have sent another request since.
fn sealed(now: Instant, returned: u64) -> SealGroup {
    let mut group = SealGroup::new(SealingSection::default(), now);
    (0..CALLERS).for_each(|_| group.add(true));
    group.close(now);
    group.sealed(now + ms(30));
    (0..returned).for_each(|_| group.add(true));
    group
}

#[test]
fn returning_callers_share_a_seal_and_wait_only_briefly_for_the_others() {
    let now = Instant::now();
    let applying = ApplyStatus::default();
    let due = |group: &SealGroup| group.due_at(&applying) - now;
    assert_eq!(
        due(&sealed(now, CALLERS)),
        ms(30),
        "all callers have returned, so the group is due with the previous checkpoint"
    );
    assert_eq!(due(&sealed(now, 1)), ms(50), "20 ms after the checkpoint");

    // A caller that was already waiting for the next seal is counted too.
    let mut group = SealGroup::new(SealingSection::default(), now);
    group.add(true);
    group.close(now);
    group.add(true);
    group.sealed(now + ms(30));
    assert_eq!(due(&group), ms(50));
    group.add(true);
    assert_eq!(due(&group), ms(30));

    // A slow seal extends the wait, and a stalled one only up to a limit.
    for (took, wait) in [(120, 60), (5_000, 125)] {
        let mut group = sealed(now, 1);
        group.sealed(now + ms(took));
        assert_eq!(due(&group), ms(took + wait));
    }
}

#[test]
fn a_group_is_sealed_early_only_if_nobody_else_works_and_the_operator_allows_it() {
    let now = Instant::now();
    let applying = ApplyStatus::default();
    let due = |group: &SealGroup| group.due_at(&applying) - now;
    let mut lone = SealGroup::new(SealingSection::default(), now);
    lone.add(true);
    assert_eq!(due(&lone), ms(16));
    lone.add(false);
    assert_eq!(due(&lone), ms(40), "another caller needs the processor");

    let seldom = SealingSection {
        awaited_ms: Some(150),
        ..SealingSection::default()
    };
    let mut lone = SealGroup::new(seldom, now);
    lone.add(true);
    assert_eq!(due(&lone), ms(150));
}

#[test]
fn lookups_use_the_long_interval_and_the_ledger_caps_the_silence() {
    let now = Instant::now();
    let mut applying = ApplyStatus::default();
    let mut group = SealGroup::new(SealingSection::default(), now);
    assert_eq!(group.due_at(&applying) - now, ms(60_000));
    applying.max_silence = Some(ms(5_000));
    assert_eq!(group.due_at(&applying) - now, ms(5_000));
    group.add(false);
    assert_eq!(group.due_at(&applying) - now, ms(250));
    group.set_wanted(true);
    assert_eq!(group.due_at(&applying) - now, ms(40), "a hit waits");
    while group.remaining() > 0 {
        group.add(false);
    }

    assert_eq!(
        group.due_at(&applying),
        now,
        "a full group is closed at once"
    );
}

/// Adds one unawaited operation a second. Returns the group, and the times at which it was closed.
fn trickle(settings: SealingSection, start: Instant, seconds: u64) -> (SealGroup, Vec<Duration>) {
    let mut group = SealGroup::new(settings, start);
    let mut closed = Vec::new();
    for tenth in 1..=10 * seconds {
        let now = start + ms(100 * tenth);
        if tenth.is_multiple_of(10) {
            group.add(false);
        }
        if group.due_at(&ApplyStatus::default()) <= now {
            group.close(now);
            closed.push(now - start);
        }
    }
    (group, closed)
}

#[test]
fn a_trickle_that_nobody_awaits_is_sealed_at_once_at_first_and_then_every_eight_seconds() {
    let start = Instant::now();
    let (_, closed) = trickle(SealingSection::default(), start, 35);
    let seconds = [1, 2, 3, 4, 5, 9, 17, 25, 33];
    assert_eq!(closed, seconds.map(Duration::from_secs));

    let custom = SealingSection {
        interval_ms: 500,
        ..SealingSection::default()
    };
    assert_eq!(trickle(custom, start, 35).1.len(), 35);
}

#[test]
fn a_writer_a_reader_or_an_erasure_ends_the_long_interval() {
    let start = Instant::now();
    let due_after = |change: fn(&mut SealGroup)| {
        let (mut group, _) = trickle(SealingSection::default(), start, 34);
        change(&mut group);
        group.due_at(&ApplyStatus::default()) - group.closed_at
    };

    assert_eq!(due_after(|_| {}), ms(8_000));
    assert_eq!(due_after(|group| group.add(true)), ms(40));
    assert_eq!(due_after(|group| group.set_wanted(true)), ms(40));
    assert_eq!(due_after(SealGroup::hurry), ms(250));
}
