//! `flumen user`: users, their passwords, and super users.

mod client_folder;
mod password;

use super::acl::{self, AclRow, grants};
use super::quota::{self, QuotaRow};
use crate::args::user::{AddUserArgs, PasswordArgs, UserCommand};
use crate::print::table::{Align, Table};
use crate::print::{self, OutputFormat, escape};
use client_folder::ClientFolder;
use flumen_admin::node_client::NodeClient;
use flumen_client::Servers;
use flumen_model::security::{ANY_PRINCIPAL, Acl, AclFilter, QuotaName, name_of, principal_of};
use flumen_model::{Code, Error, Kind, Result};
use flumen_wire::node::*;
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::Path;

#[derive(Serialize, Default)]
struct UserRow {
    name: String,
    super_user: bool,
    /// Empty for a super user that logs in with a certificate or token.
    mechanisms: Vec<&'static str>,
}

#[derive(Serialize)]
struct UserList {
    users: Vec<UserRow>,
}

#[derive(Serialize)]
struct UserDetails {
    #[serde(flatten)]
    user: UserRow,
    acls: Vec<AclRow>,
    quotas: Vec<QuotaRow>,
}

/// The result of a subcommand that changes a user.
#[derive(Serialize, Default)]
struct UserChange {
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    super_user: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    directory: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    acls: Option<Vec<AclRow>>,
    /// Only with `--if-not-exists`.
    #[serde(skip_serializing_if = "Option::is_none")]
    created: Option<bool>,
}

/// `credentials` is the path of the caller's own client settings.
pub(super) fn run(
    command: &UserCommand,
    servers: &Servers,
    credentials: Option<&Path>,
    output: OutputFormat,
) -> Result<()> {
    let mut node_client = NodeClient::connect(servers)?;
    let folder =
        |name, args: &PasswordArgs| ClientFolder::locate(name, args.out.as_deref(), credentials, servers);
    let (change, event, acl_action) = match command {
        UserCommand::List => {
            output
                .print(&UserList { users: users(&mut node_client)?.into_values().collect() }, UserList::text);
            return Ok(());
        }
        UserCommand::Describe { principal } => {
            output.print(&describe(&mut node_client, principal)?, UserDetails::text);
            return Ok(());
        }
        UserCommand::Add(args) if args.if_not_exists && has_password(&mut node_client, &args.name)? => {
            let change =
                UserChange { name: args.name.clone(), created: Some(false), ..UserChange::default() };
            (change, "kept the password and rights of the existing user", "")
        }
        UserCommand::Add(args) => {
            check_is_new(&mut node_client, &args.name)?;
            (add(&mut node_client, args, &folder(&args.name, &args.password)?)?, "created user", "added")
        }
        UserCommand::Passwd { name, password } => {
            let folder = folder(name, password)?;
            (change_password(&mut node_client, name, password, &folder)?, "changed the password of", "")
        }
        UserCommand::Delete { name } => {
            let acls = Some(acl::rows(
                node_client.call_node(&DeleteUserRequest { name: name.clone() }).map_err(with_acl_hint)?.acls,
            ));
            (UserChange { name: name.clone(), acls, ..UserChange::default() }, "deleted user", "deleted")
        }
        UserCommand::Promote { name } => (set_super_user(&mut node_client, name, true)?, "promoted", ""),
        UserCommand::Demote { principal } => {
            (set_super_user(&mut node_client, name_of(principal), false)?, "demoted", "")
        }
    };
    output.print(&change, |change| change.text(event, acl_action));
    Ok(())
}

/// The users and super users, by name.
fn users(node_client: &mut NodeClient) -> Result<BTreeMap<String, UserRow>> {
    let reply = node_client.call_node(&ListUsersRequest {})?;
    let mut users = BTreeMap::new();
    for UserDescription { name, credentials } in reply.users {
        let mechanisms = credentials.iter().map(|(mechanism, _)| mechanism.name()).collect();
        users.insert(name.clone(), UserRow { name, super_user: false, mechanisms });
    }
    for name in reply.super_users.iter().map(|principal| name_of(principal).to_owned()) {
        users.entry(name.clone()).or_insert(UserRow { name, ..UserRow::default() }).super_user = true;
    }
    Ok(users)
}

