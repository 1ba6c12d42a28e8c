//! Tests of the order and the pace in which a partition notifies its watchers. Among competing workers, the first one
//! notified gets the record.

use crate::replicas::some;
use flumen_engine::Watcher;
use flumen_io::IoBackend;
use std::cell::RefCell;
use std::collections::BTreeSet;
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

#[test]
fn many_watchers_are_notified_in_steps_and_another_one_comes_last_each_time() {
    const WATCHERS: u64 = 200;
    some(1, |cluster| async move {
        let topic = cluster.create_topic("prices", 1).await;
        let leader = cluster.network.shard(cluster.leader(&topic, 0).await).unwrap();
        let partition = leader.partition(topic.partitions[0].raft_group).unwrap();
        // The new leader's own first entries notify the watchers too, which would shift the rotation.
        leader.backend().sleep(std::time::Duration::from_secs(1)).await;
        let recorder = Rc::<Recorder>::default();
        let _watches = Vec::from_iter((0..WATCHERS).map(|key| partition.watch(recorder.clone(), key)));
        let mut last = BTreeSet::new();
        for _ in 0..5 {
            partition.wake_watchers();
            let mut seen = 0;
            while seen < WATCHERS as usize {
                let before = std::mem::replace(&mut seen, recorder.0.borrow().len());
                // The simulator runs ready tasks in a random order, so this one misses some steps.
                assert!(seen - before < WATCHERS as usize / 2, "{} watchers without a yield", seen - before);
                leader.backend().yield_now().await;
            }
            let keys = recorder.0.take();
            assert_eq!(BTreeSet::from_iter(&keys).len(), WATCHERS as usize);
            last.insert(keys[keys.len() - 1]);
        }
        assert_eq!(last.len(), 5);
    });
}
