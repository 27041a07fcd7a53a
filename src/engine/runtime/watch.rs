//! This channel holds one value, like tokio's `watch`, but wakes its receivers in the order in
//! which they began to wait. tokio's wakes them in a random order, which would make simulations
//! nondeterministic.

use std::sync::Arc;

use tokio::sync::Notify;
use tokio::sync::watch::error::RecvError;
use tokio::sync::watch::{self, Ref};

/// Sets the value. Dropping it closes the channel.
#[derive(Default)]
pub struct Sender<T> {
    value: watch::Sender<T>,
    /// This field is dropped after `value`, so the receivers that it wakes find the channel closed.
    changes: NotifyOnDrop,
}

/// Reads the value, and waits for changes.
#[derive(Clone)]
pub struct Receiver<T> {
    value: watch::Receiver<T>,
    changes: Arc<Notify>,
}

#[derive(Default)]
struct NotifyOnDrop(Arc<Notify>);

impl Drop for NotifyOnDrop {
    fn drop(&mut self) {
        self.0.notify_waiters();
    }
}

impl<T> Sender<T> {
    /// Creates a channel with this value, and without receivers.
    pub fn new(value: T) -> Self {
        Self { value: watch::Sender::new(value), changes: NotifyOnDrop::default() }
    }

    /// Returns a receiver that has seen the current value.
    pub fn subscribe(&self) -> Receiver<T> {
        Receiver { value: self.value.subscribe(), changes: self.changes.0.clone() }
    }

    /// Returns how many receivers there are.
    pub fn receiver_count(&self) -> usize {
        self.value.receiver_count()
    }

    /// Borrows the value. Changes are blocked until the borrow ends.
    pub fn borrow(&self) -> Ref<'_, T> {
        self.value.borrow()
    }

    /// Changes the value, and wakes the receivers.
    pub fn send_modify(&self, change: impl FnOnce(&mut T)) {
        self.value.send_modify(change);
        self.changes.0.notify_waiters();
    }

    /// Replaces the value, and wakes the receivers.
    pub fn send_replace(&self, new: T) {
        self.send_modify(|value| *value = new);
    }
}

impl<T> Receiver<T> {
    /// Returns the value, without marking it as seen.
    pub fn borrow(&self) -> Ref<'_, T> {
        self.value.borrow()
    }

    /// Waits for a value that this receiver has not seen. Fails if the channel closes first.
    pub async fn changed(&mut self) -> Result<(), RecvError> {
        loop {
            // Register for a notification before the check, so that no change is missed.
            let notified = self.changes.notified();
            let must_wait = matches!(self.value.has_changed(), Ok(false));
            if !must_wait {
                // The value has changed or the channel is closed, so this returns without waiting.
                return self.value.changed().await;
            }
            notified.await;
        }
    }

    /// Waits until the value meets a condition. Fails if the channel closes first.
    pub async fn wait_for(&mut self, condition: impl Fn(&T) -> bool) -> Result<(), RecvError> {
        while !condition(&self.value.borrow_and_update()) {
            self.changed().await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::{JoinSet, yield_now};

    use super::*;

    #[tokio::test]
    async fn receivers_wake_in_order_for_a_value_and_for_the_end() {
        let sender = Sender::new(0);
        let mut waiters = JoinSet::new();
        for number in 0..20 {
            let mut receiver = sender.subscribe();
            let wanted = 1 + number / 10;
            waiters.spawn(
                async move { (number, receiver.wait_for(|it| *it == wanted).await.is_ok()) },
            );
        }
        yield_now().await;
        sender.send_replace(1);
        yield_now().await;
        drop(sender);
        assert_eq!(waiters.join_all().await, Vec::from_iter((0..20).map(|it| (it, it < 10))));
    }
}
