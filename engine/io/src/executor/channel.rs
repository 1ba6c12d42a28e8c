//! Cross-core channels: a bounded queue with one waiter at each end. Sending to a running core costs no
//! system call, and many values cost one wake-up.

use crate::check::OnDrop;
use crate::local::Notify;
use crate::traits::{Receiver, Sender, TrySend};
use atomic_waker::AtomicWaker;
use crossbeam_queue::ArrayQueue;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

struct Shared<T> {
    queue: ArrayQueue<T>,
    /// The receiver that waits for a value.
    filled: AtomicWaker,
    /// The sender that waits for capacity.
    freed: AtomicWaker,
    sender_closed: AtomicBool,
    receiver_closed: AtomicBool,
}

/// A sender that is not yet bound to its core.
pub struct CoreTxHalf<T: Send> {
    shared: Arc<Shared<T>>,
    /// Holds a permit while no task waits for capacity. Only one task may wait at a time.
    turn: Notify,
}

/// A receiver that is not yet bound to its core.
pub struct CoreRxHalf<T: Send>(Arc<Shared<T>>);

/// The sending end.
pub struct CoreSender<T: Send>(Rc<CoreTxHalf<T>>);

/// The receiving end.
pub struct CoreReceiver<T: Send>(CoreRxHalf<T>);

pub(crate) fn channel<T: Send>(capacity: usize) -> (CoreTxHalf<T>, CoreRxHalf<T>) {
    let shared = Arc::new(Shared {
        queue: ArrayQueue::new(capacity.max(1)),
        filled: AtomicWaker::new(),
        freed: AtomicWaker::new(),
        sender_closed: AtomicBool::new(false),
        receiver_closed: AtomicBool::new(false),
    });
    let turn = Notify::new();
    turn.notify_one();
    (CoreTxHalf { shared: Arc::clone(&shared), turn }, CoreRxHalf(shared))
}

impl<T: Send> CoreTxHalf<T> {
    pub(super) fn connect(self) -> CoreSender<T> {
        CoreSender(Rc::new(self))
    }
}

impl<T: Send> Drop for CoreTxHalf<T> {
    fn drop(&mut self) {
        self.shared.sender_closed.store(true, Ordering::Release);
        self.shared.filled.wake();
    }
}

impl<T: Send> CoreRxHalf<T> {
    pub(super) fn connect(self) -> CoreReceiver<T> {
        CoreReceiver(self)
    }
}

impl<T: Send> Drop for CoreRxHalf<T> {
    fn drop(&mut self) {
        self.0.receiver_closed.store(true, Ordering::Release);
        self.0.freed.wake();
        while let Some(value) = self.0.queue.pop() {
            drop(value);
        }
    }
}

impl<T: Send> Clone for CoreSender<T> {
    fn clone(&self) -> Self {
        CoreSender(Rc::clone(&self.0))
    }
}

impl<T: Send + 'static> Sender<T> for CoreSender<T> {
    fn try_send(&self, value: T) -> Result<(), TrySend<T>> {
        let shared = &self.0.shared;
        if shared.receiver_closed.load(Ordering::Acquire) {
            return Err(TrySend::Closed(value));
        }
        shared.queue.push(value).map_err(TrySend::Full)?;
        shared.filled.wake();
        Ok(())
    }

    async fn send(&self, value: T) -> Result<(), T> {
        let mut value = match self.try_send(value) {
            Ok(()) => return Ok(()),
            Err(TrySend::Closed(value)) => return Err(value),
            Err(TrySend::Full(value)) => Some(value),
        };
        self.0.turn.notified().await;
        let _turn = OnDrop::new(|| self.0.turn.notify_one());
        poll_fn(|cx| {
            // Register the waker before retrying, so that capacity freed in between wakes this task.
            self.0.shared.freed.register(cx.waker());
            match self.try_send(value.take().expect("present until sent")) {
                Ok(()) => Poll::Ready(Ok(())),
                Err(TrySend::Closed(back)) => Poll::Ready(Err(back)),
                Err(TrySend::Full(back)) => {
                    value = Some(back);
                    Poll::Pending
                }
            }
        })
        .await
    }
}

impl<T: Send> CoreReceiver<T> {
    fn take(&self) -> Option<T> {
        let shared = &self.0.0;
        let value = shared.queue.pop()?;
        shared.freed.wake();
        Some(value)
    }
}

impl<T: Send + 'static> Receiver<T> for CoreReceiver<T> {
    async fn recv(&self) -> Option<T> {
        poll_fn(|cx| {
            if let Some(value) = self.take() {
                return Poll::Ready(Some(value));
            }
            let shared = &self.0.0;
            shared.filled.register(cx.waker());
            // Check the queue after the flag: the last value may have been sent just before the sender
            // closed.
            let ended = shared.sender_closed.load(Ordering::Acquire);
            match self.take() {
                None if !ended => Poll::Pending,
                value => Poll::Ready(value),
            }
        })
        .await
    }
}
