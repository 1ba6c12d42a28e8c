//! `flumen security cert`: issues or renews a certificate in a directory that `flumen security init` wrote.

use super::client_files::{self, ClientProfile, Login};
use super::folder::{self, ADMIN_VERIFIERS, CA, CA_KEY, CERTIFICATE, PASSWORD, PEER_SECRET};
use super::names;
use super::node_files::{ClusterFiles, NodeReport};
use crate::args::security::CertArgs;
use crate::print::OutputFormat;
use crate::print::shell_word;
use flumen_model::{Code, Error, Result, UnixMillis};
use flumen_tls::issue::Authority;
use flumen_tls::{CertificateInfo, Pem};
use serde::Serialize;
use std::fs;
use std::path::Path;

#[derive(Serialize)]
struct ClientReport {
    name: String,
    principal: String,
    directory: String,
    expires_ms: i64,
}

pub(super) fn run(args: &CertArgs, now: UnixMillis, output: OutputFormat) -> Result<()> {
    match (&args.host, &args.client) {
        (Some(host), _) => output.print(&node(args, host, now)?, node_text),
        (None, name) => output.print(&client(args, name.as_deref().unwrap_or_default(), now)?, client_text),
    }
    Ok(())
}

fn node(args: &CertArgs, host: &str, now: UnixMillis) -> Result<NodeReport> {
    names::check_host(host)?;
    args.alt_names.iter().try_for_each(|name| names::check_alt_name(name.trim()))?;
    let cluster = load(args)?;
    let path = args.directory.join(host);
    if path.join(client_files::PROFILE).exists() {
        return Err(refused(format!("{} is a client's folder; use another host name", path.display())));
    }
    if cluster.authority.is_none() && path.join(CERTIFICATE).exists() {
        return Err(no_ca_key(&args.directory));
    }
    cluster.write_node(&args.directory, host, &args.alt_names, now)
}

fn client(args: &CertArgs, name: &str, now: UnixMillis) -> Result<ClientReport> {
    names::check_client(name)?;
    let cluster = load(args)?;
    let path = args.directory.join(name);
    if path.join(PASSWORD).exists() {
        return Err(refused(format!(
            "{} holds the settings of a user with a password; choose another name, or move that folder",
            path.display()
        )));
    }
    let issued = cluster.authority.ok_or_else(|| no_ca_key(&args.directory))?.client(name, now)?;
    let info = CertificateInfo::from_pem(&Pem::new(CERTIFICATE, issued.certificate.as_str()))?;
    let profile = ClientProfile {
        ca: Some(&Pem::new(CA, cluster.ca)),
        servers: &servers(&args.directory),
        login: Login::Certificate(&issued),
    };
    client_files::write(&path, &profile)?;
    Ok(ClientReport {
        name: name.to_owned(),
        principal: format!("User:{}", info.subject),
        directory: path.display().to_string(),
        expires_ms: info.not_after.0,
    })
}

fn load(args: &CertArgs) -> Result<ClusterFiles> {
    let read = |name: &str| {
        let path = args.directory.join(name);
        folder::read_text(&path).map_err(|error| {
            refused(format!(
                "failed to read {}: {error}; pass the directory that `flumen security init` wrote",
                path.display()
            ))
        })
    };
    let peer_secret = read(PEER_SECRET)?;
    let admin_verifiers = read(ADMIN_VERIFIERS)?;
    let ca = Pem::read(&args.directory.join(CA))?;
    let key = args.directory.join(CA_KEY);
    if args.directory.join(CERTIFICATE).exists() && !key.exists() {
        return Err(refused(format!(
            "{} is a node's folder; pass the directory that `flumen security init` wrote",
            args.directory.display()
        )));
    }
    let authority = key.exists().then(|| Authority::load(&ca, &Pem::read(&key)?)).transpose()?;
    Ok(ClusterFiles {
        ca: ca.certificates_only()?,
        authority: authority.map(|authority| authority.with_validity_days(args.days)),
        peer_secret,
        admin_verifiers,
    })
}

/// The native addresses of the nodes that have a folder.
fn servers(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let nodes = entries.filter(|entry| folder::is_node_folder(&entry.path()));
    let hosts = nodes.filter_map(|entry| entry.file_name().into_string().ok());
    let mut servers: Vec<String> = hosts
        .filter(|host| names::check_host(host).is_ok())
        .map(|host| names::native_address(&host))
        .collect();
    servers.sort();
    servers
}

fn no_ca_key(directory: &Path) -> Error {
    refused(format!(
        "failed to issue a certificate: the CA's key {} does not exist; restore it, or get cert.pem and \
         key.pem from your own CA",
        directory.join(CA_KEY).display()
    ))
}

fn refused(message: String) -> Error {
    Error::new(Code::InvalidRequest, message)
}

fn node_text(node: &NodeReport) -> String {
    format!(
        "wrote {}: {}\n\n\
         Copy the folder to its host. A running node reloads it; start a new node with --security {}\n",
        node.directory,
        node.summary(),
        shell_word(Path::new(&node.directory))
    )
}

fn client_text(client: &ClientReport) -> String {
    format!(
        "wrote {}: client settings and a certificate for {}, valid until {}\n\n\
         Grant it rights, and then connect with --credentials {}:\n  flumen acl add --user CN={} --produce \
         TOPIC --read TOPIC --group GROUP\n",
        client.directory,
        client.principal,
        flumen_tls::format_time(UnixMillis(client.expires_ms)),
        shell_word(Path::new(&client.directory)),
        client.name
    )
}
