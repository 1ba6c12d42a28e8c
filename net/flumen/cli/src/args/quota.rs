//! Arguments of `flumen quota`.

use super::acl::principal;
use super::values::rate;
use clap::{ArgGroup, Args, Subcommand};
use flumen_model::security::{QuotaEntity, QuotaName, WILDCARD, name_of};

/// `flumen quota …`
#[derive(Subcommand, Clone, Debug)]
pub enum QuotaCommand {
    /// Limit the bytes per second that a user or client id may produce or consume on each node.
    #[command(after_help = "\
All connections of the user or client id share the rate. A client over its quota is slowed down, and gets no
errors. The most specific quota applies: user and client id, then user, then default user, then client id.

Examples:
  flumen quota set --user app --produce 10MB --consume 20MB
  flumen quota set --default-user --produce 1MB
  flumen quota set --user app --client-id backfill --consume 5MB")]
    #[command(group = ArgGroup::new("rates").required(true).multiple(true).args(["produce", "consume"]))]
    Set {
        #[command(flatten)]
        entity: EntityArgs,
        /// The produce rate, such as 10MB.
        #[arg(long, value_name = "BYTES", value_parser = rate)]
        produce: Option<u64>,
        /// The consume rate, such as 10MB.
        #[arg(long, alias = "fetch", value_name = "BYTES", value_parser = rate)]
        consume: Option<u64>,
    },
    /// List all quotas.
    List,
    /// Remove the quotas of a user or client id.
    #[command(after_help = "\
Examples:
  flumen quota delete --user app
  flumen quota delete --default-user --produce")]
    Delete {
        #[command(flatten)]
        entity: EntityArgs,
        /// Remove only the produce quota.
        #[arg(long)]
        produce: bool,
        /// Remove only the consume quota.
        #[arg(long, alias = "fetch")]
        consume: bool,
    },
}

/// The clients that a quota applies to.
#[derive(Args, Clone, Debug)]
#[group(required = true, multiple = true)]
pub struct EntityArgs {
    /// A user, or a certificate's subject such as CN=app.
    #[arg(long, value_name = "NAME", value_parser = user)]
    user: Option<String>,
    /// Each user that has no quota of its own.
    #[arg(long, conflicts_with = "user")]
    default_user: bool,
    /// A client id.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Each client id that has no quota of its own.
    #[arg(long, conflicts_with = "client_id")]
    default_client_id: bool,
}

impl EntityArgs {
    pub fn entity(&self) -> QuotaEntity {
        let component = |name: &Option<String>, is_default: bool| {
            name.clone().map(QuotaName::Named).or(is_default.then_some(QuotaName::Default))
        };
        QuotaEntity {
            user: component(&self.user, self.default_user),
            client_id: component(&self.client_id, self.default_client_id),
        }
    }
}

fn user(text: &str) -> Result<String, String> {
    match name_of(&principal(text)?) {
        WILDCARD => Err("quotas have no wildcard; use --default-user".to_owned()),
        name => Ok(name.to_owned()),
    }
}
