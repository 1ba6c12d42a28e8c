//! The location of a user's client folder, and the rules that keep `flumen user` from overwriting other files
//! or losing a password.

use crate::commands::security::client_files::{self, ClientProfile, Login, PROFILE};
use crate::commands::security::folder::read_text;
use crate::commands::security::names::check_folder_name;
use crate::print;
use flumen_client::Servers;
use flumen_model::security::ADMIN;
use flumen_model::{Code, Error, Result};
use flumen_tls::Pem;
use std::fmt;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Holds a new password until the cluster has confirmed it.
const STAGED_PASSWORD: &str = "password.new";

/// The folder for one user's client settings.
pub(super) struct ClientFolder {
    path: PathBuf,
    username: String,
    ca: Option<Pem>,
    servers: Vec<String>,
}

/// An existing `client.toml`.
struct Profile {
    file: PathBuf,
    keys: toml::Table,
}

impl Profile {
    /// Reads a settings file, or the one in a folder.
    fn read(path: &Path) -> Option<Profile> {
        let file = match path.is_dir() {
            true => fs::canonicalize(path).ok()?.join(PROFILE),
            false => std::path::absolute(path).ok()?,
        };
        let keys = read_text(&file).ok()?.parse().ok()?;
        Some(Profile { file, keys })
    }

    fn text(&self, key: &str) -> Option<&str> {
        self.keys.get(key)?.as_str()
    }

    fn ca(&self) -> Option<Pem> {
        Pem::read(&self.file.with_file_name(self.text("ca").unwrap_or("ca.pem"))).ok()
    }

    /// The default folder of a user. None beside the local token, which lies in a node's data directory.
    fn folder_of(&self, username: &str) -> Option<PathBuf> {
        let folder = self.file.parent()?;
        match self.file.ends_with(PROFILE) {
            _ if self.text("mechanism") == Some("LOCAL-TOKEN") => None,
            true if self.text("username") == Some(username) => Some(folder.to_owned()),
            true => Some(folder.parent()?.join(username)),
            false => Some(folder.join(username)),
        }
    }
}

impl ClientFolder {
    /// The folder at `out`, else beside the caller's `credentials`, else in the working directory.
    pub(super) fn locate(
        username: &str,
        out: Option<&Path>,
        credentials: Option<&Path>,
        servers: &Servers,
    ) -> Result<ClientFolder> {
        if out.is_none() && username != ADMIN {
            check_folder_name(username)
                .map_err(|error| Error::new(error.code, format!("{error}; or name the folder with --out")))?;
        }
        let caller = credentials.and_then(Profile::read);
        let path = out.map(Path::to_owned).or_else(|| caller.as_ref()?.folder_of(username));
        let path = path.unwrap_or_else(|| username.into());
        let own = Profile::read(&path);
        let own_servers = own.as_ref().and_then(|own| own.text("servers")?.parse::<Servers>().ok());
        Ok(ClientFolder {
            username: username.to_owned(),
            ca: [&own, &caller].into_iter().flatten().find_map(Profile::ca),
            servers: own_servers.as_ref().unwrap_or(servers).addresses().to_vec(),
            path,
        })
    }

    /// Writes the settings to a folder that is new or empty.
    pub(super) fn create(&self, password: &str) -> Result<()> {
        if !self.is_vacant() {
            return Err(self.occupied());
        }
        self.write(password)
    }

    /// Undoes [`ClientFolder::create`].
    pub(super) fn remove(&self) {
        for name in client_files::PASSWORD_FILES {
            let _ = fs::remove_file(self.path.join(name));
        }
        let _ = fs::remove_dir(&self.path);
    }

    /// Saves a new password beside the settings, which must be this user's if they exist.
    pub(super) fn stage(&self, password: &str) -> Result<StagedPassword> {
        let path = self.path.join(STAGED_PASSWORD);
        let is_own =
            Profile::read(&self.path).is_some_and(|own| own.text("username") == Some(&self.username));
        if !is_own && !self.is_vacant() {
            return Err(self.occupied());
        }
        let text = format!("{password}\n");
        if fs::read_to_string(&path).is_ok_and(|staged| staged == text) {
            return Ok(StagedPassword { path, is_new: false });
        }
        let save = || {
            DirBuilder::new().recursive(true).mode(0o700).create(&self.path)?;
            let mut file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
            file.write_all(text.as_bytes()).and_then(|()| file.sync_all())?;
            File::open(&self.path)?.sync_all()
        };
        save().map_err(|error| {
            let remedy = match error.kind() {
                io::ErrorKind::AlreadyExists => {
                    "an earlier change was interrupted: finish it by passing that file as --password-file"
                }
                _ => "choose another folder with --out",
            };
            Error::new(Code::InvalidRequest, format!("failed to write {}: {error}; {remedy}", path.display()))
        })?;
        Ok(StagedPassword { path, is_new: true })
    }

    /// Writes or replaces the settings.
    pub(super) fn write(&self, password: &str) -> Result<()> {
        let login = Login::Password { username: &self.username, password };
        client_files::write(
            &self.path,
            &ClientProfile { ca: self.ca.as_ref(), servers: &self.servers, login },
        )?;
        if self.ca.is_none() {
            print::note(&format!("note: copy the cluster's ca.pem to {self}"));
        }
        Ok(())
    }

    /// Whether the folder is missing, or holds at most a staged password.
    fn is_vacant(&self) -> bool {
        match fs::read_dir(&self.path) {
            Ok(mut entries) => {
                entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == STAGED_PASSWORD))
            }
            Err(_) => fs::symlink_metadata(&self.path).is_err(),
        }
    }

    fn occupied(&self) -> Error {
        let message = format!(
            "{self} already exists and is never overwritten; remove it, or name another folder with --out"
        );
        Error::new(Code::InvalidRequest, message)
    }
}

impl fmt::Display for ClientFolder {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.display().fmt(out)
    }
}

/// A file with a password that may or may not be in effect.
pub(super) struct StagedPassword {
    path: PathBuf,
    /// False if an interrupted run left the file.
    is_new: bool,
}

impl StagedPassword {
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Removes the file after the cluster has refused the change, unless an earlier run may have applied it.
    pub(super) fn discard(&self) {
        if self.is_new {
            self.finish();
        }
    }

    /// Removes the file once the settings hold the password.
    pub(super) fn finish(&self) {
        let _ = fs::remove_file(&self.path);
    }
}
