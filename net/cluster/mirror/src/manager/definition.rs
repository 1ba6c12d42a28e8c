//! A mirror's definition: its checks, an operator's changes, and the source's brokers that it remembers.

use super::client::SourceClient;
use super::patterns::compile;
use super::{Manager, acls, refusal};
use crate::api::{MirrorEdit, NewMirror};
use crate::source::{Source, parse_address, within};
use crate::{Context, advice};
use flumen_engine::metadata::{
    Command, Mirror, MirrorChange, MirrorId, MirrorOptions, MirrorPhase, MirrorSource,
};
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::node::topic::check_name;
use flumen_model::{Code, NodeId, Result};
use flumen_rpc::CONTROLLER;
use flumen_rpc::mirror::CheckSource;
use std::time::Duration;

/// The most servers or patterns of a mirror, and their total size.
const LIST_MAX: usize = 64;
const DEFINITION_BYTES_MAX: usize = 16 << 10;
const BROKERS_REMEMBERED_MAX: usize = 16;
const NODE_TIMEOUT: Duration = Duration::from_secs(30);

fn check(
    MirrorSource { servers, credentials, topics, groups }: &MirrorSource,
    options: &MirrorOptions,
) -> Result<()> {
    if !credentials.is_empty() && check_name("credentials", credentials).is_err() {
        return Err(refusal(
            "--source-credentials must be the name of a folder in each node's mirror_credentials, and not a \
             path",
        ));
    }
    if servers.is_empty() || topics.is_empty() {
        return Err(refusal("a mirror needs --from and --topics"));
    }
    let lists = [servers, topics, groups, &options.excluded_topics, &options.excluded_groups];
    if lists.iter().any(|list| list.len() > LIST_MAX)
        || lists.into_iter().flatten().map(String::len).sum::<usize>() > DEFINITION_BYTES_MAX
    {
        return Err(refusal(format!(
            "a mirror has at most {LIST_MAX} servers and patterns of each kind, of 16 KiB in all; use wider \
             patterns"
        )));
    }
    servers.iter().try_for_each(|server| parse_address(server).map(drop))?;
    lists[1..].iter().copied().flatten().try_for_each(|pattern| compile(pattern).map(drop))
}

/// A new mirror, without what only its source knows.
pub(super) fn define<B: IoBackend>(context: &Context<B>, new: &NewMirror) -> Result<Mirror> {
    let NewMirror { name, servers, credentials, topics, groups, excluded_topics, excluded_groups, .. } =
        new.clone();
    check_name("mirror", &name)?;
    let mirror = Mirror {
        id: MirrorId(context.backend().entropy()),
        name,
        source: MirrorSource { servers, credentials, topics, groups },
        source_cluster: String::new(),
        phase: MirrorPhase::Running,
        options: MirrorOptions {
            excluded_topics,
            excluded_groups,
            drops_deleted_groups: new.drop_deleted_groups,
            follows_acls: new.follow_acls,
            follows_users: new.follow_users,
            accepts_one_replica: new.accept_one_replica,
            ..MirrorOptions::default()
        },
        created_entries: Default::default(),
    };
    check(&mirror.source, &mirror.options)?;
    let create = Command::Mirror(Box::new(MirrorChange::Create(mirror.clone())));
    context.controller()?.metadata.with(|metadata| metadata.validate(&create)).map(|_| mirror)
}

/// Checks that a node can log in at a source.
pub(super) async fn check_node<B: IoBackend>(
    context: &Context<B>,
    node: NodeId,
    source: &MirrorSource,
) -> Result<()> {
    let call = context.router()?.call_node_with_reconnect(node, CONTROLLER, CheckSource(source.clone()));
    let result = timeout(context.backend(), NODE_TIMEOUT, call)
        .await
        .unwrap_or_else(|_| Err(refusal("it does not respond")));
    result.map_err(|error| within(format_args!("node {node}"), error))
}

