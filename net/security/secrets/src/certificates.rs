//! A node's certificate files, and their reloads. A reload compares their contents, because neither
//! modification times nor file events are reliable where a renewal swaps symbolic links.

use super::watcher::EXPIRY_WARNING_MS;
use crate::file_names::{CA, CERTIFICATE, KEY};
use arc_swap::ArcSwap;
use flumen_access::ClientCertificates;
use flumen_config::Config;
use flumen_io::system_time as now;
use flumen_model::{Error, Result};
use flumen_tls::{NodeFiles, NodeTls, Pem, format_time};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// cert-manager's names, which count where the folder lacks Flumen's.
const MANAGED_CA: &str = "ca.crt";
const MANAGED_CERTIFICATE: &str = "tls.crt";
pub(super) const MANAGED_KEY: &str = "tls.key";

/// Rejected files are tried again after this time, since a certificate may only be ahead of this machine's
/// clock.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The certificates in use, and the outcome of their reloads.
pub struct Certificates {
    tls: Arc<NodeTls>,
    source: Source,
    in_use: ArcSwap<NodeFiles>,
    reload_failures: AtomicU64,
    is_reload_failing: AtomicBool,
}

/// Where the files are, and what they must be good for.
#[derive(Default)]
pub(super) struct Source {
    folder: PathBuf,
    advertised_hosts: Vec<String>,
    client_certificates: ClientCertificates,
    client_ca: Option<PathBuf>,
    crl: Option<PathBuf>,
}

impl Source {
    pub(super) fn new(config: &Config, folder: &Path) -> Source {
        Source {
            folder: folder.to_owned(),
            advertised_hosts: config.tls_hosts(),
            client_certificates: config.login.client_certificates,
            client_ca: config.tls_client_ca.clone(),
            crl: config.tls_crl.clone(),
        }
    }

    fn read(&self) -> Result<NodeFiles> {
        let read = |own, managed| {
            let own = self.folder.join(own);
            let managed = self.folder.join(managed);
            Pem::read(if !own.exists() && managed.exists() { &managed } else { &own })
        };
        let ca = read(CA, MANAGED_CA)?;
        let client_ca = match (self.client_certificates, &self.client_ca) {
            (ClientCertificates::Off, _) => None,
            (_, Some(path)) => Some(Pem::read(path)?),
            (_, None) => Some(ca.clone()),
        };
        let certificate = read(CERTIFICATE, MANAGED_CERTIFICATE)?;
        let key = read(KEY, MANAGED_KEY)?;
        Ok(NodeFiles {
            ca,
            certificate,
            key,
            client_ca,
            crl: self.crl.as_deref().map(Pem::read).transpose()?,
        })
    }

    fn check(&self, files: &NodeFiles) -> Result<NodeTls> {
        let tls = NodeTls::load(files, now())?;
        tls.check_names(&self.advertised_hosts.iter().map(String::as_str).collect::<Vec<_>>())?;
        Ok(tls)
    }
}

impl Certificates {
    pub(super) fn load(source: Source) -> Result<Arc<Certificates>> {
        let files = source.read()?;
        let tls = Arc::new(source.check(&files)?);
        let in_use = ArcSwap::from_pointee(files);
        let (reload_failures, is_reload_failing) = Default::default();
        Ok(Arc::new(Certificates { tls, source, in_use, reload_failures, is_reload_failing }))
    }

    /// The TLS configurations in use.
    pub fn tls(&self) -> &Arc<NodeTls> {
        &self.tls
    }

    /// The CA file that is in use.
    pub fn ca(&self) -> Pem {
        self.in_use.load().ca.clone()
    }

    /// The number of rejected reloads.
    pub fn reload_failures(&self) -> u64 {
        self.reload_failures.load(Ordering::Relaxed)
    }

    /// Whether the files differ from those in use, and were rejected.
    pub fn is_reload_failing(&self) -> bool {
        self.is_reload_failing.load(Ordering::Relaxed)
    }

    pub(super) fn warn_of_expiry(&self) {
        let files = self.in_use.load();
        for (file, expiry) in
            [(&files.certificate, self.tls.certificate().not_after), (&files.ca, self.tls.ca_expiry())]
        {
            if expiry.0.saturating_sub(now().0) < EXPIRY_WARNING_MS {
                tracing::warn!(file = %file.name, expires = %format_time(expiry),
                    "a certificate is about to expire, or has; renew it, or clients and nodes cannot \
                     connect");
            }
        }
    }
}

pub(super) struct Reloader {
    certificates: Arc<Certificates>,
    last_attempt: Option<(Instant, Result<NodeFiles>)>,
    last_error: Option<Error>,
}

impl Reloader {
    pub(super) fn new(certificates: Arc<Certificates>) -> Reloader {
        Reloader { certificates, last_attempt: None, last_error: None }
    }

    /// Why the files in the folder are not in use.
    pub(super) fn error(&self) -> Option<&Error> {
        self.last_error.as_ref()
    }

