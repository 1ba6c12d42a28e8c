//! A test of the controller's log events for reassignments.

use crate::cluster::each;
use crate::cluster::nodes::ms;
use crate::common::log;
use flumen_io::IoBackend;
use flumen_model::NodeId;
use flumen_model::cluster::AdminOperation;

#[test]
fn the_controller_logs_reassignments_with_their_initiator() {
    each(1, |nodes| async move {
        nodes.create_filled("orders", -1, 60).await;
        nodes.let_join(3).await;
        nodes.run_operation(nodes.reassignment_of("orders", &[1, 2, 3]).await).await;
        log::capture();

        nodes.throttle(4, Some("1000")).await;
        nodes.admin_operation(nodes.reassignment_of("orders", &[4, 2, 3]).await).await.unwrap();
        nodes.backend.sleep(ms(1_000)).await;
        nodes.run_operation(nodes.reassignment_of("orders", &[]).await).await;
        nodes.throttle(4, None).await;
        // Not the controller: its successor would not know the initiator.
        let drained = if nodes.leaders().await.0 == Some(2) { NodeId(2) } else { NodeId(3) };
        nodes.run_operation(AdminOperation::Drain(drained)).await;

        let events = log::take().into_iter().filter(|line| !line.get("initiator").is_empty());
        let events = events
            .map(|line| ["message", "topic", "partition", "initiator"].map(|key| line.get(key)).join(" "));
        let expected = [
            "reassignment started orders 0 operator",
            "reassignment cancelled orders 0 operator",
            "reassignment started orders 0 drain",
            "reassignment completed orders 0 drain",
        ];
        assert_eq!(events.collect::<Vec<_>>(), expected);
    });
}
