//! `flumen mirror`: creates, observes and promotes mirrors.

mod text;
mod verify;

use crate::args::mirror::{MirrorCommand, MirrorFlag};
use crate::exit::Exit;
use crate::print::{self, OutputFormat};
use flumen_admin::health::{self, Check};
use flumen_admin::node_client::{self, NodeClient, connect};
use flumen_admin::{credentials, escape, mirrors};
use flumen_client::{Servers, Settings};
use flumen_mirror::api::{MirrorEdit, NewMirror, Operation, Response};
use flumen_model::{Code, Error, Result};
use serde_json::json;
use std::time::Duration;

/// The controller reads every topic and group of the source for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(600);
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

fn trimmed(servers: &[String]) -> Vec<String> {
    servers.iter().map(|server| server.trim().to_owned()).collect()
}

/// The new value of a flag of `alter`; `None` keeps the old one.
fn edited<T: Default + PartialEq>(value: T, flag: MirrorFlag, unset: &[MirrorFlag]) -> Result<Option<T>> {
    match (value != T::default(), unset.contains(&flag)) {
        (true, true) => {
            Err(Error::new(Code::InvalidRequest, "a flag is both set and named by --unset; choose one"))
        }
        (is_set, is_unset) => Ok((is_set || is_unset).then_some(value)),
    }
}

fn operation(command: MirrorCommand) -> Result<Operation> {
    Ok(match command {
        MirrorCommand::Create {
            name,
            from,
            topics,
            groups,
            exclude_topics,
            exclude_groups,
            source_credentials,
            acls,
            standby,
            dry_run,
            ..
        } => Operation::Create(NewMirror {
            name,
            servers: trimmed(&from),
            credentials: source_credentials.unwrap_or_default(),
            topics,
            groups,
            acls,
            dry_run,
            excluded_topics: exclude_topics,
            excluded_groups: exclude_groups,
            drop_deleted_groups: standby.drop_deleted_groups,
            follow_acls: standby.follow_acls,
            follow_users: standby.follow_users,
            accept_one_replica: standby.accept_one_replica,
        }),
        MirrorCommand::Alter {
            name,
            from,
            topics,
            groups,
            exclude_topics,
            exclude_groups,
            source_credentials,
            standby,
            unset,
        } => Operation::Alter(MirrorEdit {
            name,
            servers: Some(trimmed(&from)).filter(|servers| !servers.is_empty()),
            credentials: edited(
                source_credentials.unwrap_or_default(),
                MirrorFlag::SourceCredentials,
                &unset,
            )?,
            topics: Some(topics).filter(|topics| !topics.is_empty()),
            groups: edited(groups, MirrorFlag::Groups, &unset)?,
            excluded_topics: edited(exclude_topics, MirrorFlag::ExcludeTopics, &unset)?,
            excluded_groups: edited(exclude_groups, MirrorFlag::ExcludeGroups, &unset)?,
            drop_deleted_groups: edited(standby.drop_deleted_groups, MirrorFlag::DropDeletedGroups, &unset)?,
            follow_acls: edited(standby.follow_acls, MirrorFlag::FollowAcls, &unset)?,
            follow_users: edited(standby.follow_users, MirrorFlag::FollowUsers, &unset)?,
            accept_one_replica: edited(standby.accept_one_replica, MirrorFlag::AcceptOneReplica, &unset)?,
        }),
        MirrorCommand::Verify { name, topics } => Operation::Verify { name, topics, from: None },
        MirrorCommand::List => Operation::List,
        MirrorCommand::Status { name } => Operation::Status { name },
        MirrorCommand::Acls { name, dry_run } => Operation::Acls { name, dry_run },
        MirrorCommand::Adopt { name, all } => Operation::Adopt { name, all },
        MirrorCommand::Pause { name } => Operation::Pause { name },
        MirrorCommand::Resume { name, topics, accept_loss } => {
            Operation::Resume { name, topics, accept_loss }
        }
        MirrorCommand::Promote { name, topics, dry_run: true, .. } => {
            Operation::CheckPromotion { name, topics }
        }
        MirrorCommand::Promote { name, topics, accept_loss, dry_run: false } => {
            Operation::Promote { name, topics, accept_loss }
        }
        MirrorCommand::Delete { name, accept_loss } => Operation::Delete { name, accept_loss },
    })
}

