//! What the rotations of the CA and the peer secret share. Each step rewrites the folders in the directory of
//! `flumen security init`. Machines whose folders are at most one step apart can always connect.

pub(super) mod ca;
pub(super) mod secret;

use super::client_files::PROFILE;
use super::folder::{self, CERTIFICATE};
use crate::args::security::RotationStep;
use crate::print::{OutputFormat, escape};
use flumen_model::{Code, Error, Result};
use serde::Serialize;
use std::fs;
use std::path::{Path, PathBuf};

#[derive(Serialize)]
pub(super) struct RotationReport {
    step: RotationStep,
    folders: Vec<String>,
    /// What the operator does next.
    next: &'static str,
}

impl RotationReport {
    fn new(step: RotationStep, folders: &[PathBuf], next: &'static str) -> RotationReport {
        RotationReport {
            step,
            folders: folders.iter().map(|path| path.display().to_string()).collect(),
            next,
        }
    }

    pub(super) fn print(&self, output: OutputFormat) {
        output.print(self, |report| {
            let lines = report.folders.iter().map(|folder| format!("updated {}\n", escape::line(folder)));
            format!("{}\n{}\n", lines.collect::<String>(), report.next)
        });
    }
}

/// The folders of the nodes and the clients.
fn folders(directory: &Path) -> Result<Vec<PathBuf>> {
    let paths = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut folders =
        Vec::from_iter(paths.filter(|path| folder::is_node_folder(path) || path.join(PROFILE).exists()));
    if !folder::is_node_folder(directory)
        || directory.join(CERTIFICATE).exists()
        || !folders.iter().any(|path| folder::is_node_folder(path))
    {
        return Err(refused(format!(
            "{} lacks the folders of the nodes; pass the directory that `flumen security init` wrote",
            directory.display()
        )));
    }
    folders.sort();
    Ok(folders)
}

fn out_of_order(step: &str) -> Error {
    refused(format!("the steps are begin, switch and finish; run `{step}` first"))
}

fn refused(message: String) -> Error {
    Error::new(Code::InvalidRequest, message)
}
