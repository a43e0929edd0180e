//! A checksum of rows that does not depend on their order.

use std::fmt;

use sha2::block_api::compress256;

const BLOCK: usize = 64;
/// The initial state of SHA-256.
const INITIAL: [u32; 8] = [
    0x6a09e667, 0xbb67ae85, 0x3c6ef372, 0xa54ff53a, 0x510e527f, 0x9b05688c, 0x1f83d9ab, 0x5be0cd19,
];

/// The number of rows and the sum of their hashes. Unlike an exclusive or, a sum counts duplicates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checksum {
    rows: u64,
    sum: u128,
}

impl Checksum {
    pub fn add(&mut self, row: &[u8]) {
        self.merge(Self { rows: 1, sum: hash(row) });
    }

    /// Adds the rows of another checksum.
    pub fn merge(&mut self, other: Self) {
        self.rows += other.rows;
        self.sum = self.sum.wrapping_add(other.sum);
    }
}

/// The first half of a row's SHA-256. `Sha256::digest` is generic, so a development build would not optimize it, and
/// it would take longer for a short row than the server does to read it.
fn hash(row: &[u8]) -> u128 {
    let mut state = INITIAL;
    let (blocks, rest) = row.as_chunks::<BLOCK>();
    compress256(&mut state, blocks);
    let mut last = [0; BLOCK];
    last[..rest.len()].copy_from_slice(rest);
    last[rest.len()] = 0x80;
    if rest.len() >= BLOCK - 8 {
        compress256(&mut state, &[last]);
        last = [0; BLOCK];
    }
    last[BLOCK - 8..].copy_from_slice(&(row.len() as u64 * 8).to_be_bytes());
    compress256(&mut state, &[last]);
    let [a, b, c, d, ..] = state;
    (a as u128) << 96 | (b as u128) << 64 | (c as u128) << 32 | d as u128
}

impl fmt::Display for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} rows (checksum {:032x})", self.rows, self.sum)
    }
}

#[cfg(test)]
mod tests {
    use sha2::{Digest as _, Sha256};

    use super::*;

    /// The two providers of a move may be of different versions.
    #[test]
    fn the_hash_is_sha256() {
        let bytes = Vec::from_iter(0..=u8::MAX);
        for length in 0..bytes.len() {
            let row = &bytes[..length];
            assert_eq!(hash(row).to_be_bytes(), Sha256::digest(row)[..16], "{length}");
        }
    }

    fn checksum(rows: &[&str]) -> Checksum {
        let mut checksum = Checksum::default();
        rows.iter().for_each(|row| checksum.add(row.as_bytes()));
        checksum
    }

    #[test]
    fn only_the_order_of_rows_is_ignored() {
        assert_eq!(checksum(&["a", "b"]), checksum(&["b", "a"]));
        assert_ne!(checksum(&["a", "a"]), checksum(&["b", "b"]));
        assert_ne!(checksum(&["ab", ""]), checksum(&["a", "b"]));
    }
}
