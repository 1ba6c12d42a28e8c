//! Transaction metrics. They are 0 on all nodes but the coordinator.

use super::{Family, Labels, Value};
use flumen_node::{CoreReport, TransactionMetrics};
use prometheus_client::registry::Unit;

pub(super) fn families(cores: &[CoreReport]) -> Vec<Family> {
    let metrics = cores.iter().find_map(|core| core.transactions.as_ref());
    let one = |name, unit, help, value: fn(&TransactionMetrics) -> Value| Family {
        name,
        unit,
        help,
        rows: Vec::from_iter(metrics.map(|of| (Labels::new(), value(of)))),
    };
    vec![
        one("transactional_ids", None, "Transactional ids", |of| Value::Gauge(of.ids)),
        one(
            "transactions_open",
            None,
            "Transactions that are ongoing, or whose markers are being written",
            |of| Value::Gauge(of.open),
        ),
        one("transaction_oldest_open", Some(Unit::Seconds), "Age of the oldest open transaction", |of| {
            Value::Seconds(of.oldest.as_secs_f64())
        }),
    ]
}
