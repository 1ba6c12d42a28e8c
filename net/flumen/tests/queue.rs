//! A queue on the command line, as README shows it: what its own group has read is gone, and is never passed by unread.

mod common;

use common::small_disk::on_small_disk;
use common::{Node, said};
use flumen_client::{Client, NewRecord, ProducerSettings, Settings, WorkerSettings};
use flumen_model::Code;
use std::time::Duration;

#[test]
fn what_the_subscription_of_its_name_has_read_is_deleted_and_nothing_is_passed_by_unasked() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start(directory.path());
    node.ok(&["topic", "create", "jobs", "--queue"]);
    node.produce(&["jobs"], "one\ntwo\nthree\n");
    assert_eq!(node.ok(&["consume", "jobs", "--subscription", "jobs", "--count", "2"]), "one\ntwo\n");
    let log_start = || node.json(&["topic", "describe", "jobs"])["partitions"][0]["log_start"].as_u64();
    for _ in 0..600 {
        if log_start() == Some(2) {
            break;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    assert_eq!(node.ok(&["consume", "jobs", "--from", "start", "--to-end"]), "three\n");

    let refused = node.run(&["subscription", "reset", "jobs", "--to", "end", "--topic", "jobs"]);
    assert_eq!(refused.status.code(), Some(64), "{}", said(&refused));
    assert!(said(&refused).contains("flumen queue purge jobs"), "{}", said(&refused));
    assert_eq!(node.ok(&["queue", "purge", "jobs"]), "deleted 1 record of jobs\n");
    assert_eq!(node.ok(&["consume", "jobs", "--from", "start", "--to-end"]), "");

    node.ok(&["topic", "create", "orders"]);
    let refused = node.run(&["queue", "purge", "orders"]);
    assert!(!refused.status.success() && said(&refused).contains("is no queue"), "{}", said(&refused));
}

#[test]
fn workers_of_the_shell_do_each_record_once_and_what_they_give_up_is_kept_for_a_person() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start(directory.path());
    node.ok(&[
        "topic",
        "create",
        "jobs",
        "--queue",
        "--set",
        "queue.retry.ms=0",
        "--set",
        "queue.deliveries.max=2",
    ]);
    node.produce(&["jobs"], "one\ntwo\nthree\nbroken\nbad\n");
    assert_eq!(node.ok(&["queue", "take", "jobs", "--count", "2"]), "one\ntwo\n");
    let stats = node.json(&["queue", "stats", "jobs"]);
    assert_eq!((&stats["queues"][0]["ready"], &stats["queues"][0]["lent"]), (&3.into(), &0.into()));

    let done = directory.path().join("done");
    let command = format!(
        "read -r job; case $job in bad) exit 100;; broken) exit 1;; esac; echo \"$job\" >> {}",
        done.display()
    );
    node.ok(&["queue", "take", "jobs", "--idle", "2", "--exec", &command]);
    assert_eq!(std::fs::read_to_string(&done).unwrap(), "three\n");
    for _ in 0..600 {
        if node.json(&["queue", "stats", "jobs"])["queues"][0]["dead"] == 0 {
            break;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    let dead = node.ok(&["queue", "dead", "jobs"]);
    let mut dead: Vec<&str> = dead.lines().collect();
    dead.sort_unstable();
    assert_eq!(dead, ["bad", "broken"]);
    let refused = node.run(&["queue", "take", "nothing"]);
    assert!(said(&refused).contains("there is no topic nothing"), "{}", said(&refused));
}

#[test]
fn ten_times_the_disk_goes_through_a_queue_whose_workers_keep_up() {
    const DISK_MIB: u32 = 256;
    /// Records of a MiB together.
    const BURST: usize = 16;
    on_small_disk("ten_times_the_disk_goes_through_a_queue_whose_workers_keep_up", DISK_MIB, |disk| {
        let node = Node::start_with(&disk.join("data"), 1, &[]);
        node.ok(&["topic", "create", "jobs", "--queue"]);
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
            let client = Client::new(&node.addr.to_string(), Settings::default());
            let producer = client.producer(ProducerSettings::default()).unwrap();
            let mut worker = client.worker("jobs", WorkerSettings::default()).unwrap();
            let record = NewRecord::to("jobs").value(vec![7; (1 << 20) / BURST]);
            let (mut acked, mut done, mut refusals) = (0, 0, 0);
            while done < u64::from(10 * DISK_MIB) * BURST as u64 {
                for sent in [(); BURST].map(|()| producer.send(record.clone())) {
                    // A disk of memory is full in less time than it takes to free a segment.
                    if let Err(error) = sent.await {
                        refusals += 1;
                        assert!(error.code == Code::DiskFull && refusals < 1_000, "after {acked}: {error}");
                        tokio::time::sleep(Duration::from_millis(50)).await;
                    } else {
                        (acked, refusals) = (acked + 1, 0);
                    }
                }
                while done < acked {
                    let jobs = worker.next_all().await.unwrap();
                    assert!(jobs.iter().map(|job| job.offset.0).eq((done..).take(jobs.len())), "from {done}");
                    done += jobs.len() as u64;
                    worker.accept_all(jobs).await.unwrap();
                }
            }
        });
    });
}
