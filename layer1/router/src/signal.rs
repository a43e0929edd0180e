//! A signal for one task. Unlike `tokio::sync::Notify`, it takes no lock each time the waiting task is polled,
//! which happens several times per request.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, Waker};

use parking_lot::Mutex;

#[derive(Debug, Default)]
pub(crate) struct Signal {
    is_raised: AtomicBool,
    waiter: Mutex<Option<Waker>>,
}

impl Signal {
    /// Completes the current wait, or else the next one.
    pub(crate) fn raise(&self) {
        self.is_raised.store(true, Ordering::Release);
        if let Some(waiter) = &*self.waiter.lock() {
            waiter.wake_by_ref();
        }
    }

    pub(crate) async fn wait(&self) {
        let _registration = Registration(self);
        let mut registered: Option<Waker> = None;
        poll_fn(|cx| {
            if !registered.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
                registered = Some(cx.waker().clone());
                self.waiter.lock().clone_from(&registered);
            }
            let is_raised = self.is_raised.load(Ordering::Relaxed)
                && self.is_raised.swap(false, Ordering::Acquire);
            if is_raised { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

/// Removes the waker, which would keep the memory of a finished task allocated.
struct Registration<'a>(&'a Signal);

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        *self.0.waiter.lock() = None;
    }
}
