//! Real nodes with security, and the files that `flumen security init` writes for them.

use super::cluster::Cluster;
use super::{Node, flumen, output_text};
use std::path::{Path, PathBuf};

/// The only host of the test nodes, which all share its folder.
const HOST: &str = "127.0.0.1";

/// The output of `flumen security init`, in a temporary directory.
pub struct SecurityFiles {
    directory: tempfile::TempDir,
}

impl SecurityFiles {
    pub fn init() -> SecurityFiles {
        let files = SecurityFiles { directory: tempfile::tempdir().unwrap() };
        files.run("init", &["--hosts", HOST]);
        files
    }

    /// Runs `flumen security SUBCOMMAND DIR ARGS`, which must succeed.
    pub fn run(&self, subcommand: &str, args: &[&str]) {
        let output = flumen(&[&["security", subcommand, self.dir().to_str().unwrap()], args].concat());
        assert!(output.status.success(), "{}", output_text(&output));
    }

    pub fn dir(&self) -> PathBuf {
        self.directory.path().join("security")
    }

    /// The folder for `--security`.
    pub fn node(&self) -> PathBuf {
        self.dir().join(HOST)
    }

    /// The `key=value` setting that does the same.
    pub fn setting(&self) -> String {
        format!("security={}", self.node().display())
    }

    /// The folder for a client's `--credentials`; it need not exist.
    pub fn client(&self, name: &str) -> PathBuf {
        self.dir().join(name)
    }

    pub fn admin(&self) -> PathBuf {
        self.client("admin")
    }

    pub fn ca(&self) -> PathBuf {
        self.dir().join("ca.pem")
    }

    pub fn admin_password(&self) -> String {
        std::fs::read_to_string(self.admin().join("password")).unwrap().trim().to_owned()
    }

    /// Starts a node with these files. Its subcommands log in as the admin.
    pub fn start_node(&self, data: &Path, settings: &[&str]) -> Node {
        let mut node = Node::start_with(data, 2, &[&[self.setting().as_str()], settings].concat());
        node.credentials = Some(self.admin());
        node
    }
}

/// A new standalone node that enforces security. Its subcommands log in as the admin.
pub struct SecuredNode {
    pub node: Node,
    pub files: SecurityFiles,
}

impl SecuredNode {
    pub fn start() -> SecuredNode {
        SecuredNode::start_with(&[])
    }

    /// Starts with extra `key=value` settings.
    pub fn start_with(settings: &[&str]) -> SecuredNode {
        let files = SecurityFiles::init();
        SecuredNode { node: files.start_node(&files.directory.path().join("data"), settings), files }
    }

    /// A directory for the test's own files.
    pub fn scratch(&self) -> &Path {
        self.files.directory.path()
    }
}

/// A new cluster of three that enforces security. Its nodes' subcommands log in as the admin.
pub struct SecuredCluster {
    pub cluster: Cluster,
    pub files: SecurityFiles,
}

impl SecuredCluster {
    /// Starts with extra `key=value` settings.
    pub fn start(settings: &[&str]) -> SecuredCluster {
        let files = SecurityFiles::init();
        let mut cluster = Cluster::start(&[&[files.setting().as_str()], settings].concat());
        cluster.set_credentials(Some(&files.admin()));
        SecuredCluster { cluster, files }
    }
}
