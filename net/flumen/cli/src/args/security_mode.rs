//! Arguments of the `flumen security` subcommands that show and set the security mode.

use clap::Subcommand;

/// `flumen security status|observe|enforce|off`
#[derive(Subcommand, Clone, Copy, Debug)]
pub enum ModeCommand {
    /// Show the security mode, each node's certificate expiry, and the clients that enforce would refuse.
    Status,
    /// Admit all clients, and record those that enforce would refuse.
    Observe,
    /// Require TLS and a login, and deny whatever no ACL allows.
    #[command(after_help = "\
Checks every node first, at its native address. Exits with 75, and changes nothing, while a connected client
would be refused or a node is unreachable. Every node must run with --security. `flumen security observe`
undoes it.

Examples:
  flumen security enforce
  flumen security enforce --force")]
    Enforce {
        /// Enforce even if connected clients are refused, or a node is unreachable.
        #[arg(long)]
        force: bool,
    },
    /// Admit all clients, and record nothing. Users, ACLs and quotas are kept.
    Off,
}
