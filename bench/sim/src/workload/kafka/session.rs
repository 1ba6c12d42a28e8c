//! The client side of a fetch session (KIP-227), as in the Java client: the first request lists all
//! partitions, later ones only changes, and any failure starts a new session.

use flumen_kafka::messages::fetch_request::{FetchPartition, ForgottenTopic};
use flumen_kafka::messages::{FetchRequest, FetchResponse};
use flumen_model::TopicId;
use std::collections::BTreeMap;

/// The session state that the node is known to have.
#[derive(Debug, Default)]
pub(super) struct FetchSession {
    id: i32,
    epoch: i32,
    named: BTreeMap<(TopicId, i32), FetchPartition>,
}

impl FetchSession {
    /// Turns a full request into an incremental one.
    pub(super) fn shorten(&mut self, mut request: FetchRequest) -> FetchRequest {
        let named = request.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|part| ((TopicId(topic.topic_id), part.partition), part.clone()))
        });
        let before = std::mem::replace(&mut self.named, named.collect());
        if self.epoch > 0 {
            request.topics.retain_mut(|topic| {
                let id = TopicId(topic.topic_id);
                topic.partitions.retain(|part| before.get(&(id, part.partition)) != Some(part));
                !topic.partitions.is_empty()
            });
            let gone = before.into_keys().filter(|part| !self.named.contains_key(part));
            let forgotten = gone.map(|(id, number)| {
                ForgottenTopic::default().with_topic_id(id.0).with_partitions(vec![number])
            });
            request = request.with_forgotten_topics_data(forgotten.collect());
        }
        request.with_session_id(self.id).with_session_epoch(self.epoch)
    }

    /// Updates the session after a response, or after none.
    pub(super) fn on_response(&mut self, response: Option<&FetchResponse>) {
        match response.filter(|response| response.error_code == 0 && response.session_id != 0) {
            Some(response) => (self.id, self.epoch) = (response.session_id, self.epoch + 1),
            None => *self = FetchSession::default(),
        }
    }
}
