//! loom's types behind the interfaces of the types that they replace. No time passes in a model, so deadlines
//! are ignored and a lost wake-up shows as a deadlock.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Instant;

pub use loom::sync::atomic;

/// Threads.
pub mod thread {
    pub use loom::thread::*;

    /// Yields to other threads.
    pub fn sleep(_: std::time::Duration) {
        yield_now();
    }
}

/// As `parking_lot::Mutex`.
#[derive(Default, Debug)]
pub struct Mutex<T>(loom::sync::Mutex<T>);

/// The guard of a [`Mutex`]. Empty only while a [`Condvar`] waits.
pub struct MutexGuard<'a, T>(Option<loom::sync::MutexGuard<'a, T>>);

impl<T> Mutex<T> {
    /// Creates an unlocked mutex.
    pub fn new(value: T) -> Mutex<T> {
        Mutex(loom::sync::Mutex::new(value))
    }

    /// Blocks until the lock is acquired.
    pub fn lock(&self) -> MutexGuard<'_, T> {
        MutexGuard(Some(self.0.lock().expect("a panic ends the model")))
    }
}

impl<T> Deref for MutexGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect("held")
    }
}

impl<T> DerefMut for MutexGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.as_mut().expect("held")
    }
}

/// As `parking_lot::Condvar`.
#[derive(Default, Debug)]
pub struct Condvar(loom::sync::Condvar);

impl Condvar {
    /// Creates a condition variable.
    pub fn new() -> Condvar {
        Condvar::default()
    }

    /// Releases the lock until notified.
    pub fn wait<T>(&self, guard: &mut MutexGuard<'_, T>) {
        guard.0 = guard.0.take().map(|held| self.0.wait(held).expect("a panic ends the model"));
    }

    /// As [`Condvar::wait`].
    pub fn wait_until<T>(&self, guard: &mut MutexGuard<'_, T>, _: Instant) {
        self.wait(guard);
    }

    /// Wakes one waiter.
    pub fn notify_one(&self) {
        self.0.notify_one();
    }

    /// Wakes all waiters.
    pub fn notify_all(&self) {
        self.0.notify_all();
    }
}

/// As `crossbeam::sync::Parker`.
#[derive(Default, Debug)]
pub struct Parker(Unparker);

/// As `crossbeam::sync::Unparker`.
#[derive(Clone, Default, Debug)]
pub struct Unparker(Arc<(Mutex<bool>, Condvar)>);

impl Parker {
    /// Creates a parker without a token.
    pub fn new() -> Parker {
        Parker::default()
    }

    /// The handle that wakes this parker.
    pub fn unparker(&self) -> &Unparker {
        &self.0
    }

    /// Waits for the token, and takes it.
    pub fn park(&self) {
        let (token, given) = &*self.0.0;
        let mut token = token.lock();
        while !*token {
            given.wait(&mut token);
        }
        *token = false;
    }

    /// As [`Parker::park`].
    pub fn park_deadline(&self, _: Instant) {
        self.park();
    }
}

impl Unparker {
    /// Makes the token available.
    pub fn unpark(&self) {
        let (token, given) = &*self.0;
        *token.lock() = true;
        given.notify_one();
    }
}
