//! A cache of freed blocks in front of glibc's allocator, for threads that allocate the same sizes at a high rate.
//! glibc's own cache holds seven blocks per size and none above 1 KiB, but hyper allocates six buffers of 8 or
//! 32 KiB for each proxied request.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::ptr;

/// The maximum size of one thread's cache.
const CAPACITY: usize = 1 << 20;
const MAX_BLOCK: usize = 64 << 10;
/// A prime, so that powers of two are spread over the bins.
const BINS: usize = 509;

/// The system's allocator, with a cache in the threads that call [`renew_thread_cache`].
#[derive(Debug)]
pub struct CachingAllocator;

/// Each block was allocated by [`System`] with exactly its bin's layout, so it can be reallocated or freed in any
/// thread, with or without a cache.
struct Cache {
    /// The bytes that may still be added; 0 in threads without a cache.
    free: Cell<usize>,
    bins: [Bin; BINS],
}

/// A list of blocks, each of which begins with the address of the next. An empty bin accepts any layout.
struct Bin {
    layout: Cell<Layout>,
    first: Cell<*mut u8>,
}

thread_local! {
    // It has a constant value and no destructor, so access neither allocates nor fails.
    static CACHE: Cache = const {
        Cache { free: Cell::new(0), bins: [const { Bin::empty() }; BINS] }
    };
}

/// Frees this thread's cached blocks and enables its cache. Call it periodically, so that sizes that are no longer
/// needed make way, and call [`disable_thread_cache`] before the thread exits.
pub fn renew_thread_cache() {
    CACHE.with(|cache| cache.reset(CAPACITY));
}

/// Frees this thread's cached blocks and stops caching.
pub fn disable_thread_cache() {
    CACHE.with(|cache| cache.reset(0));
}

impl Bin {
    const fn empty() -> Self {
        Self { layout: Cell::new(Layout::new::<()>()), first: Cell::new(ptr::null_mut()) }
    }

    fn pop(&self) -> Option<*mut u8> {
        let block = self.first.get();
        if block.is_null() {
            return None;
        }
        // SAFETY: the cache owns the block, and `Cache::put` wrote a pointer to its start.
        self.first.set(unsafe { block.cast::<*mut u8>().read_unaligned() });
        Some(block)
    }
}

impl Cache {
    fn bin(&self, layout: Layout) -> &Bin {
        &self.bins[(layout.size() + layout.align()) % BINS]
    }

    fn take(&self, layout: Layout) -> Option<*mut u8> {
        let bin = self.bin(layout);
        if bin.layout.get() != layout {
            return None;
        }
        let block = bin.pop()?;
        self.free.set(self.free.get() + layout.size());
        Some(block)
    }

    /// Returns whether the cache has taken ownership of the block.
    ///
    /// # Safety
    ///
    /// The block was allocated by [`System`] with this layout and is no longer used.
    unsafe fn put(&self, block: *mut u8, layout: Layout) -> bool {
        if !(size_of::<*mut u8>()..=MAX_BLOCK.min(self.free.get())).contains(&layout.size()) {
            return false;
        }
        let bin = self.bin(layout);
        if bin.first.get().is_null() {
            bin.layout.set(layout);
        } else if bin.layout.get() != layout {
            return false;
        }
        // SAFETY: the block is unused and large enough for a pointer.
        unsafe { block.cast::<*mut u8>().write_unaligned(bin.first.replace(block)) };
        self.free.set(self.free.get() - layout.size());
        true
    }

    fn reset(&self, capacity: usize) {
        for bin in &self.bins {
            while let Some(block) = bin.pop() {
                // SAFETY: the cache owned the block, which `System` allocated with the bin's layout.
                unsafe { System.dealloc(block, bin.layout.get()) };
            }
        }
        self.free.set(capacity);
    }
}

// SAFETY: every block comes from `System` with the requested layout, and a cached block is handed out once.
unsafe impl GlobalAlloc for CachingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's guarantees are those that `System` needs.
        CACHE.with(|cache| cache.take(layout)).unwrap_or_else(|| unsafe { System.alloc(layout) })
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller gives up a block of this allocator, and thus of `System`, with its layout.
        unsafe {
            if !CACHE.with(|cache| cache.put(block, layout)) {
                System.dealloc(block, layout);
            }
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's guarantees are those that `System` needs.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: `System` allocated the block with this layout.
        unsafe { System.realloc(block, layout, size) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Allocates blocks, frees them, and returns their addresses and the size of the cache afterwards.
    fn cycle(count: usize, size: usize, align: usize) -> (Vec<*mut u8>, usize) {
        let layout = Layout::from_size_align(size, align).unwrap();
        // SAFETY: no size is zero.
        let blocks = Vec::from_iter((0..count).map(|_| unsafe { CachingAllocator.alloc(layout) }));
        for &block in &blocks {
            assert!(!block.is_null() && block.addr().is_multiple_of(align));
            // SAFETY: the block was allocated above with this layout.
            unsafe { CachingAllocator.dealloc(block, layout) };
        }
        (blocks, CAPACITY - CACHE.with(|cache| cache.free.get()))
    }

    #[test]
    fn blocks_are_reused_only_for_their_layout() {
        renew_thread_cache();
        let (first, _) = cycle(2, 8192, 8);
        // Another size and another alignment in the same bin; too small; too large.
        for (size, align) in [(8192 + BINS, 8), (8192 + 8 - 64, 64), (7, 1), (MAX_BLOCK + 1, 8)] {
            let (other, cached) = cycle(1, size, align);
            assert!(!first.contains(&other[0]));
            assert_eq!(cached, 2 * 8192);
        }
        assert_eq!(cycle(2, 8192, 8).0, [first[1], first[0]]);
        disable_thread_cache();
    }

    #[test]
    fn the_cache_is_bounded_and_can_be_disabled() {
        let is_empty =
            || CACHE.with(|cache| cache.bins.iter().all(|bin| bin.first.get().is_null()));
        cycle(1, 64, 8);
        assert!(is_empty());
        renew_thread_cache();
        assert_eq!(cycle(100, MAX_BLOCK, 8).1, CAPACITY);
        renew_thread_cache();
        assert!(is_empty());
        assert_eq!(cycle(1, 64, 8).1, 64);
        disable_thread_cache();
        cycle(1, 64, 8);
        assert!(is_empty());
    }
}
