use super::*;

const CALLERS: u64 = 10;

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// A group of all callers that was closed at `now` and had its checkpoint 30 ms later; some of them
/// have asked again since.
fn sealed(now: Instant, back: u64) -> Group {
    let mut group = Group::new(SealingSection::default(), now);
    (0..CALLERS).for_each(|_| group.add(true));
    group.close(now);
    group.sealed(now + ms(30));
    (0..back).for_each(|_| group.add(true));
    group
}

#[test]
fn callers_who_ask_again_share_a_seal_and_wait_for_no_one_who_stays_away() {
    let (now, applying) = (Instant::now(), Applying::default());
    let due = |group: &Group| group.due_at(&applying) - now;
    assert_eq!(due(&sealed(now, CALLERS)), ms(40), "all are back");
    assert_eq!(due(&sealed(now, 1)), ms(50), "20 ms after the checkpoint");

    // One who had waited for the next seal is expected as well.
    let mut group = Group::new(SealingSection::default(), now);
    group.add(true);
    group.close(now);
    group.add(true);
    group.sealed(now + ms(30));
    assert_eq!(due(&group), ms(50));
    group.add(true);
    assert_eq!(due(&group), ms(40));
}

#[test]
fn lookups_are_sealed_at_leisure_and_silence_ends_when_the_ledger_says() {
    let now = Instant::now();
    let mut applying = Applying::default();
    let mut group = Group::new(SealingSection::default(), now);
    assert_eq!(group.due_at(&applying) - now, ms(60_000));
    applying.max_silence = Some(ms(5_000));
    assert_eq!(group.due_at(&applying) - now, ms(5_000));
    group.add(false);
    assert_eq!(group.due_at(&applying) - now, ms(250));
    while group.room() > 0 {
        group.add(false);
    }
    assert_eq!(
        group.due_at(&applying),
        now,
        "a full group is closed at once"
    );
}
