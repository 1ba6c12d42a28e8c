//! Tests of calls to other nodes. A fake remote node records the first core's requests, and the tests
//! respond.

use crate::router::node::{Node, run};
use crate::router::{PROMPT, SECOND};
use bytes::Bytes;
use flumen_engine::Leadership;
use flumen_io::IoBackend;
use flumen_io::local::join2;
use flumen_io::mem::MemWorld;
use flumen_model::{Code, Error, NodeId, ProducerId, RaftGroupId, Result, ShardId};
use flumen_rpc::{AnyRequest, AnyResponse, CreateTopic, LeaderEpochs, Message, NewProducer};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

const HERE: (NodeId, ShardId) = (NodeId(1), ShardId(0));
const THERE: (NodeId, ShardId) = (NodeId(2), ShardId(0));

#[derive(Default)]
struct RemoteNode {
    requests: RefCell<Vec<(u64, AnyRequest)>>,
    is_gone: Cell<bool>,
}

impl RemoteNode {
    fn connect(node: &Node) -> Rc<RemoteNode> {
        let remote = Rc::new(RemoteNode::default());
        let far = remote.clone();
        node.router.connect_nodes(HERE.0, move |at, frame| {
            assert_eq!(at, THERE);
            if far.is_gone.get() {
                return Err(Error::new(Code::NotReady, "the node is unreachable"));
            }
            let (id, request) = AnyRequest::decode(frame.concat().into())?;
            far.requests.borrow_mut().push((id, request?));
            Ok(())
        });
        remote
    }

    /// Encodes a response to the latest request.
    fn response(&self, response: AnyResponse) -> Bytes {
        AnyResponse::encode(Ok(response), self.requests.borrow().last().unwrap().0).concat().into()
    }
}

fn lead(node: &Node, leader: Option<(NodeId, ShardId)>) {
    node.router.receive(
        0,
        Message::Leaderships(
            flumen_rpc::UpdateSource::Shard(ShardId(0)),
            vec![Leadership { raft_group: RaftGroupId::METADATA, leader, epoch: 9 }],
        ),
    );
}

fn topic() -> CreateTopic {
    CreateTopic { name: "t".into(), partitions: 1, replicas: -1, settings: Vec::new(), validate_only: false }
}

#[test]
fn a_request_that_may_have_been_executed_is_retried_only_if_idempotent() {
    run((1, 1, PROMPT), &MemWorld::new(), |node| async move {
        node.lead().await;
        let remote = RemoteNode::connect(&node);
        lead(&node, Some(THERE));
        let created = node.router.call_controller(topic());
        let producer = node.router.call_controller(NewProducer);
        assert_eq!(remote.requests.borrow().len(), 2, "both were sent, in order");
        node.router.fail_calls_to(THERE, true);
        assert_eq!(created.await.unwrap_err().code, Code::Timeout);
        let response = async {
            node.backend.sleep(SECOND).await;
            let response = remote.response(AnyResponse::NewProducer(ProducerId(7)));
            node.router.receive_response(THERE, response).unwrap();
        };
        assert_eq!(join2(producer, response).await.0, Ok(ProducerId(7)));
        let requests = remote.requests.borrow();
        let creations = requests.iter().filter(|(_, one)| matches!(one, AnyRequest::CreateTopic(_))).count();
        assert_eq!((creations, requests.len()), (1, 3));
    });
}

#[test]
fn an_unsent_request_goes_to_the_next_leader() {
    run((1, 1, PROMPT), &MemWorld::new(), |node| async move {
        node.lead().await;
        let remote = RemoteNode::connect(&node);
        remote.is_gone.set(true);
        lead(&node, Some(THERE));
        let elect = async {
            node.backend.sleep(SECOND).await;
            lead(&node, Some(HERE));
        };
        let (created, ()) = join2(node.router.call_controller(topic()), elect).await;
        assert_eq!(created, Ok(()));
    });
}

#[test]
fn without_a_leader_a_call_waits_a_few_seconds_and_fails_with_a_retriable_error() {
    run((1, 1, PROMPT), &MemWorld::new(), |node| async move {
        node.lead().await;
        RemoteNode::connect(&node);
        lead(&node, None);
        let began = node.backend.now();
        let refused = node.router.call_controller(topic()).await.unwrap_err();
        assert_eq!(refused.code, Code::NotReady);
        assert!((2 * SECOND..10 * SECOND).contains(&node.backend.now().since(began)));
    });
}

#[test]
fn a_response_must_come_from_the_called_shard_and_match_the_request() {
    run((1, 1, PROMPT), &MemWorld::new(), |node| async move {
        let remote = RemoteNode::connect(&node);
        let call = || node.router.call_node(THERE.0, THERE.1, LeaderEpochs(vec![RaftGroupId(17)]));
        let requests = call();
        let epochs = remote.response(AnyResponse::LeaderEpochs(vec![Ok(3)]));
        let unknown = (NodeId(3), ShardId(0));
        assert!(node.router.receive_response(unknown, epochs.clone()).is_err());
        node.router.receive_response(THERE, epochs.clone()).unwrap();
        assert_eq!(requests.await, Ok(vec![Ok(3)]));
        assert!(node.router.receive_response(THERE, epochs).is_err(), "the call is no longer pending");
        let requests = call();
        node.router.receive_response(THERE, remote.response(AnyResponse::CompleteFetch(()))).unwrap();
        let refused: Result<_> = requests.await;
        assert_eq!(refused.unwrap_err().code, Code::InvalidRequest);
    });
}
