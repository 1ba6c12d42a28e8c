//! DescribeUserScramCredentials and AlterUserScramCredentials (KIP-554). Clients send salted passwords, from
//! which the node derives the keys that it stores.

use super::{outcome, refusal, text};
use crate::context::RequestContext;
use bytes::Bytes;
use flumen_engine::security::{SecurityChange, User};
use flumen_io::IoBackend;
use flumen_kafka::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use flumen_kafka::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use flumen_kafka::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use flumen_kafka::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
};
use flumen_kafka::share::KafkaError;
use flumen_kafka::{Api, EncodedList, Header, StrBytes, codes, encode_reply};
use flumen_model::security::ScramMechanism;
use flumen_model::{Code, Error, Result};
use flumen_sasl::credential_from_salted_password;
use std::collections::BTreeMap;

const REPEATED: &str = "the request names the user more than once; send one request for each mechanism";

/// What an AlterUserScramCredentials request does to one user.
#[derive(Clone, Copy)]
enum Alteration<'a> {
    Delete(&'a ScramCredentialDeletion),
    Upsert(&'a ScramCredentialUpsertion),
    /// The request has several entries for the user. As in Kafka, none is applied.
    Repeated,
}

pub(super) async fn describe_users<B: IoBackend>(
    context: &RequestContext<B>,
    request: DescribeUserScramCredentialsRequest,
    header: Header,
) -> Result<Vec<Bytes>> {
    // Without security there are no users, which is no error in Kafka either.
    let authorized = if context.access.is_enabled() { authorize_user_admin(context, header) } else { Ok(()) };
    let (code, message) = outcome(header.api, &authorized);
    let response =
        DescribeUserScramCredentialsResponse::default().with_error_code(code).with_error_message(message);
    if authorized.is_err() {
        return Ok(vec![encode_reply(header, &response)?]);
    }
    let mut is_repeated = BTreeMap::<StrBytes, bool>::new();
    for (done, user) in request.users.into_iter().flatten().enumerate() {
        is_repeated.entry(user.name).and_modify(|is_repeated| *is_repeated = true).or_default();
        context.pace(done).await;
    }
    let view = context.view();
    let mut results = EncodedList::new(header);
    if is_repeated.is_empty() {
        for user in view.security().users() {
            context.push(&mut results, description_of(user)).await;
        }
    }
    for (name, is_repeated) in is_repeated {
        let refused = |code, message| {
            let result = DescribeUserScramCredentialsResult::default().with_user(name.clone());
            result.with_error_code(code).with_error_message(Some(StrBytes::from_static_str(message)))
        };
        let result = match view.security().user(&name) {
            _ if is_repeated => {
                refused(codes::DUPLICATE_RESOURCE, "the request names the user more than once")
            }
            None => refused(codes::RESOURCE_NOT_FOUND, "the user does not exist"),
            Some(user) => description_of(user),
        };
        context.push(&mut results, result).await;
    }
    results.finish(|results| response.clone().with_results(results))
}

pub(super) async fn alter_users<B: IoBackend>(
    context: &RequestContext<B>,
    request: AlterUserScramCredentialsRequest,
    header: Header,
) -> Result<Vec<Bytes>> {
    let deletions = request.deletions.iter().map(|one| (&one.name, Alteration::Delete(one)));
    let upsertions = request.upsertions.iter().map(|one| (&one.name, Alteration::Upsert(one)));
    let mut by_user = BTreeMap::new();
    for (done, (name, alteration)) in deletions.chain(upsertions).enumerate() {
        by_user.entry(name).and_modify(|known| *known = Alteration::Repeated).or_insert(alteration);
        context.pace(done).await;
    }
    let authorized = authorize_user_admin(context, header);
    let mut results = EncodedList::new(header);
    for (name, alteration) in by_user {
        let KafkaError(code, message) = match &authorized {
            Ok(()) => alter_user(context, name, alteration).await.err().unwrap_or_default(),
            Err(error) => refusal(header.api, error),
        };
        let result = AlterUserScramCredentialsResult::default().with_user(name.clone());
        context.push(&mut results, result.with_error_code(code).with_error_message(message.map(text))).await;
    }
    results.finish(|results| AlterUserScramCredentialsResponse::default().with_results(results))
}

async fn alter_user<B: IoBackend>(
    context: &RequestContext<B>,
    name: &str,
    alteration: Alteration<'_>,
) -> std::result::Result<(), KafkaError> {
    let to_kafka = |error: Error| refusal(Api::AlterUserScramCredentials, &error);
    let (upsert, delete) = match alteration {
        Alteration::Repeated => {
            return Err(KafkaError(codes::DUPLICATE_RESOURCE, Some(REPEATED.to_owned())));
        }
        Alteration::Delete(deletion) => (Vec::new(), vec![mechanism_of(deletion.mechanism)?]),
        Alteration::Upsert(ScramCredentialUpsertion {
            mechanism, iterations, salt, salted_password, ..
        }) => {
            let mechanism = mechanism_of(*mechanism)?;
            let iterations = u32::try_from(*iterations).unwrap_or(0);
            let credential = credential_from_salted_password(mechanism, salted_password, salt, iterations);
            (vec![credential.map_err(to_kafka)?], Vec::new())
        }
    };
    let change = SecurityChange::AlterUser { name: name.to_owned(), upsert, delete, must_be_new: false };
    change.check().map_err(to_kafka)?;
    context.access.change_security(context.router(), change).await.map(drop).map_err(to_kafka)
}

/// Without security the error is the one that clients raise themselves when a broker lacks the API.
fn authorize_user_admin<B: IoBackend>(context: &RequestContext<B>, header: Header) -> Result<()> {
    match context.access.is_enabled() {
        true => context.authorize_cluster(header.api),
        false => Err(Error::new(Code::Unsupported, "users are not enabled; start the nodes with --security")),
    }
}

fn mechanism_of(number: i8) -> std::result::Result<ScramMechanism, KafkaError> {
    u8::try_from(number).ok().and_then(ScramMechanism::from_number).ok_or_else(|| {
        let message = "the mechanism must be SCRAM-SHA-256 (1) or SCRAM-SHA-512 (2)";
        KafkaError(codes::UNSUPPORTED_SASL_MECHANISM, Some(message.to_owned()))
    })
}

fn description_of(user: &User) -> DescribeUserScramCredentialsResult {
    let credentials = user.credentials.iter().map(|credential| {
        CredentialInfo::default()
            .with_mechanism(credential.mechanism.number() as i8)
            .with_iterations(credential.iterations as i32)
    });
    DescribeUserScramCredentialsResult::default()
        .with_user(text(&user.name))
        .with_error_message(None)
        .with_credential_infos(credentials.collect())
}
