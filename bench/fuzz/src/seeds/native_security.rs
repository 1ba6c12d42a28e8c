//! Seeds for the native protocol's security messages.

use super::{Seed, seed};
use bytes::BytesMut;
use flumen_model::security::*;
use flumen_wire::fuzz_targets::selector;
use flumen_wire::node::*;
use flumen_wire::{Empty, FRAME_HEADER_BYTES, Request, encode_reply};

pub(super) fn seeds() -> Vec<Seed> {
    let acls = vec![Acl::allow("U:a", Operation::Read, ResourceType::Topic, "t")];
    let filter = AclFilter {
        resource_name: Some("t".into()),
        operation: Some(Operation::Read),
        ..AclFilter::default()
    };
    let credential = ScramCredential {
        mechanism: ScramMechanism::Sha256,
        iterations: 4096,
        salt: vec![1],
        stored_key: vec![2],
        server_key: vec![3],
    };
    let entity =
        QuotaEntity { user: Some(QuotaName::Named("a".into())), client_id: Some(QuotaName::Default) };
    let login = AuthenticateReply { token: vec![3].into(), is_complete: true, session_lifetime_ms: 9 };
    [
        pair(&AuthenticateRequest { mechanism: "m".into(), token: vec![1, 2].into() }, &login),
        pair(
            &AlterUserRequest { name: "a".into(), credentials: vec![credential], must_be_new: true },
            &Empty,
        ),
        pair(&CreateAclsRequest { acls: acls.clone() }, &Empty),
        pair(&DeleteAclsRequest { filter }, &AclsReply { acls }),
        pair(&AlterQuotaRequest { entity, rates: vec![(QuotaKind::Fetch, Some(7))] }, &Empty),
    ]
    .concat()
}

fn pair<R: Request>(request: &R, reply: &R::Reply) -> [Seed; 2] {
    let mut request_body = BytesMut::new();
    let mut reply_frame = BytesMut::new();
    request.put(&mut request_body);
    encode_reply::<R>(1, reply, &mut reply_frame);
    [("request", &request_body[..]), ("reply", &reply_frame[FRAME_HEADER_BYTES..])].map(|(target, body)| {
        seed(target, R::KIND.name().to_lowercase(), [&[selector(R::KIND)], body].concat())
    })
}
