//! A checksum of rows that does not depend on their order.

use std::fmt;

use sha2::{Digest as _, Sha256};

/// The number of rows and the sum of their hashes. Unlike an exclusive or, a sum counts duplicates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checksum {
    rows: u64,
    sum: u128,
}

impl Checksum {
    pub fn add(&mut self, row: &[u8]) {
        let mut start = [0; 16];
        start.copy_from_slice(&Sha256::digest(row)[..16]);
        self.rows += 1;
        self.sum = self.sum.wrapping_add(u128::from_be_bytes(start));
    }
}

impl fmt::Display for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} rows (checksum {:032x})", self.rows, self.sum)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
