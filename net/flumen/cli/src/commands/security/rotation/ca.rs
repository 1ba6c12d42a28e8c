//! `flumen security rotate-ca`. It removes only the old CA from a folder, and reissues only that CA's
//! certificates.

use super::{RotationReport, folders, out_of_order, refused};
use crate::args::security::{RotateCaArgs, RotationStep};
use crate::commands::security::client_files::{self, PROFILE};
use crate::commands::security::folder::{self, CA, CA_KEY, CERTIFICATE, KEY};
use crate::commands::security::init::certificate_authority;
use flumen_model::{Result, UnixMillis};
use flumen_tls::issue::{Authority, CaBundle};
use flumen_tls::{CertificateInfo, NodeTls, Pem};
use std::path::{Path, PathBuf};

/// These exist from `begin` to `finish`.
const NEW_CA: &str = "new-ca.pem";
const NEW_KEY: &str = "new-ca-key.pem";
/// These stay until the next rotation.
const OLD_CA: &str = "old-ca.pem";
const OLD_KEY: &str = "old-ca-key.pem";

struct Rotation<'a> {
    directory: &'a Path,
    folders: Vec<PathBuf>,
    old: CaBundle,
    new: CaBundle,
}

pub(in crate::commands::security) fn run(args: &RotateCaArgs, now: UnixMillis) -> Result<RotationReport> {
    let directory = args.rotation.directory.as_path();
    let step = args.rotation.step;
    if let Some(path) = args.client_folders.iter().find(|path| !path.join(PROFILE).exists()) {
        return Err(refused(format!("{} is not a client folder: it has no {PROFILE}", path.display())));
    }
    let mut folders = [folders(directory)?, args.client_folders.clone()].concat();
    // Without that file, a client was never set up, and another tool manages a node.
    folders.retain(|path| path.join(CA).exists());
    // A folder that cannot be read must stop the step before its first change.
    folders.iter().try_for_each(|path| bundle(&path.join(CA)).map(drop))?;
    match (directory.join(NEW_CA).exists(), step) {
        (false, RotationStep::Begin) => choose_cas(args, now)?,
        (false, _) => return Err(out_of_order("begin")),
        (true, _) => {}
    }
    let rotation = Rotation {
        directory,
        folders,
        old: bundle(&directory.join(OLD_CA))?,
        new: bundle(&directory.join(NEW_CA))?,
    };
    if args.ca.as_deref().map(bundle).transpose()?.is_some_and(|named| !rotation.new.includes(&named)) {
        return Err(refused(format!("a rotation to the CA in {NEW_CA} has begun; finish it first")));
    }
    let next = match step {
        RotationStep::Begin => rotation.begin()?,
        RotationStep::Switch => rotation.switch(args.days, now)?,
        RotationStep::Finish => rotation.finish()?,
    };
    Ok(RotationReport::new(step, &rotation.folders, next))
}

fn choose_cas(args: &RotateCaArgs, now: UnixMillis) -> Result<()> {
    let directory = &args.rotation.directory;
    let (new, authority) = certificate_authority(args.ca.as_deref(), args.ca_key.as_deref(), now)?;
    let trusted = Pem::read(&directory.join(CA))?;
    let old_key = folder::read(directory, CA_KEY)?;
    let old = match &old_key {
        Some(key) => CaBundle::of_key(&trusted, &Pem::new(CA_KEY, key.as_str()))?,
        None => CaBundle::read(&trusted)?,
    };
    let old = old.without(&CaBundle::read(&Pem::new(NEW_CA, new.as_str()))?).to_pem();
    if old.is_empty() {
        return Err(refused("--ca includes the current CA; pass a file with only the new one".to_owned()));
    }
    folder::remove(directory, &[NEW_KEY])?;
    let keys =
        old_key.map(|key| (OLD_KEY, key)).into_iter().chain(authority.map(|new| (NEW_KEY, new.key_pem())));
    folder::replace(directory, &Vec::from_iter(keys.chain([(OLD_CA, old), (NEW_CA, new)])))
}

