//! Makes glibc's allocator return freed memory to the kernel, and caches freed blocks in busy threads.

mod thread_cache;

use std::time::Duration;

pub use thread_cache::{CachingAllocator, disable_thread_cache, renew_thread_cache};

const TRIM_INTERVAL: Duration = Duration::from_secs(10);

/// Makes all threads share one arena, apart from their own caches of small blocks. Otherwise each thread keeps free
/// memory that [`keep_trimming`] cannot release. Call it before threads start, and not in a program whose threads
/// allocate at a high rate, such as the router.
pub fn limit_arenas() {
    // SAFETY: the call takes no pointers and only sets a parameter, under the allocator's lock.
    unsafe { libc::mallopt(libc::M_ARENA_MAX, 1) };
}

/// Releases free pages periodically. By itself, the allocator releases only those at the end of its heap.
pub async fn keep_trimming() {
    loop {
        tokio::time::sleep(TRIM_INTERVAL).await;
        // SAFETY: the call is thread-safe and touches only free memory.
        unsafe { libc::malloc_trim(0) };
    }
}
