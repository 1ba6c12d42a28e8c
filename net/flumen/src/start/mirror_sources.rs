//! The name lookups and credential files with which mirrors reach their sources.

use super::dns::Resolver;
use flumen_client::Security;
use flumen_config::Config;
use flumen_mirror::{SourceAccess, SourceSecurity};
use flumen_model::Result;
use flumen_model::node::topic::check_name;
use flumen_node::Names;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

const DEFAULT_FOLDER: &str = "/etc/flumen/mirrors";

#[derive(Debug)]
pub(super) struct MirrorSources {
    credentials: PathBuf,
    /// Not that of the peers, which a source's slow names must not delay.
    resolver: Arc<Resolver>,
}

impl MirrorSources {
    pub(super) fn start(config: &Config) -> std::io::Result<Arc<MirrorSources>> {
        let credentials = config.mirror_credentials.clone().unwrap_or_else(|| DEFAULT_FOLDER.into());
        Ok(Arc::new(MirrorSources { credentials, resolver: Resolver::start()? }))
    }
}

impl SourceAccess for MirrorSources {
    fn resolve(&self, host: &str, port: u16) -> Vec<SocketAddr> {
        self.resolver.resolve_all(host, port)
    }

    fn security(&self, name: &str) -> Result<SourceSecurity> {
        check_name("credentials", name)?;
        let security = Security::from_file(self.credentials.join(name).join("client.toml"))?;
        let (tls, server_name) = security.source_tls();
        Ok(SourceSecurity { tls, server_name, credentials: security.credentials_for("a mirror's source")? })
    }
}