impl Rotation<'_> {
    fn begin(&self) -> Result<&'static str> {
        self.change_trust(|trusted| trusted.with(&self.new))?;
        Ok("Copy each folder to its machine, and restart every client with its new settings. When `flumen \
            security status` shows the additional CA on all nodes, run `switch`.")
    }

    fn switch(&self, days: Option<u32>, now: UnixMillis) -> Result<&'static str> {
        self.check_begun()?;
        let Some(key) = folder::read(self.directory, NEW_KEY)? else {
            folder::remove(self.directory, &[CA_KEY])?;
            return Ok(
                "Replace the certificates and keys of all nodes and clients with ones from the new CA, \
                also in these folders. Then run `finish`.",
            );
        };
        let ca = Pem::new(NEW_CA, self.new.to_pem());
        let authority = Authority::load(&ca, &Pem::new(NEW_KEY, key.as_str()))?.with_validity_days(days);
        let mut reissued = Vec::new();
        for (path, info) in self.old_certificates()? {
            let is_node = folder::is_node_folder(path);
            let issued = match is_node {
                true => authority.node(&Vec::from_iter(info.names.iter().map(String::as_str)), now)?,
                false => authority.client(info.subject.trim_start_matches("CN="), now)?,
            };
            let certificate =
                Pem::new(format!("the new certificate of {}", path.display()), issued.certificate.as_str());
            if is_node {
                NodeTls::new(&ca, &certificate, &Pem::new(KEY, issued.key.as_str()), now)?;
            } else if CertificateInfo::from_pem(&certificate)?.subject != info.subject
                || !info.uris.is_empty()
            {
                return Err(refused(format!(
                    "failed to reissue the certificate in {} with the same names; replace it with one from \
                     the new CA",
                    path.display()
                )));
            }
            reissued.push((path, issued));
        }
        folder::replace(self.directory, &[(CA_KEY, key)])?;
        reissued.iter().try_for_each(|(path, issued)| client_files::replace_certificate(path, issued))?;
        Ok("Copy each folder to its machine, and restart the clients that have a certificate. When `flumen \
            security status` shows the new issuer on all nodes, run `finish`.")
    }

    fn finish(&self) -> Result<&'static str> {
        self.check_begun()?;
        if folder::read(self.directory, CA_KEY)? != folder::read(self.directory, NEW_KEY)? {
            return Err(out_of_order("switch"));
        }
        if let Some((path, _)) = self.old_certificates()?.first() {
            return Err(refused(format!(
                "the certificate in {} is still from the old CA; run `switch`, or replace it with one from \
                 the new CA",
                path.display()
            )));
        }
        self.change_trust(|trusted| trusted.without(&self.old))?;
        folder::remove(self.directory, &[NEW_CA, NEW_KEY])?;
        Ok("Copy each folder to its machine. The nodes then refuse new connections with certificates of the \
            old CA.")
    }

    fn check_begun(&self) -> Result<()> {
        let trusts_new =
            |path: &Path| bundle(&path.join(CA)).is_ok_and(|trusted| trusted.includes(&self.new));
        if self.paths().all(trusts_new) { Ok(()) } else { Err(out_of_order("begin")) }
    }

    fn paths(&self) -> impl Iterator<Item = &Path> {
        self.folders.iter().map(PathBuf::as_path).chain([self.directory])
    }

    fn change_trust(&self, change: impl Fn(CaBundle) -> CaBundle) -> Result<()> {
        self.paths()
            .try_for_each(|path| client_files::replace_ca(path, &change(bundle(&path.join(CA))?).to_pem()))
    }

    fn old_certificates(&self) -> Result<Vec<(&Path, CertificateInfo)>> {
        let mut old = Vec::new();
        for path in self.paths().filter(|path| path.join(CERTIFICATE).exists()) {
            let chain = Pem::read(&path.join(CERTIFICATE))?;
            if self.old.has_issued(&chain)? {
                old.push((path, CertificateInfo::from_pem(&chain)?));
            }
        }
        Ok(old)
    }
}

fn bundle(path: &Path) -> Result<CaBundle> {
    CaBundle::read(&Pem::read(path)?)
}