/// Checks new servers or credentials. Servers that are down pass if another one responds.
async fn check_access<B: IoBackend>(context: &Context<B>, mirror: &Mirror) -> Result<()> {
    let source = Source::of(context, mirror);
    for server in &mirror.source.servers {
        if let Some(error) =
            source.connect(&parse_address(server)?).await.err().filter(|error| error.code != Code::NotReady)
        {
            return Err(error);
        }
    }
    let servers = mirror.source.servers.iter().chain(&mirror.options.brokers).cloned().collect();
    let all = MirrorSource { servers, ..mirror.source.clone() };
    source.connect_to_any().await?;
    for node in context.view()?.nodes().iter().filter(|node| !node.offline) {
        check_node(context, node.id, &all).await?;
    }
    Ok(())
}

/// Returns the warnings.
pub(super) async fn alter<B: IoBackend>(manager: &Manager<B>, edit: MirrorEdit) -> Result<Vec<String>> {
    fn set<T>(field: &mut T, value: Option<T>) {
        value.into_iter().for_each(|value| *field = value);
    }
    let context = &manager.context;
    let _turn = manager.take_turn().await?;
    let (old, mut new) = (manager.mirror()?, manager.mirror()?);
    if old.phase == MirrorPhase::Promoted {
        return Err(refusal(format!("mirror {} is promoted, and copies nothing any more", old.name)));
    }
    if edit.servers.is_some() {
        new.options.brokers.clear();
    }
    let changes_access = edit.servers.is_some() || edit.credentials.is_some();
    set(&mut new.source.servers, edit.servers);
    set(&mut new.source.credentials, edit.credentials);
    set(&mut new.source.topics, edit.topics);
    set(&mut new.source.groups, edit.groups);
    set(&mut new.options.excluded_topics, edit.excluded_topics);
    set(&mut new.options.excluded_groups, edit.excluded_groups);
    set(&mut new.options.drops_deleted_groups, edit.drop_deleted_groups);
    set(&mut new.options.follows_acls, edit.follow_acls);
    set(&mut new.options.follows_users, edit.follow_users);
    set(&mut new.options.accepts_one_replica, edit.accept_one_replica);
    check(&new.source, &new.options)?;
    let client = SourceClient::new(context, &new);
    let checked = async {
        if changes_access {
            Box::pin(check_access(context, &new)).await?;
        }
        if edit.follow_acls == Some(true) || edit.follow_users == Some(true) {
            acls::check_security(context)?;
            Box::pin(super::security::check_source(&client)).await?;
        }
        Ok(())
    };
    checked
        .await
        .map_err(|error: flumen_model::Error| refusal(format!("{}; nothing was changed", error.message)))?;
    context.change(MirrorChange::Alter(new.id, new.source, new.options)).await?;
    let unmatched =
        manager.unpromoted()?.into_iter().filter(|topic| !client.matches_topic(topic.name.as_str()));
    let warning = |name: &str| {
        format!(
            "{name} no longer matches, but is copied until it is promoted or deleted; {} in this cluster \
             discards the copy",
            advice::command("topic delete", &[name], "")
        )
    };
    Ok(super::status::shortened(unmatched.map(|topic| warning(topic.name.as_str())).collect()))
}

/// Stores the source's brokers whenever it has a new one, so that a restart does not depend on the bootstrap
/// servers.
pub(super) async fn remember_brokers<B: IoBackend>(manager: &Manager<B>) -> Result<()> {
    let Mirror { id, source, options, .. } = manager.mirror()?;
    let mut brokers = manager.client().source.addresses();
    let stored = brokers.iter().filter(|broker| options.brokers.contains(broker)).count();
    if !manager.context.has_options() || stored >= brokers.len().min(BROKERS_REMEMBERED_MAX) {
        return Ok(());
    }
    brokers.truncate(BROKERS_REMEMBERED_MAX);
    manager.context.change(MirrorChange::Alter(id, source, MirrorOptions { brokers, ..options })).await
}
