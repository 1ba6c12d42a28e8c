//! `flumen security init`: creates the CA, the node folders and the admin's folder.

use super::client_files::{self, ClientProfile, Login};
use super::folder::{self, ADMIN, ADMIN_VERIFIERS, CA, CA_KEY, Entry, PEER_SECRET};
use super::names;
use super::node_files::{ClusterFiles, NodeReport};
use crate::args::security::InitArgs;
use crate::print::OutputFormat;
use crate::print::shell_word;
use flumen_model::security::ScramMechanism;
use flumen_model::{Code, Error, Result, UnixMillis};
use flumen_sasl::{ITERATIONS, SALT_BYTES, credential_from_password};
use flumen_tls::Pem;
use flumen_tls::issue::Authority;
use serde::Serialize;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

#[derive(Serialize)]
struct InitReport {
    directory: String,
    ca: String,
    admin: String,
    nodes: Vec<NodeReport>,
}

pub(super) fn run(args: &InitArgs, now: UnixMillis, output: OutputFormat) -> Result<()> {
    let hosts = names::distinct(args.hosts.iter().map(String::as_str));
    hosts.iter().try_for_each(|host| names::check_host(host))?;
    args.alt_names.iter().try_for_each(|name| names::check_alt_name(name.trim()))?;
    refuse_existing(&args.directory, &hosts)?;

    let mut created = Vec::new();
    let nodes = write(args, &hosts, now, &mut created).inspect_err(|_| {
        // Leftovers would make the next attempt fail.
        for path in &created {
            let _ = fs::remove_file(path).or_else(|_| fs::remove_dir_all(path));
        }
    })?;
    let path = |name: &str| args.directory.join(name).display().to_string();
    let report = InitReport {
        directory: args.directory.display().to_string(),
        ca: path(CA),
        admin: path(ADMIN),
        nodes,
    };
    output.print(&report, text);
    Ok(())
}

fn refuse_existing(directory: &Path, hosts: &[&str]) -> Result<()> {
    let names = [CA, CA_KEY, PEER_SECRET, ADMIN_VERIFIERS, ADMIN].iter().chain(hosts);
    match names.map(|name| directory.join(name)).find(|path| path.symlink_metadata().is_ok()) {
        None => Ok(()),
        Some(path) => Err(Error::new(
            Code::InvalidRequest,
            format!(
                "{} already exists, and `flumen security init` never overwrites; add or renew a node with \
                 `flumen security cert {} --host HOST`, or choose another directory",
                path.display(),
                shell_word(directory)
            ),
        )),
    }
}

/// Writes everything, and lists in `created` what to remove after an error.
fn write(
    args: &InitArgs,
    hosts: &[&str],
    now: UnixMillis,
    created: &mut Vec<PathBuf>,
) -> Result<Vec<NodeReport>> {
    let directory = &args.directory;
    let password = client_files::generate_password();
    let (ca, authority) = certificate_authority(args.ca.as_deref(), args.ca_key.as_deref(), now)?;
    let cluster = ClusterFiles {
        ca,
        authority: authority.map(|authority| authority.with_validity_days(args.days)),
        peer_secret: folder::random_hex::<32>() + "\n",
        admin_verifiers: verifiers(&password),
    };

    // The first file is created exclusively, so only one of two concurrent runs continues.
    let mut entries: Vec<Entry> = vec![
        (CA, cluster.ca.clone()),
        (PEER_SECRET, cluster.peer_secret.clone()),
        (ADMIN_VERIFIERS, cluster.admin_verifiers.clone()),
    ];
    entries.extend(cluster.authority.as_ref().map(|authority| (CA_KEY, authority.key_pem())));
    folder::create_directory(directory)?;
    for entry in &entries {
        folder::create(directory, entry)?;
        created.push(directory.join(entry.0));
    }

    created.extend(hosts.iter().chain(&[ADMIN]).map(|name| directory.join(name)));
    let profile = ClientProfile {
        ca: Some(&Pem::new(CA, cluster.ca.as_str())),
        servers: &hosts.iter().map(|host| names::native_address(host)).collect::<Vec<_>>(),
        login: Login::Password { username: ADMIN, password: &password },
    };
    client_files::write(&directory.join(ADMIN), &profile)?;
    let nodes = hosts.iter().map(|host| cluster.write_node(directory, host, &args.alt_names, now)).collect();
    folder::sync_directory(directory)?;
    nodes
}

/// The contents of `ca.pem`, and the CA that issues certificates if its key is available.
pub(super) fn certificate_authority(
    ca: Option<&Path>,
    key: Option<&Path>,
    now: UnixMillis,
) -> Result<(String, Option<Authority>)> {
    let Some(path) = ca else {
        let authority = Authority::generate(now)?;
        return Ok((authority.certificate_pem(), Some(authority)));
    };
    let ca = Pem::read(path)?;
    let authority = key.map(|key| Authority::load(&ca, &Pem::read(key)?)).transpose()?;
    Ok((ca.certificates_only()?, authority))
}

fn verifiers(password: &str) -> String {
    let line = |mechanism| {
        let salt = flumen_tls::random_bytes::<SALT_BYTES>();
        credential_from_password(mechanism, password.as_bytes(), &salt, ITERATIONS).to_text() + "\n"
    };
    [ScramMechanism::Sha256, ScramMechanism::Sha512].map(line).concat()
}

fn text(report: &InitReport) -> String {
    let word = |path: &str| shell_word(Path::new(path));
    let mut text = format!("wrote {}: the CA certificate that clients trust\n", report.ca);
    for node in &report.nodes {
        let _ = writeln!(text, "wrote {}: {}", node.directory, node.summary());
    }
    let _ =
        writeln!(text, "wrote {}: the password and client settings of the super user {ADMIN}", report.admin);
    let _ = writeln!(
        text,
        "\n\
         Keep {} private. Copy each node's folder to its host, and add the folder to the node's start \
         command:",
        report.directory
    );
    for node in &report.nodes {
        let _ = writeln!(text, "  flumen start --data data --security {}", word(&node.directory));
    }
    let _ = writeln!(text, "\nThen log in as {ADMIN}, and add a user:");
    let _ = writeln!(text, "  export FLUMEN_CREDENTIALS={}", word(&report.admin));
    text + "  flumen user add app --produce orders --read billing --group app\n"
}
