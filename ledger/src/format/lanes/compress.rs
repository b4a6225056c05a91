//! The compression function of SHA-256 (FIPS 180-4, section 6.2.2) on 16 states, which fill the
//! registers of AVX-512 once and those of AVX2 twice.
#![expect(
    clippy::indexing_slicing,
    clippy::inline_always,
    reason = "indices are constants once inlined, and only what is inlined becomes vector code"
)]

use archmage::autoversion;

/// States, and the blocks that they take in next.
#[repr(align(64))]
pub(super) struct Words {
    /// By word, then by lane.
    states: [[u32; Words::LANES]; 8],
    blocks: [[u8; 64]; Words::LANES],
    /// The blocks by word, then by lane; and room to bring them into that order.
    turned: [[u32; 16 * Words::LANES]; 2],
}

impl Words {
    pub(super) const LANES: usize = 16;

    /// Whether this processor has AVX2, and no SHA instructions.
    pub(super) fn are_fastest() -> bool {
        #[cfg(target_arch = "x86_64")]
        return is_x86_feature_detected!("avx2") && !is_x86_feature_detected!("sha");
        #[cfg(not(target_arch = "x86_64"))]
        false
    }

    /// The same state in all lanes.
    pub(super) fn new(state: [u32; 8]) -> Self {
        Self {
            states: state.map(|word| [word; Self::LANES]),
            blocks: [[0; 64]; _],
            turned: [[0; _]; _],
        }
    }

    /// What a lane takes in next.
    #[inline]
    pub(super) fn block(&mut self, lane: usize) -> &mut [u8; 64] {
        &mut self.blocks[lane]
    }

    /// Takes the state of a lane out, and leaves another there.
    #[inline]
    pub(super) fn replace(&mut self, lane: usize, mut state: [u32; 8]) -> [u32; 8] {
        for (words, word) in self.states.iter_mut().zip(&mut state) {
            core::mem::swap(&mut words[lane], word);
        }
        state
    }

    pub(super) fn compress(&mut self) {
        compress(self);
    }
}

#[autoversion(v4, v3, scalar)]
fn compress(words: &mut Words) {
    turn(words);
    for lane in 0..Words::LANES {
        let (mut state, mut schedule) = ([0; 8], [0; 16]);
        unrolled!(at in [0 1 2 3 4 5 6 7] { state[at] = words.states[at][lane] });
        unrolled!(first in [0 16 32 48] {
            unrolled!(at in [0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15] {
                schedule[at] = match first {
                    0 => words.turned[0][at * Words::LANES + lane],
                    _ => next_word(&schedule, at),
                };
                state = round(state, schedule[at].wrapping_add(ROUND_CONSTANTS[first + at]));
            });
        });
        unrolled!(at in [0 1 2 3 4 5 6 7] {
            words.states[at][lane] = words.states[at][lane].wrapping_add(state[at]);
        });
    }
}

/// Transposes the blocks. Four perfect shuffles do that to 16 times 16 words, in vector registers.
#[inline(always)]
fn turn(words: &mut Words) {
    let [turned, room] = &mut words.turned;
    for (to, word) in turned
        .iter_mut()
        .zip(words.blocks.as_flattened().as_chunks().0)
    {
        *to = u32::from_be_bytes(*word);
    }
    for _ in 0..2 {
        shuffle(turned, room);
        shuffle(room, turned);
    }
}

/// Takes words from the first and the second half in turn.
#[inline(always)]
fn shuffle(from: &[u32], to: &mut [u32]) {
    let (first, second) = from.split_at(from.len() / 2);
    for (pair, (one, other)) in to
        .as_chunks_mut()
        .0
        .iter_mut()
        .zip(first.iter().zip(second))
    {
        *pair = [*one, *other];
    }
}

/// The word that replaces the oldest of the last 16.
#[inline(always)]
fn next_word(schedule: &[u32; 16], oldest: usize) -> u32 {
    let (early, late) = (schedule[(oldest + 1) % 16], schedule[(oldest + 14) % 16]);
    schedule[oldest]
        .wrapping_add(early.rotate_right(7) ^ early.rotate_right(18) ^ (early >> 3))
        .wrapping_add(schedule[(oldest + 9) % 16])
        .wrapping_add(late.rotate_right(17) ^ late.rotate_right(19) ^ (late >> 10))
}