/// `--from` takes a list with commas, so operators write one for the topics too.
fn warn_of_commas<'a>(patterns: impl Iterator<Item = &'a String>) {
    // A repetition such as `{1,3}` has a comma too.
    for pattern in patterns.filter(|pattern| pattern.contains(',') && !pattern.contains(['{', '['])) {
        print::note(&format!(
            "warning: the pattern {} has a comma, which no topic name has; separate names with `|`, or repeat the flag",
            escape::line(pattern)
        ));
    }
}

fn failed_if(has_problem: bool) -> Exit {
    if has_problem { Exit::Retry } else { Exit::Ok }
}

fn warn(response: &Response) {
    if !response.promoted_with_loss.is_empty() {
        let topics = response.promoted_with_loss.join(", ");
        print::note(&format!(
            "warning: these topics may lack records of the source, so their offsets continue after a gap: \
             {topics}"
        ));
    }
    response.warnings.iter().for_each(|warning| print::note(&format!("warning: {}", escape::line(warning))));
}

pub(super) fn run(command: &MirrorCommand, servers: &Servers, output: OutputFormat) -> Result<Exit> {
    let operation = operation(command.clone())?;
    if let MirrorCommand::Create { topics, exclude_topics, .. }
    | MirrorCommand::Alter { topics, exclude_topics, .. } = command
    {
        warn_of_commas(topics.iter().chain(exclude_topics));
    }
    let connect_any = || match operation.is_read_only() {
        true => NodeClient::connect(servers),
        false => {
            let settings = Settings { request_timeout: REQUEST_TIMEOUT, ..node_client::settings() };
            NodeClient::connect_as(servers, settings, credentials::security(), RETRY_TIMEOUT)
        }
    };
    if let Operation::Verify { name, topics, .. } = &operation {
        return verify::run(&connect_any, name, topics, output).map(failed_if);
    }
    let mut client = connect_any()?;
    let waiting = print::progress::waiting("waiting for the controller");
    let response = mirrors::call(&mut client, &operation);
    waiting.finish_and_clear();
    let mut response = response?;
    if let Operation::CheckPromotion { .. } = operation {
        // The promotion would also succeed with a cluster that cannot serve its records.
        let verdict = health::check(client.server(), Check::Healthy, &connect, false)?;
        let of_store = verdict.warnings.iter().filter(|warning| warning.contains("`flumen tiering status`"));
        response
            .warnings
            .extend(verdict.problems.iter().chain(of_store).map(|text| format!("this cluster: {text}")));
        let Response { blockers, warnings, losses, .. } = &response;
        output.print(&json!({ "blockers": blockers, "warnings": warnings, "losses": losses }), |_| {
            text::promotion(&response)
        });
        return Ok(failed_if(!blockers.is_empty() || !losses.is_empty()));
    }
    warn(&response);
    let plan = response.plan.unwrap_or_default();
    match operation {
        Operation::List => output.print(&json!({ "mirrors": response.mirrors }), |_| {
            text::table("MIRROR", response.mirrors.iter().map(|one| (&one.name, &one.progress)))
        }),
        Operation::Create(new) => output.print(&plan, |plan| text::plan(plan, &new)),
        Operation::Acls { dry_run, .. } => {
            output.print(&json!({ "acls": plan.acls }), |_| match plan.acls.is_empty() {
                true => "no ACL is missing\n".to_owned(),
                false => text::acls(&plan, dry_run).trim_start().to_owned(),
            })
        }
        Operation::Adopt { name, all } => output
            .print(&response.adoption.unwrap_or_default(), |adoption| text::adoption(adoption, &name, all)),
        Operation::Delete { name, .. } => {
            output.print(&json!({ "deleted": name }), |_| format!("deleted mirror {name}; its topics stay\n"))
        }
        Operation::Alter(_) => output.print(&response.mirrors.pop().unwrap_or_default(), text::definition),
        _ => output.print(&response.mirrors.pop().unwrap_or_default(), text::status),
    }
    Ok(failed_if(matches!(command, MirrorCommand::Create { check: true, .. }) && !plan.problems.is_empty()))
}