fn has_password(node_client: &mut NodeClient, name: &str) -> Result<bool> {
    Ok(users(node_client)?.get(name).is_some_and(|user| !user.mechanisms.is_empty()))
}

fn check_is_new(node_client: &mut NodeClient, name: &str) -> Result<()> {
    if !has_password(node_client, name)? {
        return Ok(());
    }
    let message = format!(
        "user {name} already exists; `flumen acl add` gives it more rights, and `flumen user passwd` a new \
         password"
    );
    Err(Error::new(Code::UserExists, message))
}

fn unknown_user(name: &str) -> Error {
    Error::new(Code::UnknownUser, format!("user {name} does not exist; `flumen user list` shows all users"))
}

/// Whether a request that failed has certainly changed nothing. `UserExists` may come from a retry of a
/// request that succeeded.
fn had_no_effect(error: &Error) -> bool {
    matches!(error.kind(), Kind::Invalid | Kind::Full) && error.code != Code::UserExists
}

fn with_remedy(error: Error, remedy: &str) -> Error {
    Error::new(error.code, format!("{error}; {remedy}"))
}

fn with_acl_hint(error: Error) -> Error {
    let hint = "a user of Kerberos, a certificate or a token has only ACLs, which `flumen acl list` shows";
    if error.code == Code::UnknownUser { with_remedy(error, hint) } else { error }
}

/// Saves the password before the cluster learns of it, so that no failure leaves a user with a lost password.
fn add(node_client: &mut NodeClient, args: &AddUserArgs, folder: &ClientFolder) -> Result<UserChange> {
    let name = &args.name;
    let principal = principal_of(&args.name);
    let mut acls = grants::acls(&principal, &args.grants, &args.groups);
    acls.extend(grants::transactional(&principal, &args.transactional_ids));
    acls.iter().try_for_each(Acl::validate)?;
    let password = password::read_or_generate(args.password.password_file.as_deref())?;
    folder.create(&password)?;
    let request = AlterUserRequest {
        name: name.clone(),
        credentials: password::verifiers(&password),
        must_be_new: true,
    };
    node_client.call_node(&request).map_err(|error| {
        if had_no_effect(&error) {
            folder.remove();
            return error;
        }
        let remedy = format!(
            "the user may have been created with the password in {folder}: if `flumen user list` shows it, \
             grant its rights with `flumen acl add`, otherwise delete that folder and try again"
        );
        with_remedy(error, &remedy)
    })?;
    let unfinished = |step: &str, error| {
        with_remedy(
            error,
            &format!("the user and its settings in {folder} were created, so finish with `flumen {step}`"),
        )
    };
    if !acls.is_empty() {
        node_client
            .call_node(&CreateAclsRequest { acls: acls.clone() })
            .map_err(|error| unfinished("acl add", error))?;
        grants::warn_of_groups(&args.grants, &args.groups);
    }
    if args.is_super_user {
        set_super_user(node_client, name, true).map_err(|error| unfinished("user promote", error))?;
    } else if acls.is_empty() {
        print::note("note: the user was given no rights; grant them with `flumen acl add`");
    }
    Ok(UserChange {
        name: name.clone(),
        super_user: Some(args.is_super_user),
        directory: Some(folder.to_string()),
        acls: Some(acl::rows(acls)),
        created: args.if_not_exists.then_some(true),
    })
}

