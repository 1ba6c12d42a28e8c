//! The simulated object store. A request takes effect after a delay, even if its node has died by then.

use bytes::Bytes;
use flumen_engine::oneshot::oneshot;
use flumen_engine::tiering::{LIST_NAMES_MAX, ObjectStore, Progress, StoreError, StoreFuture};
use flumen_io::IoBackend;
use flumen_io::mem::MemBackend;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Range;
use std::rc::{Rc, Weak};
use std::time::Duration;

thread_local! {
    /// All machines of a simulation run on one thread.
    static CURRENT: RefCell<Weak<SimulatedStore>> = RefCell::default();
}

type Objects = BTreeMap<String, Bytes>;

/// What happens to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreFault {
    /// It fails without an effect.
    Refused,
    /// It takes effect, and fails.
    LostResponse,
    /// It takes up to two seconds.
    Slow,
    /// It takes effect after its timeout.
    Hang,
    /// A read has a flipped bit, is cut short, or has the bytes of another object.
    WrongBytes,
    /// A write is acknowledged and not stored.
    LostWrite,
    /// It meets an empty directory.
    Unmounted,
}

/// The contents and the faults of the store. It has the same contents at every URL.
pub struct SimulatedStore {
    backend: MemBackend,
    /// The objects, by key.
    pub objects: RefCell<Objects>,
    /// A fault, and the percentage of the requests that it affects.
    pub fault: Cell<Option<(StoreFault, u64)>>,
    /// The time of any other request.
    pub latency: Cell<Duration>,
    /// A machine whose requests are refused.
    pub refused_machine: Cell<Option<IpAddr>>,
    /// Writes are refused if their key contains this.
    pub refused_writes: Cell<Option<&'static str>>,
    fork: RefCell<Option<(IpAddr, Objects)>>,
}

impl SimulatedStore {
    /// Makes an empty store that of all nodes, until it is dropped.
    pub fn install(backend: &MemBackend) -> Rc<SimulatedStore> {
        let store = Rc::new(SimulatedStore {
            backend: backend.clone(),
            objects: RefCell::default(),
            fault: Cell::new(None),
            refused_machine: Cell::new(None),
            refused_writes: Cell::new(None),
            fork: RefCell::default(),
            latency: Cell::new(Duration::from_millis(3)),
        });
        CURRENT.set(Rc::downgrade(&store));
        store
    }

    /// Gives one machine a copy of the store instead, or discards that copy.
    pub fn fork_for(&self, machine: Option<IpAddr>) {
        self.fork.replace(machine.map(|machine| (machine, self.objects.borrow().clone())));
    }
}

fn request<T: 'static>(
    machine: IpAddr,
    effect: impl FnOnce(&mut Objects, Option<StoreFault>, usize) -> Option<T> + 'static,
) -> StoreFuture<T> {
    let (sender, receiver) = oneshot();
    if let Some(store) =
        CURRENT.with_borrow(Weak::upgrade).filter(|store| store.refused_machine.get() != Some(machine))
    {
        drop(store.backend.clone().spawn(async move {
            let random = store.backend.entropy();
            let fault = store
                .fault
                .get()
                .filter(|(_, percent)| store.backend.entropy() % 100 < *percent)
                .map(|(fault, _)| fault);
            let delay = match fault {
                Some(StoreFault::Slow) => Duration::from_millis(random % 2000),
                Some(StoreFault::Hang) => Duration::from_secs(10),
                _ => store.latency.get(),
            };
            store.backend.sleep(delay).await;
            let result = match fault {
                Some(StoreFault::Refused) => return,
                Some(StoreFault::Unmounted) => effect(&mut Objects::new(), fault, 0),
                _ => match &mut *store.fork.borrow_mut() {
                    Some((owner, copy)) if *owner == machine => effect(copy, fault, random as usize),
                    _ => effect(&mut store.objects.borrow_mut(), fault, random as usize),
                },
            };
            if fault != Some(StoreFault::LostResponse) {
                sender.send(result.ok_or_else(|| StoreError::NotFound("no such object".to_owned())));
            }
        }));
    }
    Box::pin(async {
        receiver.receive().await.unwrap_or_else(|| Err(StoreError::Other("connection reset".to_owned())))
    })
}

fn names_in<'a>(objects: &'a Objects, folder: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let prefix = if folder.is_empty() { String::new() } else { format!("{folder}/") };
    objects.range(prefix.clone()..).map_while(move |(key, _)| key.strip_prefix(&prefix))
}

/// The access of the machine with this address to the installed store.
#[derive(Debug)]
pub struct StoreAccess(pub IpAddr);

impl ObjectStore for StoreAccess {
    fn put(&self, _: &str, key: &str, parts: Vec<Bytes>) -> StoreFuture<()> {
        if CURRENT
            .with_borrow(Weak::upgrade)
            .and_then(|store| store.refused_writes.get())
            .is_some_and(|part| key.contains(part))
        {
            return Box::pin(async { Err(StoreError::Other("the quota is exceeded".to_owned())) });
        }
        let key = key.to_owned();
        let bytes = Bytes::from(parts.concat());
        request(self.0, move |objects, fault, _| {
            assert!(objects.get(&key).is_none_or(|old| *old == bytes), "{key} is never changed");
            objects.extend((fault != Some(StoreFault::LostWrite)).then_some((key, bytes)));
            Some(())
        })
    }

    fn get(&self, _: &str, key: &str, range: Option<Range<u64>>, _: Progress) -> StoreFuture<Bytes> {
        let key = key.to_owned();
        request(self.0, move |objects, fault, random| {
            let wrong = (fault == Some(StoreFault::WrongBytes)).then_some(random % 4);
            let object =
                if wrong == Some(0) { objects.range(..key).next_back()?.1 } else { objects.get(&key)? };
            let mut bytes = object
                .get(range.map_or(0..object.len(), |range| range.start as usize..range.end as usize))?
                .to_vec();
            let at = (random / 4).checked_rem(bytes.len())?;
            // The first bytes of a batch are outside its own checksum.
            match wrong {
                Some(1) => bytes.truncate(at),
                Some(2) => bytes[at] ^= 1,
                Some(3) => bytes[at.min(7)] ^= 1,
                _ => {}
            }
            Some(bytes.into())
        })
    }

    fn size(&self, _: &str, key: &str) -> StoreFuture<Option<u64>> {
        let key = key.to_owned();
        request(self.0, move |objects, _, _| Some(objects.get(&key).map(|bytes| bytes.len() as u64)))
    }

    fn list(&self, _: &str, folder: &str, after: &str) -> StoreFuture<Vec<(String, u64)>> {
        let folder = folder.to_owned();
        let after = after.to_owned();
        request(self.0, move |objects, _, _| {
            Some(
                names_in(objects, &folder)
                    .filter(|name| **name > *after)
                    .take(LIST_NAMES_MAX)
                    .map(|name| (name.to_owned(), objects[&format!("{folder}/{name}")].len() as u64))
                    .collect(),
            )
        })
    }

    fn folders(&self, _: &str, folder: &str) -> StoreFuture<Vec<String>> {
        let folder = folder.to_owned();
        request(self.0, move |objects, _, _| {
            Some(
                BTreeSet::from_iter(
                    names_in(objects, &folder).filter_map(|name| Some(name.split_once('/')?.0)),
                )
                .into_iter()
                .map(str::to_owned)
                .collect(),
            )
        })
    }

    fn delete(&self, _: &str, keys: Vec<String>) -> StoreFuture<()> {
        request(self.0, move |objects, _, _| {
            keys.iter().for_each(|key| drop(objects.remove(key)));
            Some(())
        })
    }
}