#[inline(always)]
#[expect(clippy::many_single_char_names, reason = "those of the standard")]
fn round([a, b, c, d, e, f, g, h]: [u32; 8], word: u32) -> [u32; 8] {
    let first = h
        .wrapping_add(word)
        .wrapping_add((e & f) ^ (!e & g))
        .wrapping_add(e.rotate_right(6) ^ e.rotate_right(11) ^ e.rotate_right(25));
    let second = (a.rotate_right(2) ^ a.rotate_right(13) ^ a.rotate_right(22))
        .wrapping_add((a & b) ^ (a & c) ^ (b & c));
    let (sum, middle) = (first.wrapping_add(second), d.wrapping_add(first));
    [sum, a, b, c, middle, e, f, g]
}

/// FIPS 180-4, section 4.2.2.
#[rustfmt::skip]
const ROUND_CONSTANTS: [u32; 64] = [
    0x428a_2f98, 0x7137_4491, 0xb5c0_fbcf, 0xe9b5_dba5,
    0x3956_c25b, 0x59f1_11f1, 0x923f_82a4, 0xab1c_5ed5,
    0xd807_aa98, 0x1283_5b01, 0x2431_85be, 0x550c_7dc3,
    0x72be_5d74, 0x80de_b1fe, 0x9bdc_06a7, 0xc19b_f174,
    0xe49b_69c1, 0xefbe_4786, 0x0fc1_9dc6, 0x240c_a1cc,
    0x2de9_2c6f, 0x4a74_84aa, 0x5cb0_a9dc, 0x76f9_88da,
    0x983e_5152, 0xa831_c66d, 0xb003_27c8, 0xbf59_7fc7,
    0xc6e0_0bf3, 0xd5a7_9147, 0x06ca_6351, 0x1429_2967,
    0x27b7_0a85, 0x2e1b_2138, 0x4d2c_6dfc, 0x5338_0d13,
    0x650a_7354, 0x766a_0abb, 0x81c2_c92e, 0x9272_2c85,
    0xa2bf_e8a1, 0xa81a_664b, 0xc24b_8b70, 0xc76c_51a3,
    0xd192_e819, 0xd699_0624, 0xf40e_3585, 0x106a_a070,
    0x19a4_c116, 0x1e37_6c08, 0x2748_774c, 0x34b0_bcb5,
    0x391c_0cb3, 0x4ed8_aa4a, 0x5b9c_ca4f, 0x682e_6ff3,
    0x748f_82ee, 0x78a5_636f, 0x84c8_7814, 0x8cc7_0208,
    0x90be_fffa, 0xa450_6ceb, 0xbef9_a3f7, 0xc671_78f2,
];

#[cfg(test)]
mod tests {
    use archmage::ScalarToken;
    use sha2::block_api::compress256;

    use super::*;

    #[test]
    fn each_version_that_this_processor_runs_gives_the_states_of_the_library() {
        check(|words| compress_scalar(ScalarToken, words));
        check(Words::compress);
        #[cfg(target_arch = "x86_64")]
        if let Some(avx2) = <archmage::X64V3Token as archmage::SimdToken>::summon() {
            check(|words| compress_v3(avx2, words));
        }
    }

    fn check(compress: impl Fn(&mut Words)) {
        let mut bytes = (0..=250).cycle();
        let (mut words, mut states) = (Words::new([7; 8]), [[7; 8]; Words::LANES]);
        for _ in 0..3 {
            for (lane, state) in states.iter_mut().enumerate() {
                let block = core::array::from_fn(|_| bytes.next().unwrap_or_default());
                *words.block(lane) = block;
                compress256(state, &[block]);
            }
            compress(&mut words);
        }
        assert_eq!(
            core::array::from_fn(|lane| words.replace(lane, [0; 8])),
            states
        );
    }
}
