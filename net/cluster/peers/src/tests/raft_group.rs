//! A test of three Raft drivers connected only by links: they elect a leader, commit, and converge after
//! every fault.

use super::*;
use flumen_io::mem::{Faults, Rate};
use flumen_replication::{Conf, Config, Driver, Entry, EntryKind, Index, SnapshotPoint, Term};

const TICK: Duration = Duration::from_millis(10);

/// A replica on a node whose disk is as fast as memory.
struct Replica {
    driver: RefCell<Driver>,
    committed: RefCell<Vec<Entry>>,
    inbox: RefCell<Vec<Message>>,
    cut: RefCell<Vec<ReplicaId>>,
}

impl LinkHandler for Replica {
    fn on_message(&self, raft_group: RaftGroupId, message: Message) {
        assert_eq!(raft_group, RAFT_GROUP);
        self.inbox.borrow_mut().push(message);
    }

    fn on_message_dropped(&self, _: RaftGroupId, to: ReplicaId, _: bool) {
        self.cut.borrow_mut().push(to);
    }

    fn on_disconnect(&self, node: NodeId, _: ShardId, _: bool) {
        self.cut.borrow_mut().push(ReplicaId(node.0.into()));
    }
}

impl Replica {
    fn new(node: u32) -> Replica {
        let conf = Conf::of_voters([1, 2, 3].map(ReplicaId));
        let initial = Driver::bootstrap(SnapshotPoint { index: Index(1), term: Term(1), conf });
        let config = Config { rank: node - 1, ..Config::new(ReplicaId(node.into()), 7) };
        Replica {
            driver: RefCell::new(Driver::new(config, initial)),
            committed: RefCell::default(),
            inbox: RefCell::default(),
            cut: RefCell::default(),
        }
    }

    fn turn(&self, links: &Rc<Links<MemBackend>>) {
        let mut driver = self.driver.borrow_mut();
        self.cut.borrow_mut().drain(..).for_each(|id| driver.report_unreachable(id));
        self.inbox.borrow_mut().drain(..).for_each(|message| driver.step(message));
        while let Some(ready) = driver.take_ready() {
            for message in ready.send {
                // Replica n lives on node n.
                links.send(NodeId(message.to().0 as u32), SHARD, RAFT_GROUP, [message]);
            }
            driver.persisted(ready.number);
            let mut committed = self.committed.borrow_mut();
            driver.take_committed(&mut committed);
            if let Some(last) = committed.last() {
                driver.applied(last.index);
            }
        }
    }
}

#[test]
fn three_nodes_elect_commit_and_agree_after_resets_and_cuts() {
    for seed in 0..5 {
        run(seed, |backend| async move {
            let mut nodes = Vec::new();
            for node in 1..=3 {
                let roster = Rc::new(Roster::new(identity(node), secret("shared")));
                let replica = Rc::new(Replica::new(node));
                let links = Links::new(backend.clone(), roster.clone(), replica.clone());
                let inside = links.clone();
                let listener =
                    PeerListener::open(backend.clone(), roster.clone(), LOOPBACK, move |handoff| {
                        inside.serve(handoff)
                    });
                let listener = listener.await.expect("free");
                drop(backend.spawn(listener.clone().run()));
                nodes.push((replica, links, listener, roster));
            }
            let member =
                |(node, (_, _, listener, roster)): (u32, &(_, _, Rc<PeerListener<_>>, Rc<Roster>))| {
                    (
                        NodeId(node),
                        Member {
                            directory: roster.me().directory,
                            is_replacement: false,
                            addresses: vec![listener.address()],
                        },
                    )
                };
            let members: Vec<_> = (1..).zip(&nodes).map(member).collect();
            nodes.iter().for_each(|(_, _, _, roster)| roster.set_members(members.clone()));
            let mut written = 0u32;
            for tick in 0..6_000 {
                if tick == 1_000 {
                    let mut faults = Faults::default();
                    faults.net.hit_per_million = 500_000;
                    faults.net.reset = Rate::per_million(500);
                    faults.net.one_way_cut = Rate::per_million(200);
                    backend.world().set_faults(faults);
                }
                if tick == 4_000 {
                    backend.world().set_faults(Faults::default());
                }
                for (replica, links, ..) in &nodes {
                    replica.driver.borrow_mut().tick(tick);
                    if tick % 20 == 0 && replica.driver.borrow().is_leader() {
                        written += 1;
                        let data = Bytes::copy_from_slice(&written.to_le_bytes());
                        let _ = replica.driver.borrow_mut().propose(EntryKind::Command, data);
                    }
                    replica.turn(links);
                }
                backend.sleep(TICK).await;
            }
            let logs: Vec<_> = nodes.iter().map(|(replica, ..)| replica.committed.borrow().clone()).collect();
            let shortest = logs.iter().map(Vec::len).min().expect("three");
            assert!(shortest > 150, "{shortest} entries in a minute, a third of it without faults");
            assert!(logs.iter().all(|log| log[..shortest] == logs[0][..shortest]));
            let leaders = nodes.iter().filter(|(replica, ..)| replica.driver.borrow().is_leader());
            let answering: Vec<_> =
                leaders.map(|(replica, ..)| replica.driver.borrow().members().responsive().count()).collect();
            assert_eq!(answering, [3], "there is one leader, and all replicas respond");
        });
    }
}
