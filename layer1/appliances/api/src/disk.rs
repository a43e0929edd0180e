//! The part of a disk that databases leave free. Servers enforce it, and the controller grows volumes before it.

const MIN_RESERVE: u64 = 512 << 20;
const MAX_RESERVE: u64 = 4 << 30;

/// The bytes that are kept free on a disk of this size.
pub fn reserve(size: u64) -> u64 {
    (size / 20).clamp(MIN_RESERVE, MAX_RESERVE)
}

/// The bytes that can be written while a server restricts no database, and releases those that it has restricted.
pub fn usable(free: u64, size: u64) -> u64 {
    free.saturating_sub(reserve(size) + reserve(size) / 4)
}