/// Keeps both passwords on disk until it is known which one is valid.
fn change_password(
    node_client: &mut NodeClient,
    name: &str,
    args: &PasswordArgs,
    folder: &ClientFolder,
) -> Result<UserChange> {
    if !has_password(node_client, name)? {
        return Err(unknown_user(name));
    }
    let password = password::read_or_generate(args.password_file.as_deref())?;
    let staged = folder.stage(&password)?;
    let unfinished = |error| {
        let path = staged.path().display();
        with_remedy(
            error,
            &format!("the new password may be in effect: repeat the command with --password-file {path}"),
        )
    };
    let credentials = password::verifiers(&password);
    match node_client.call_node(&AlterUserRequest { name: name.to_owned(), credentials, must_be_new: false })
    {
        Ok(_) => folder.write(&password).map_err(unfinished)?,
        Err(error) if had_no_effect(&error) => {
            staged.discard();
            return Err(error);
        }
        Err(error) => return Err(unfinished(error)),
    }
    staged.finish();
    Ok(UserChange { name: name.to_owned(), directory: Some(folder.to_string()), ..UserChange::default() })
}

fn set_super_user(node_client: &mut NodeClient, name: &str, is_super_user: bool) -> Result<UserChange> {
    // A misspelled name must not look like a successful demotion.
    if !is_super_user && !users(node_client)?.contains_key(name) {
        return Err(with_acl_hint(unknown_user(name)));
    }
    node_client.call_node(&SetSuperUserRequest { principal: principal_of(name), is_super_user })?;
    if is_super_user && matches!(has_password(node_client, name), Ok(false)) {
        print::note(
            "note: a ticket, a token or a certificate that a rule maps to this user can log in only if \
             kerberos_super_users, oauth_super_users or tls_super_users lists it",
        );
    }
    Ok(UserChange { name: name.to_owned(), super_user: Some(is_super_user), ..UserChange::default() })
}

/// Includes the ACLs for all users. A principal of a certificate or token is known only by its ACLs and
/// quotas.
fn describe(node_client: &mut NodeClient, principal: &str) -> Result<UserDetails> {
    let name = name_of(principal);
    let user = users(node_client)?.remove(name);
    let mut acls_of = |principal: &str| {
        let filter = AclFilter { principal: Some(principal.to_owned()), ..AclFilter::default() };
        node_client.call_node(&ListAclsRequest { filter }).map(|reply| reply.acls)
    };
    let own = acls_of(principal)?;
    let shared = acls_of(ANY_PRINCIPAL)?;
    let mut quotas = node_client.call_node(&ListQuotasRequest {})?.quotas;
    quotas.retain(|quota| matches!(&quota.entity.user, Some(QuotaName::Named(user)) if user == name));
    if user.is_none() && own.is_empty() && quotas.is_empty() {
        return Err(unknown_user(name));
    }
    Ok(UserDetails {
        user: user.unwrap_or(UserRow { name: name.to_owned(), ..UserRow::default() }),
        acls: acl::rows([own, shared].concat()),
        quotas: quota::rows(quotas),
    })
}

fn user_table(users: &[UserRow]) -> String {
    let mut table = Table::new(&["USER", "SUPER USER", "PASSWORD"].map(|title| (title, Align::Left)));
    for user in users {
        let mechanisms = if user.mechanisms.is_empty() { "-".to_owned() } else { user.mechanisms.join(", ") };
        table.row([user.name.clone(), if user.super_user { "yes" } else { "no" }.to_owned(), mechanisms]);
    }
    table.to_string()
}

impl UserList {
    fn text(&self) -> String {
        user_table(&self.users)
    }
}

impl UserDetails {
    fn text(&self) -> String {
        let mut parts = vec![user_table(std::slice::from_ref(&self.user))];
        parts.extend((!self.acls.is_empty()).then(|| acl::table(&self.acls)));
        parts.extend((!self.quotas.is_empty()).then(|| quota::table(&self.quotas)));
        parts.join("\n")
    }
}

impl UserChange {
    fn text(&self, event: &str, acl_action: &str) -> String {
        let role = if self.super_user == Some(true) { ", a super user" } else { "" };
        let mut text = format!("{event} {}{role}\n", escape::line(&self.name));
        text.extend(self.acls.as_ref().map(|acls| acl::summary(acl_action, acls)));
        if let Some(directory) = &self.directory {
            text += &format!("wrote the password and client settings to {}\n", escape::line(directory));
        }
        text
    }
}
