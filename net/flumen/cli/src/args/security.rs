//! Arguments of `flumen security`.

use super::security_mode::ModeCommand;
use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use flumen_config::units::path;
use std::path::PathBuf;

/// `flumen security …`
#[derive(Subcommand, Clone, Debug)]
pub enum SecurityCommand {
    /// Create the files of a secured cluster: a CA, a folder for each node, and the admin's client settings.
    Init(InitArgs),
    /// Issue or renew the certificate of a node or a client.
    Cert(CertArgs),
    /// Replace the CA of a running cluster, in three steps.
    RotateCa(RotateCaArgs),
    /// Replace the peer secret of a running cluster, in three steps.
    RotateSecret(RotateArgs),
    #[command(flatten)]
    Mode(ModeCommand),
}

/// `flumen security init`
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Writes DIR/ca.pem, a folder DIR/HOST for each node, and DIR/admin with the super user's password and client
settings. It never overwrites a file. Copy only DIR/HOST to each node, and keep DIR itself private: it holds
the CA's key.

Examples:
  flumen security init secure --hosts localhost
  flumen security init secure --hosts node1.example,node2.example,10.0.0.3
  flumen security init secure --hosts node1.example --ca company-ca.pem")]
pub struct InitArgs {
    /// The output directory.
    #[arg(value_name = "DIR", value_parser = path)]
    pub directory: PathBuf,
    /// The host name or IP address at which clients reach each node, comma-separated.
    #[arg(long, required = true, value_delimiter = ',', value_name = "HOSTS")]
    pub hosts: Vec<String>,
    /// Further host names or IP addresses for every node's certificate, such as a load balancer's.
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    pub alt_names: Vec<String>,
    /// Trust the CAs in this PEM file instead of creating one. Without --ca-key, you add cert.pem and key.pem
    /// to each node's folder.
    #[arg(long, value_name = "FILE", value_parser = path)]
    pub ca: Option<PathBuf>,
    /// Issue the certificates with this private key of a CA in --ca. It is copied to DIR.
    #[arg(long, value_name = "FILE", value_parser = path, requires = "ca")]
    pub ca_key: Option<PathBuf>,
    /// The validity of the node certificates in days [default: 3650].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub days: Option<u32>,
}

/// `flumen security cert`
#[derive(Args, Clone, Debug)]
#[command(
    group = ArgGroup::new("holder").required(true),
    after_help = "\
A renewed node certificate has a new key and keeps its names. A running node loads it without a restart. A
client's principal is User:CN=NAME, and it has no rights until you add ACLs.

Examples:
  flumen security cert secure --client billing
  flumen security cert secure --host node4.example --alt-names 10.0.0.4"
)]
pub struct CertArgs {
    /// The directory that `flumen security init` wrote.
    #[arg(value_name = "DIR", value_parser = path)]
    pub directory: PathBuf,
    /// Write a client certificate and client settings to DIR/NAME.
    #[arg(long, value_name = "NAME", group = "holder")]
    pub client: Option<String>,
    /// Add the node folder DIR/HOST, or renew its certificate.
    #[arg(long, value_name = "HOST", group = "holder")]
    pub host: Option<String>,
    /// Further host names or IP addresses for the node's certificate, comma-separated.
    #[arg(long, value_delimiter = ',', value_name = "NAMES", conflicts_with = "client")]
    pub alt_names: Vec<String>,
    /// The validity in days [default: 3650 for a node, 730 for a client].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub days: Option<u32>,
}

/// A step of a rotation. An interrupted one can be repeated.
#[derive(ValueEnum, serde::Serialize, Clone, Copy, Debug, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum RotationStep {
    /// Accept the new one beside the old one.
    Begin,
    /// Use the new one.
    Switch,
    /// Stop accepting the old one.
    Finish,
}

/// `flumen security rotate-secret`
#[derive(Args, Clone, Debug)]
pub struct RotateArgs {
    /// The directory that `flumen security init` wrote.
    #[arg(value_name = "DIR", value_parser = path)]
    pub directory: PathBuf,
    /// The step. Copy the folders that it changes to their machines before you run the next.
    pub step: RotationStep,
}

/// `flumen security rotate-ca`
#[derive(Args, Clone, Debug)]
pub struct RotateCaArgs {
    #[command(flatten)]
    pub rotation: RotateArgs,
    /// With begin: change to the CAs in this PEM file instead of creating one. Without --ca-key, you replace
    /// the certificates yourself after switch.
    #[arg(long, value_name = "FILE", value_parser = path)]
    pub ca: Option<PathBuf>,
    /// With begin: the private key of a CA in --ca. It is copied to DIR.
    #[arg(long, value_name = "FILE", value_parser = path, requires = "ca")]
    pub ca_key: Option<PathBuf>,
    /// Also update this client folder, which is outside DIR. Repeat it with each step.
    #[arg(long = "client-folder", value_name = "FOLDER", value_parser = path)]
    pub client_folders: Vec<PathBuf>,
    /// With switch: the validity of the new certificates in days [default: 3650 for a node, 730 for a
    /// client].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub days: Option<u32>,
}
