//! Channels between the cores of a node: one in each direction for every pair, provided by the I/O backend.
//! They carry the routers' messages, interleaved with the node's own messages of type `W`.

use crate::router::{Message, Router};
use flumen_io::local::{LocalQueue, Notify};
use flumen_io::{IoBackend, Machine, Receiver, Sender};
use std::cell::Cell;
use std::rc::Rc;

/// The capacity of each channel. Further messages queue on the sending core.
const CAPACITY: usize = 256;

/// A message in a channel. Kept small, since a channel reserves space for many.
enum Envelope<W> {
    /// For the router.
    Router(Message),
    /// For the node.
    Node(Box<W>),
}

/// One core's unconnected channel ends, which can be sent to that core's thread.
pub struct ChannelEnds<B: IoBackend, W: Send + 'static> {
    core: usize,
    to: Vec<(usize, B::TxHalf<Envelope<W>>)>,
    from: Vec<(usize, B::RxHalf<Envelope<W>>)>,
}

/// Creates the channels between `cores` cores.
pub fn create_channels<M: Machine, W: Send + 'static>(
    machine: &mut M,
    cores: usize,
) -> Vec<ChannelEnds<M::Backend, W>> {
    let mut all: Vec<_> =
        (0..cores).map(|core| ChannelEnds { core, to: Vec::new(), from: Vec::new() }).collect();
    for one in 0..cores {
        for other in (0..cores).filter(|other| *other != one) {
            let (tx, rx) = machine.channel(CAPACITY);
            all[one].to.push((other, tx));
            all[other].from.push((one, rx));
        }
    }
    all
}

impl<B: IoBackend, W: Send + 'static> ChannelEnds<B, W> {
    /// Starts the tasks that send and receive. Every other core must connect too.
    pub fn connect(self, backend: &B) -> (Rc<Router<B>>, Rc<CoreChannels<W>>) {
        let cores = self.to.len() + 1;
        let channels = Rc::new(CoreChannels {
            core: self.core,
            outbound: (0..cores).map(|_| LocalQueue::unbounded()).collect(),
            inbox: LocalQueue::unbounded(),
            open_senders: Cell::new(self.to.len()),
            open_receivers: Cell::new(self.from.len()),
            ended: Notify::new(),
        });
        let outbound = channels.clone();
        let send =
            move |core: usize, message| outbound.outbound[core].try_push(Envelope::Router(message)).is_ok();
        let router = Router::new(backend.clone(), self.core, cores, send);
        for (core, to) in self.to {
            drop(backend.spawn(channels.clone().run_sender(backend.clone(), core, to)));
        }
        for (core, from) in self.from {
            drop(backend.spawn(channels.clone().run_receiver(backend.clone(), router.clone(), core, from)));
        }
        (router, channels)
    }
}

/// The connected channels of one core.
pub struct CoreChannels<W> {
    core: usize,
    /// The outbound queue for each core.
    outbound: Vec<LocalQueue<Envelope<W>>>,
    /// The node's messages for this core.
    inbox: LocalQueue<W>,
    /// The number of outbound channels that are still sending, and of inbound channels that are still open.
    open_senders: Cell<usize>,
    open_receivers: Cell<usize>,
    ended: Notify,
}

impl<W: Send + 'static> CoreChannels<W> {
    /// Sends a message to a core, which may be this one. Messages to one core arrive in order; those to a
    /// stopped core are dropped.
    pub fn send(&self, core: usize, message: W) {
        match core == self.core {
            true => drop(self.inbox.try_push(message)),
            false => drop(self.outbound[core].try_push(Envelope::Node(Box::new(message)))),
        }
    }

    /// Sends a message to all other cores.
    pub fn broadcast(&self, message: impl Fn() -> W) {
        (0..self.outbound.len())
            .filter(|core| *core != self.core)
            .for_each(|core| self.send(core, message()));
    }

    /// The next message for this core; `None` after [`CoreChannels::close`].
    pub async fn receive(&self) -> Option<W> {
        self.inbox.pop().await
    }

    /// Waits until all other cores have closed their channels.
    pub async fn wait_for_others_to_close(&self) {
        while self.open_receivers.get() > 0 {
            self.ended.notified().await;
        }
    }

    /// Closes this core's channels, and waits until all queued messages are sent.
    pub async fn close(&self) {
        self.inbox.close();
        self.outbound.iter().for_each(LocalQueue::close);
        while self.open_senders.get() > 0 {
            self.ended.notified().await;
        }
    }

    async fn run_sender<B: IoBackend>(self: Rc<Self>, backend: B, core: usize, to: B::TxHalf<Envelope<W>>) {
        let to = backend.sender(to).await;
        while let Some(envelope) = self.outbound[core].pop().await {
            if to.send(envelope).await.is_err() {
                break;
            }
        }
        drop(to);
        self.open_senders.set(self.open_senders.get() - 1);
        self.ended.notify_all();
    }

    async fn run_receiver<B: IoBackend>(
        self: Rc<Self>,
        backend: B,
        router: Rc<Router<B>>,
        core: usize,
        from: B::RxHalf<Envelope<W>>,
    ) {
        let from = backend.receiver(from).await;
        while let Some(envelope) = from.recv().await {
            match envelope {
                Envelope::Router(message) => router.receive(core, message),
                Envelope::Node(payload) => drop(self.inbox.try_push(*payload)),
            }
        }
        // That core has stopped: it would neither receive nor respond.
        self.outbound[core].close();
        router.fail_calls_to_core(core);
        self.open_receivers.set(self.open_receivers.get() - 1);
        self.ended.notify_all();
    }
}
