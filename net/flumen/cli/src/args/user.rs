//! Arguments of `flumen user`.

use super::acl::{self, GrantArgs};
use clap::{ArgGroup, Args, Subcommand};
use flumen_config::units::path;
use flumen_model::security::{ANONYMOUS, ANY_PRINCIPAL, name_of};
use std::path::PathBuf;

/// `flumen user …`
#[derive(Subcommand, Clone, Debug)]
pub enum UserCommand {
    /// Create a user with a password, its ACLs, and a folder with its client settings.
    #[command(alias = "create")]
    Add(AddUserArgs),
    /// List the users and super users.
    List,
    /// Show a user's login mechanisms, ACLs and quotas.
    Describe {
        /// The user, or a certificate's subject such as CN=app.
        #[arg(value_name = "NAME", value_parser = acl::principal)]
        principal: String,
    },
    /// Change a user's password, and rewrite the client settings in its folder.
    #[command(after_help = "\
The old password stops working at once. Open connections stay; `flumen user delete` closes them.

Examples:
  flumen user passwd app
  flumen user passwd app --password-file new-password --out app-2")]
    Passwd {
        /// The user.
        #[arg(value_parser = user_name)]
        name: String,
        #[command(flatten)]
        password: PasswordArgs,
    },
    /// Delete a user with its quotas and the ACLs that allow it something, and close its connections.
    Delete {
        /// The user.
        #[arg(value_parser = user_name)]
        name: String,
    },
    /// Make a user a super user, which may do everything whatever the ACLs say.
    #[command(after_help = "\
Examples:
  flumen user promote alice
  flumen user promote CN=backup")]
    Promote {
        /// The user, or a certificate's subject such as CN=app.
        #[arg(value_name = "NAME", value_parser = user_name)]
        name: String,
    },
    /// Make a super user an ordinary user. The last super user cannot be demoted.
    Demote {
        /// The user, or a certificate's subject such as CN=app.
        #[arg(value_name = "NAME", value_parser = acl::principal)]
        principal: String,
    },
}

/// `flumen user add`
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Generates a password, and writes it to a new folder with settings for `flumen --credentials`, Java and \
librdkafka. An existing user or folder is never changed. A topic or group may be a name, a prefix \
such as 'orders-*', or '*' for all.

Examples:
  flumen user add app --produce orders --read payments --group billing
  flumen user add worker --read jobs --group jobs
  flumen user add reports --read 'orders-*' --group 'reports-*'
  flumen user add alice --super --password-file alice.txt --out alice")]
#[command(group = ArgGroup::new("reader").multiple(true).args(["read", "consume"]))]
pub struct AddUserArgs {
    /// The user's name.
    #[arg(value_parser = user_name)]
    pub name: String,
    #[command(flatten)]
    pub grants: GrantArgs,
    /// Allow this consumer group or subscription. '*' allows all.
    #[arg(long = "group", value_name = "GROUP", value_parser = acl::name_pattern, requires = "reader")]
    pub groups: Vec<acl::NamePattern>,
    /// With --produce, allow transactions under this transactional id, or prefix such as 'billing-*'.
    #[arg(long = "transactional-id", value_name = "ID", value_parser = acl::name_pattern)]
    #[arg(requires = "produce")]
    pub transactional_ids: Vec<acl::NamePattern>,
    /// Make it a super user, which may do everything.
    #[arg(long = "super")]
    pub is_super_user: bool,
    /// Succeed if the user exists, and leave its password and rights unchanged.
    #[arg(long)]
    pub if_not_exists: bool,
    #[command(flatten)]
    pub password: PasswordArgs,
}

/// Where a password comes from, and where it is written.
#[derive(Args, Clone, Debug)]
pub struct PasswordArgs {
    /// Read the password from this file, or from standard input with - [default: generate one].
    #[arg(long, value_name = "FILE", value_parser = path)]
    pub password_file: Option<PathBuf>,
    /// The folder for the user's client settings [default: NAME, beside the folder of --credentials].
    #[arg(long, value_name = "DIR", value_parser = path)]
    pub out: Option<PathBuf>,
}

/// Parses the name of one user, with or without `User:`.
fn user_name(text: &str) -> Result<String, String> {
    match acl::principal(text)?.as_str() {
        ANY_PRINCIPAL | ANONYMOUS => {
            Err("must be one user; * and ANONYMOUS are reserved for ACLs".to_owned())
        }
        principal => Ok(name_of(principal).to_owned()),
    }
}
