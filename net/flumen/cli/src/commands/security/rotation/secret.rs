//! `flumen security rotate-secret`. Each step changes one file of a node, so the node never loads half of a
//! step.

use super::{RotationReport, folders, out_of_order, refused};
use crate::args::security::RotateArgs;
use crate::args::security::RotationStep::{Begin, Finish, Switch};
use crate::commands::security::folder::{self, ACCEPTED_SECRETS, PEER_SECRET};
use flumen_model::Result;
use std::path::Path;

pub(in crate::commands::security) fn run(
    RotateArgs { directory, step }: &RotateArgs,
) -> Result<RotationReport> {
    let nodes = Vec::from_iter(folders(directory)?.into_iter().filter(|path| folder::is_node_folder(path)));
    let own = secrets(directory, PEER_SECRET)?;
    let accepted = secrets(directory, ACCEPTED_SECRETS)?;
    let differs =
        |name, expected: &[String]| nodes.iter().find(|node| secrets(node, name).as_deref() != Ok(expected));
    let (name, lines) = match (step, &accepted[..]) {
        (Begin, [_, _]) => (ACCEPTED_SECRETS, accepted),
        (Begin, _)
            if let Some(path) = differs(PEER_SECRET, &own).or((own.len() != 1).then_some(directory)) =>
        {
            return Err(refused(format!(
                "{} has another secret than the other folders, or one of several lines; put the cluster's \
                 secret in all",
                path.join(PEER_SECRET).display()
            )));
        }
        (Begin, _) => (ACCEPTED_SECRETS, [own, vec![folder::random_hex::<32>()]].concat()),
        (Switch, [_, new]) if differs(ACCEPTED_SECRETS, &accepted).is_none() => {
            (PEER_SECRET, vec![new.clone()])
        }
        (Switch, _) | (Finish, []) => return Err(out_of_order("begin")),
        (Finish, _) if accepted.ends_with(&own) && differs(PEER_SECRET, &own).is_none() => {
            (ACCEPTED_SECRETS, own)
        }
        (Finish, _) => return Err(out_of_order("switch")),
    };
    for path in [directory].into_iter().chain(&nodes) {
        folder::replace(path, &[(name, lines.join("\n") + "\n")])?;
    }
    let next = match step {
        Begin => {
            "Copy each folder to its node. When `flumen security status` shows `begin` for all nodes, run \
             `switch`."
        }
        Switch => {
            "Copy each folder to its node. When `flumen security status` shows `switch` for all nodes, run \
             `finish`."
        }
        Finish => "Copy each folder to its node. The nodes then refuse the old secret.",
    };
    Ok(RotationReport::new(*step, &nodes, next))
}

fn secrets(path: &Path, name: &str) -> Result<Vec<String>> {
    Ok(folder::read(path, name)?
        .unwrap_or_default()
        .trim()
        .lines()
        .map(|line| line.trim().to_owned())
        .collect())
}
