//! Keccak-f[1600] (FIPS 202, section 3) on eight states, which fill the registers of AVX-512. The
//! library has four.
#![expect(
    clippy::indexing_slicing,
    clippy::inline_always,
    reason = "indices are constants once inlined, and only what is inlined becomes vector code"
)]

use archmage::{SimdToken as _, X64V4Token, autoversion};

/// By word `x + 5 * y`, then by lane.
#[derive(Default)]
#[repr(align(64))]
pub(super) struct States([[u64; States::LANES]; 25]);

impl States {
    pub(super) const LANES: usize = 8;

    /// Whether this processor has AVX-512.
    pub(super) fn are_fastest() -> bool {
        X64V4Token::summon().is_some()
    }

    /// The words of one state.
    #[inline]
    pub(super) fn lane(&mut self, lane: usize) -> impl Iterator<Item = &mut u64> {
        self.0.iter_mut().map(move |words| &mut words[lane])
    }

    pub(super) fn permute(&mut self) {
        permute(self);
    }
}

#[autoversion(v4, scalar)]
fn permute(states: &mut States) {
    // The words stay in registers for four rounds.
    for constants in ROUND_CONSTANTS.as_chunks::<4>().0 {
        for lane in 0..States::LANES {
            let mut a = [0; 25];
            unrolled!(y in [0 5 10 15 20] {
                unrolled!(x in [0 1 2 3 4] { a[x + y] = states.0[x + y][lane] });
            });
            unrolled!(at in [0 1 2 3] { a = round(&a, constants[at]) });
            unrolled!(y in [0 5 10 15 20] {
                unrolled!(x in [0 1 2 3 4] { states.0[x + y][lane] = a[x + y] });
            });
        }
    }
}

#[inline(always)]
fn round(a: &[u64; 25], constant: u64) -> [u64; 25] {
    let (mut parity, mut moved, mut next) = ([0; 5], [0; 25], [0; 25]);
    unrolled!(x in [0 1 2 3 4] {
        parity[x] = a[x] ^ a[x + 5] ^ a[x + 10] ^ a[x + 15] ^ a[x + 20];
    });
    // Theta, rho and pi.
    unrolled!(y in [0 1 2 3 4] {
        unrolled!(x in [0 1 2 3 4] {
            let word = a[x + 5 * y] ^ parity[(x + 4) % 5] ^ parity[(x + 1) % 5].rotate_left(1);
            moved[y + 5 * ((2 * x + 3 * y) % 5)] = word.rotate_left(OFFSETS[y][x]);
        });
    });
    // Chi and iota.
    unrolled!(y in [0 5 10 15 20] {
        unrolled!(x in [0 1 2 3 4] {
            next[x + y] = moved[x + y] ^ (!moved[(x + 1) % 5 + y] & moved[(x + 2) % 5 + y]);
        });
    });
    next[0] ^= constant;
    next
}

/// FIPS 202, table 2, modulo 64.
const OFFSETS: [[u32; 5]; 5] = [
    [0, 1, 62, 28, 27],
    [36, 44, 6, 55, 20],
    [3, 10, 43, 25, 39],
    [41, 45, 15, 21, 8],
    [18, 2, 61, 56, 14],
];

/// FIPS 202, algorithms 5 and 6: seven bits of a shift register for each round.
const ROUND_CONSTANTS: [u64; 24] = {
    let (mut constants, mut register, mut step) = ([0; 24], 1_u64, 0);
    while step < 24 * 7 {
        constants[step / 7] |= (register & 1) << ((1 << (step % 7)) - 1);
        register = (register << 1) ^ ((register >> 7) * 0x171);
        step += 1;
    }
    constants
};
