//! Test of the order in which a partition notifies its watchers. Among competing workers, the first one
//! notified gets the record.

use crate::replicas::some;
use flumen_engine::Watcher;
use std::cell::RefCell;
use std::rc::Rc;

#[derive(Default)]
struct Recorder(RefCell<Vec<u64>>);

impl Watcher for Recorder {
    fn on_progress(&self, key: u64) {
        self.0.borrow_mut().push(key);
    }
}

#[test]
fn the_longest_waiting_watcher_is_notified_first() {
    some(1, |cluster| async move {
        let topic = cluster.create_topic("jobs", 1).await;
        let leader = cluster.network.shard(cluster.leader(&topic, 0).await).unwrap();
        let partition = leader.partition(topic.partitions[0].raft_group).unwrap();
        let recorder = Rc::<Recorder>::default();
        let [served, _second, _third] = [1, 2, 3].map(|key| partition.watch(recorder.clone(), key));
        partition.unwatch(served);
        let _again = partition.watch(recorder.clone(), 1);
        cluster.append_many(&topic, 1, 10).await;
        assert_eq!(recorder.0.borrow()[..3], [2, 3, 1]);
    });
}