    pub(super) fn reload(&mut self, is_requested: bool) {
        let files = self.certificates.source.read();
        if !is_requested
            && self
                .last_attempt
                .as_ref()
                .is_some_and(|(at, last)| *last == files && at.elapsed() < RETRY_INTERVAL)
        {
            return;
        }
        self.last_attempt = Some((Instant::now(), files.clone()));
        let result = files.and_then(|files| self.replace_if_changed(files));
        let certificates = &self.certificates;
        match &result {
            Ok(true) => {
                let expires = format_time(certificates.tls.certificate().not_after);
                tracing::info!(%expires, "reloaded the certificates");
                certificates.warn_of_expiry();
            }
            Ok(false) if is_requested => tracing::info!("the certificates have not changed"),
            Ok(false) => {}
            Err(error) => {
                certificates.reload_failures.fetch_add(1, Ordering::Relaxed);
                if is_requested || self.last_error.as_ref() != Some(error) {
                    tracing::error!(
                        %error,
                        "failed to reload the certificates; the previous ones stay in use"
                    );
                }
            }
        }
        certificates.is_reload_failing.store(result.is_err(), Ordering::Relaxed);
        self.last_error = result.err();
    }

    fn replace_if_changed(&self, files: NodeFiles) -> Result<bool> {
        let Certificates { source, tls, in_use, .. } = &*self.certificates;
        if files == **in_use.load() {
            return Ok(false);
        }
        tls.replace(source.check(&files)?);
        in_use.store(Arc::new(files));
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flumen_tls::issue::{Authority, Issued};
    use std::fs;
    use std::os::unix::fs::symlink;

    const HOST: &str = "node1.example";

    /// A folder whose files are links through `..data`, as Kubernetes mounts a secret of cert-manager.
    struct Mount {
        folder: tempfile::TempDir,
        authority: Authority,
    }

    impl Mount {
        fn new() -> (Mount, Reloader) {
            let mount = Mount {
                folder: tempfile::tempdir().unwrap(),
                authority: Authority::generate(now()).unwrap(),
            };
            for (name, link) in [(CA, MANAGED_CA), (CERTIFICATE, MANAGED_CERTIFICATE), (KEY, MANAGED_KEY)] {
                symlink(Path::new("..data").join(name), mount.folder.path().join(link)).unwrap();
            }
            mount.swap(&mount.issue(&[HOST]));
            let folder = mount.folder.path().to_owned();
            let advertised_hosts = vec![HOST.to_owned()];
            let certificates =
                Certificates::load(Source { folder, advertised_hosts, ..Source::default() }).unwrap();
            (mount, Reloader::new(certificates))
        }

        fn issue(&self, names: &[&str]) -> Issued {
            self.authority.node(names, now()).unwrap()
        }

        fn swap(&self, issued: &Issued) {
            let version = tempfile::tempdir_in(&self.folder).unwrap().keep();
            fs::write(version.join(CA), self.authority.certificate_pem()).unwrap();
            fs::write(version.join(CERTIFICATE), &issued.certificate).unwrap();
            fs::write(version.join(KEY), &issued.key).unwrap();
            symlink(version, self.folder.path().join("..next")).unwrap();
            fs::rename(self.folder.path().join("..next"), self.folder.path().join("..data")).unwrap();
        }
    }

    fn serves(reloader: &Reloader, name: &str) -> bool {
        reloader.certificates.tls.check_names(&[name]).is_ok()
    }

    #[test]
    fn every_swap_of_symbolic_links_is_reloaded() {
        let (mount, mut reloader) = Mount::new();
        for name in ["second.example", "third.example"] {
            mount.swap(&mount.issue(&[HOST, name]));
            assert!(!serves(&reloader, name));
            reloader.reload(false);
            assert!(serves(&reloader, name));
        }
        assert_eq!(reloader.replace_if_changed(reloader.certificates.source.read().unwrap()), Ok(false));
    }

    #[test]
    fn a_bad_or_half_written_set_leaves_the_old_one_until_it_is_complete() {
        let (mount, mut reloader) = Mount::new();
        let new = || mount.issue(&[HOST, "new.example"]);
        let bad_sets = [
            Issued { key: new().key, ..new() },
            Issued { key: String::new(), ..new() },
            Issued { certificate: new().certificate[..200].to_owned(), ..new() },
            mount.issue(&["new.example"]),
            Authority::generate(now()).unwrap().node(&[HOST, "new.example"], now()).unwrap(),
        ];
        for (failures, bad) in (1..).zip(&bad_sets) {
            mount.swap(bad);
            reloader.reload(false);
            assert!(serves(&reloader, HOST) && !serves(&reloader, "new.example"), "set {failures}");
            assert!(reloader.certificates.is_reload_failing());
            assert_eq!(reloader.certificates.reload_failures(), failures);
        }
        mount.swap(&new());
        reloader.reload(false);
        assert!(serves(&reloader, "new.example") && !reloader.certificates.is_reload_failing());
    }
}
