//! The script's handles to a cluster machine and its processes.

use super::MemCluster;
use crate::mem::backend::MemBackend;
use crate::mem::machine::{MemMachine, add_mains, boxed};
use crate::mem::process::{Exit, Process};
use crate::mem::trigger::DiskTrigger;
use crate::mem::world::MemWorld;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;

/// A machine with a name and an address. Clones are the same machine.
#[derive(Clone)]
pub struct ClusterMachine {
    cluster: MemCluster,
    pub(super) number: usize,
    name: Rc<str>,
    world: MemWorld,
}

impl ClusterMachine {
    pub(super) fn new(cluster: &MemCluster, number: usize, name: &str, world: MemWorld) -> ClusterMachine {
        ClusterMachine { cluster: cluster.clone(), number, name: Rc::from(name), world }
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its address.
    pub fn ip(&self) -> IpAddr {
        self.cluster.0.wire.ip(self.number)
    }

    /// A port of it.
    pub fn address(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.ip(), port)
    }

    /// Its disk, clocks and faults, which can be inspected and changed at any time.
    pub fn world(&self) -> &MemWorld {
        &self.world
    }

    /// Starts a process, and powers the machine on if it is off. `mains` gets the machine for creating
    /// channels, and returns one main per core. When all mains have returned, the process ends with all its
    /// remaining tasks.
    ///
    /// # Panics
    /// If the cluster is not running.
    pub fn start<M, F>(&self, mains: impl FnOnce(&mut MemMachine) -> Vec<M>) -> MemProcess
    where
        M: FnOnce(MemBackend) -> F + 'static,
        F: Future<Output = ()> + 'static,
    {
        if self.cluster.0.wire.power_on(self.number) {
            self.world.boot();
        }
        let mains = mains(&mut MemMachine::new(self.world.clone(), 0));
        let process = {
            let mut run = self.cluster.0.run.borrow_mut();
            let run = run.as_mut().expect("processes are started by the script of a run");
            let incarnation = 1 + run.processes.iter().filter(|(machine, _)| *machine == self.number).count();
            let process =
                Process::new(&run.exec, &self.world.0.injector, &format!("{}/{incarnation}", self.name));
            run.processes.push((self.number, Rc::clone(&process)));
            process
        };
        let world = self.world.clone();
        let wire = Rc::clone(&self.cluster.0.wire);
        let id = process.id;
        process.set_clean_up(move || {
            world.process_gone(id);
            wire.process_gone(id);
        });
        process.log_event("starts");
        add_mains(&process, &self.world, mains.into_iter().map(boxed).collect());
        if process.is_done() {
            process.end(Exit::Done);
        }
        MemProcess(process)
    }

    /// Cuts the power. All processes die, each sector and directory entry that is not durable is kept or lost
    /// at random, and peers receive nothing, not even a reset. The next [`ClusterMachine::start`] powers the
    /// machine on again.
    pub fn cut_power(&self) {
        self.cluster.0.wire.power_lost(self.number);
        self.kill_all();
        self.world.lose_power();
    }

    /// Replaces the disk with an empty one. The machine is powered off, as with
    /// [`ClusterMachine::cut_power`].
    pub fn replace_disk(&self) {
        self.cluster.0.wire.power_lost(self.number);
        self.kill_all();
        self.world.replace_disk();
    }

    fn kill_all(&self) {
        let processes: Vec<_> = match &*self.cluster.0.run.borrow() {
            Some(run) => {
                run.processes.iter().filter(|(machine, _)| *machine == self.number).cloned().collect()
            }
            None => Vec::new(),
        };
        processes.into_iter().for_each(|(_, process)| process.end(Exit::Killed));
    }
}

/// A process on a machine of a cluster. Clones are the same process; dropping it does nothing.
#[derive(Clone)]
pub struct MemProcess(Rc<Process>);

impl MemProcess {
    /// Kills the process, like `kill -9`: its memory is lost, and the kernel keeps its writes and closes its
    /// sockets. Peers get a reset if the process left bytes unread, and otherwise the sent bytes followed by
    /// EOF.
    pub fn kill(&self) {
        self.0.end(Exit::Killed);
    }

    /// Kills the process shortly after a matching disk change, if it makes one.
    pub fn kill_at_change(&self, trigger: DiskTrigger) {
        self.0.add_trigger(trigger, None);
    }

    /// Calls `act` shortly after a matching disk change of this process, for example to cut a link or the
    /// power.
    pub fn at_change(&self, trigger: DiskTrigger, act: impl FnOnce() + 'static) {
        self.0.add_trigger(trigger, Some(Box::new(act)));
    }

    /// Pauses its tasks and timers, like `SIGSTOP`. The kernel continues: I/O completes, bytes and
    /// connections are accepted, and clocks advance.
    pub fn pause(&self) {
        self.0.pause();
    }

    /// Ends a pause.
    pub fn resume(&self) {
        self.0.resume();
    }

    /// The number of its open connections.
    pub fn connections(&self) -> usize {
        Rc::strong_count(&self.0.streams) - 1
    }

    /// The number of its writes to sockets so far.
    pub fn socket_writes(&self) -> u64 {
        self.0.socket_writes.get()
    }

    /// How the process ended; `None` while it runs.
    pub fn exit(&self) -> Option<Exit> {
        self.0.exit()
    }

    /// Waits for the process to end.
    pub async fn ended(&self) -> Exit {
        self.0.ended().await
    }
}
