//! A machine of a cluster and the processes on it, as the script has them in hand.

use super::MemCluster;
use crate::mem::backend::MemBackend;
use crate::mem::machine::{MemMachine, add_mains};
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

    /// Its disk, clocks and faults: to look at and to change at any moment.
    pub fn world(&self) -> &MemWorld {
        &self.world
    }

    /// Starts a process, and the machine if it is off. `mains` gets the machine to make channels with, and gives a main for
    /// each core; the process ends when all have returned, with whatever still runs in it.
    ///
    /// # Panics
    /// When no run of the cluster goes on.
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
        let (world, wire, id) = (self.world.clone(), Rc::clone(&self.cluster.0.wire), process.id);
        process.set_clean_up(move || {
            world.process_gone(id);
            wire.process_gone(id);
        });
        process.log_event("starts");
        add_mains(&process, &self.world, mains);
        if process.is_done() {
            process.end(Exit::Done);
        }
        MemProcess(process)
    }

    /// Cuts the power: its processes are gone, each sector and name that is not durable is kept or lost by chance, and its
    /// peers hear nothing, not even a reset. The next [`ClusterMachine::start`] turns it on again.
    pub fn cut_power(&self) {
        self.cluster.0.wire.power_lost(self.number);
        self.kill_all();
        self.world.lose_power();
    }

    /// Puts an empty disk in the place of the old one. The machine is off meanwhile, as with [`ClusterMachine::cut_power`].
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
    /// Kills it at once, as `kill -9` does: its memory is gone, the kernel keeps what it has written and closes its sockets.
    /// Peers read a reset where bytes were left unread, else what was sent and then the end.
    pub fn kill(&self) {
        self.0.end(Exit::Killed);
    }

    /// Kills it soon after a certain change of its disk, if it comes to that.
    pub fn kill_at_change(&self, trigger: DiskTrigger) {
        self.0.add_trigger(trigger, None);
    }

    /// Acts soon after a certain change of its disk, if it comes to that while the process is there: cuts a link, takes the
    /// power.
    pub fn at_change(&self, trigger: DiskTrigger, act: impl FnOnce() + 'static) {
        self.0.add_trigger(trigger, Some(Box::new(act)));
    }

    /// Its tasks and timers stand still, as with `SIGSTOP`. The kernel goes on: operations are done, bytes and connections
    /// are taken, and the clocks run.
    pub fn pause(&self) {
        self.0.pause();
    }

    /// Ends a pause.
    pub fn resume(&self) {
        self.0.resume();
    }

    /// How it ended; none while it is there.
    pub fn exit(&self) -> Option<Exit> {
        self.0.exit()
    }

    /// Waits for its end.
    pub async fn ended(&self) -> Exit {
        self.0.ended().await
    }
}
