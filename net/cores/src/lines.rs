//! The lines between the cores of a node, over the host's channels: one each way between any two. They carry the messages of
//! the routers, and between them what else the cores of a node say to each other: values of its own kind.

use crate::router::{Message, Router};
use flumen_io::local::{LocalQueue, Notify};
use flumen_io::{IoBackend, Machine, Receiver, Sender};
use std::cell::Cell;
use std::rc::Rc;

/// Room in each line; more waits with the speaker.
const CAPACITY: usize = 256;

/// What travels. Small: a line has room for many.
enum Parcel<W> {
    /// For the router.
    Message(Message),
    /// For the node.
    Word(Box<W>),
}

/// One core's ends of the lines to and from all others, on their way to it.
pub struct Ends<B: IoBackend, W: Send + 'static> {
    core: usize,
    to: Vec<(usize, B::TxHalf<Parcel<W>>)>,
    from: Vec<(usize, B::RxHalf<Parcel<W>>)>,
}

/// Makes the lines between so many cores.
pub fn weave<M: Machine, W: Send + 'static>(machine: &mut M, cores: usize) -> Vec<Ends<M::Backend, W>> {
    let mut all: Vec<_> = (0..cores).map(|core| Ends { core, to: Vec::new(), from: Vec::new() }).collect();
    for one in 0..cores {
        for other in (0..cores).filter(|other| *other != one) {
            let (tx, rx) = machine.channel(CAPACITY);
            all[one].to.push((other, tx));
            all[other].from.push((one, rx));
        }
    }
    all
}

impl<B: IoBackend, W: Send + 'static> Ends<B, W> {
    /// Begins to speak with the other cores; they must do the same.
    pub fn connect(self, backend: &B) -> (Rc<Router<B>>, Rc<Lines<W>>) {
        let cores = self.to.len() + 1;
        let lines = Rc::new(Lines {
            core: self.core,
            leaving: (0..cores).map(|_| LocalQueue::unbounded()).collect(),
            words: LocalQueue::unbounded(),
            speaking: Cell::new(self.to.len()),
            hearing: Cell::new(self.from.len()),
            ended: Notify::new(),
        });
        let way = lines.clone();
        let send = move |core: usize, message| way.leaving[core].try_push(Parcel::Message(message)).is_ok();
        let router = Router::new(backend.clone(), self.core, cores, send);
        for (core, to) in self.to {
            drop(backend.spawn(lines.clone().speak(backend.clone(), core, to)));
        }
        for (core, from) in self.from {
            drop(backend.spawn(lines.clone().listen(backend.clone(), router.clone(), core, from)));
        }
        (router, lines)
    }
}

/// One core's lines at work.
pub struct Lines<W> {
    core: usize,
    /// What leaves for each core.
    leaving: Vec<LocalQueue<Parcel<W>>>,
    /// What was said to this one.
    words: LocalQueue<W>,
    /// Lines that still bring what was said here to other cores, and lines that may still bring something.
    speaking: Cell<usize>,
    hearing: Cell<usize>,
    ended: Notify,
}

impl<W: Send + 'static> Lines<W> {
    /// Says something to a core, which may be this one. Words to one core arrive in order; whoever is gone misses nothing.
    pub fn say(&self, core: usize, word: W) {
        match core == self.core {
            true => drop(self.words.try_push(word)),
            false => drop(self.leaving[core].try_push(Parcel::Word(Box::new(word)))),
        }
    }

    /// Says something to all other cores.
    pub fn say_to_others(&self, word: impl Fn() -> W) {
        (0..self.leaving.len()).filter(|core| *core != self.core).for_each(|core| self.say(core, word()));
    }

    /// The next word for this core; `None` when its lines are closed.
    pub async fn hear(&self) -> Option<W> {
        self.words.pop().await
    }

    /// Waits until all other cores have closed their lines.
    pub async fn alone(&self) {
        while self.hearing.get() > 0 {
            self.ended.notified().await;
        }
    }

    /// Closes this core's lines, and waits until all that was said has left.
    pub async fn close(&self) {
        self.words.close();
        self.leaving.iter().for_each(LocalQueue::close);
        while self.speaking.get() > 0 {
            self.ended.notified().await;
        }
    }

    async fn speak<B: IoBackend>(self: Rc<Self>, backend: B, core: usize, to: B::TxHalf<Parcel<W>>) {
        let to = backend.sender(to).await;
        while let Some(parcel) = self.leaving[core].pop().await {
            if to.send(parcel).await.is_err() {
                break;
            }
        }
        drop(to);
        self.speaking.set(self.speaking.get() - 1);
        self.ended.notify_all();
    }

    async fn listen<B: IoBackend>(
        self: Rc<Self>,
        backend: B,
        router: Rc<Router<B>>,
        core: usize,
        from: B::RxHalf<Parcel<W>>,
    ) {
        let from = backend.receiver(from).await;
        while let Some(parcel) = from.recv().await {
            match parcel {
                Parcel::Message(message) => router.receive(core, message),
                Parcel::Word(word) => drop(self.words.try_push(*word)),
            }
        }
        // Nobody would hear what is said to that core, nor answer.
        self.leaving[core].close();
        router.lose(core);
        self.hearing.set(self.hearing.get() - 1);
        self.ended.notify_all();
    }
}
