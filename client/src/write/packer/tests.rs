#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]

use std::sync::Arc;

use candor_ledger::ids::Seq;
use candor_ledger::internal::piece::{DEPTH_MAX, PACKED_SIZE_MAX, Piece, RUN_LEN_MIN, Run};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::bases::{Branches, Sharing};

fn text(rng: &mut StdRng, len: usize) -> Vec<u8> {
    (0..len).map(|_| rng.random_range(b'a'..=b'z')).collect()
}

fn store(branches: &mut Branches, seq: u64, content: &[u8]) -> Arc<Piece> {
    let new = branches.pack(content, None, Sharing::Any).unwrap();
    let piece = Arc::clone(&new.piece);
    branches.push(Seq(seq), new);
    piece
}

#[test]
fn six_hundred_turns_store_each_byte_fewer_than_three_times() {
    let rng = &mut StdRng::seed_from_u64(1);
    let tools = text(rng, 600);
    let mut history = text(rng, 1_000);
    let mut branches = Branches::default();

    let mut stored = 0;
    for turn in 0..600 {
        history.extend(text(rng, 200));
        stored += store(&mut branches, turn, &[&history[..], &tools].concat()).own_bytes;
    }
    assert!(stored < 3 * history.len(), "{stored}");
}

#[test]
fn alternating_agents_with_a_clock_in_the_prompt_store_only_what_is_new() {
    let rng = &mut StdRng::seed_from_u64(2);
    let system = text(rng, 1_000);
    let mut histories = [text(rng, 900), text(rng, 900), text(rng, 900)];
    let mut branches = Branches::default();

    for turn in 0..30_u8 {
        let history = &mut histories[usize::from(turn) % 3];
        history.extend(text(rng, 300));
        let request = [&text(rng, 20)[..], &system, history, b"cache_control"].concat();
        let piece = store(&mut branches, turn.into(), &request);
        assert!(turn < 3 || piece.own_bytes < 350, "turn {turn}");
    }
}

#[test]
fn calls_that_share_only_a_system_prompt_form_no_chain() {
    let rng = &mut StdRng::seed_from_u64(3);
    let system = text(rng, 1_000);
    let mut branches = Branches::default();
    for call in 0..20 {
        let request = [&system[..], &text(rng, 400)].concat();
        assert_eq!(
            store(&mut branches, call, &request).depth,
            usize::from(call > 0)
        );
    }
}

#[test]
fn an_unnamed_span_builds_only_on_a_prompt_that_it_repeats_in_full() {
    let system = text(&mut StdRng::seed_from_u64(5), 1_000);
    let prompt = |rest: &str| [&system[..], rest.as_bytes()].concat();
    let mut branches = Branches::default();
    store(&mut branches, 1, &prompt("I am Ann]"));

    let base = |rest| {
        branches
            .pack(&prompt(rest), None, Sharing::Extension)
            .unwrap()
            .base()
    };
    assert_eq!(base("I am Ann, hello]"), Some(Seq(1)));
    assert_eq!(base("I am Bob, hello]"), None);
}

#[test]
fn any_edit_is_rebuilt_exactly_and_shows_among_the_new_parts() {
    const MARGIN: usize = 12;

    let rng = &mut StdRng::seed_from_u64(4);
    for _ in 0..40 {
        let base = text(rng, 3_000);
        let mut content = base.clone();
        for _ in 0..rng.random_range(0..4) {
            let start = rng.random_range(0..content.len() - 300);
            match rng.random_range(0..3) {
                0 => content.rotate_left(start),
                1 => drop(content.drain(start..start + 300)),
                _ => drop(content.splice(start..start, text(rng, 40))),
            }
        }

        let mut branches = Branches::default();
        store(&mut branches, 1, &base);
        let piece = store(&mut branches, 2, &content);
        assert_eq!(piece.whole().unwrap(), content);

        let ranges = piece.new_ranges(MARGIN).into_iter();
        let parts: Vec<_> = ranges
            .map(|range| piece.slice(range))
            .chain([base])
            .collect();
        let phrases: std::collections::HashSet<_> =
            parts.iter().flat_map(|part| part.windows(MARGIN)).collect();
        assert!(
            content
                .windows(MARGIN)
                .all(|phrase| phrases.contains(phrase))
        );
    }
}

#[test]
fn a_piece_is_refused_if_it_is_cut_too_deep_too_large_or_on_another_base() {
    let plain = |byte, len| Some(Arc::new(Piece::plain(vec![byte; len].into())));
    let copies = |count: usize, len: usize| {
        let run = |index| Run {
            start: index * len,
            base_start: 0,
            len,
        };
        let runs: Vec<_> = (0..count).map(run).collect();
        Piece::encode(&vec![0; count * len], &runs).unwrap()
    };

    let encoded = copies(1, RUN_LEN_MIN);
    let read = |encoded: &[u8], base| Piece::decode(encoded, base)?.whole();
    assert!(read(&encoded, plain(0, RUN_LEN_MIN)).is_some());
    assert!(read(&encoded[..encoded.len() / 2], plain(0, RUN_LEN_MIN)).is_none());
    for base in [None, plain(0, RUN_LEN_MIN - 1), plain(1, RUN_LEN_MIN)] {
        assert!(read(&encoded, base).is_none());
    }

    let len = PACKED_SIZE_MAX / 32;
    assert!(Piece::decode(&copies(33, len), plain(0, len)).is_none());

    let build_on =
        |base: &Arc<Piece>| Piece::decode(&encoded, Some(Arc::clone(base))).map(Arc::new);
    let chain = std::iter::successors(plain(0, RUN_LEN_MIN), build_on);
    assert_eq!(chain.take(100).count(), 1 + DEPTH_MAX);
}
