//! The writing and restoring of settings. Either may be killed at any point, and `undo` still restores
//! everything.

use super::undo_log::{Entry, UndoLog};
use super::{Change, Outcome, read};
use crate::root::Root;
use rustix::io::Errno;
use std::io;

/// Writes a value to a path.
pub(super) type Writer<'a> = &'a dyn Fn(&Root, &str, &str) -> io::Result<()>;

/// Makes the changes, and sets their outcomes. Only a failure of the undo log is an error.
pub(super) fn apply(log: &mut UndoLog<'_>, changes: &mut [Change], write: Writer<'_>) -> io::Result<()> {
    for Change { path, old, new, .. } in &*changes {
        let earlier = log.entries.remove(path).filter(|entry| entry.written.contains(old));
        let mut entry = earlier.unwrap_or_else(|| Entry { original: old.clone(), written: Vec::new() });
        entry.written.push(new.clone());
        log.entries.insert(path.clone(), entry);
    }
    log.save()?;
    for change in changes {
        write_and_verify(log.root, change, write);
        // The kernel may have stored another value than the one written.
        if let Some((entry, now)) = log.entries.get_mut(&change.path).zip(read(log.root, &change.path)) {
            entry.written = vec![now];
        }
        if change.outcome == Outcome::Failed {
            log.save()?;
        }
    }
    log.entries.retain(|_, entry| entry.written.iter().any(|value| *value != entry.original));
    log.save()
}

/// Restores the original values. The log keeps those that failed, for another attempt.
pub(super) fn undo(log: &mut UndoLog<'_>, write: Writer<'_>) -> io::Result<Vec<Change>> {
    let root = log.root;
    let mut changes = Vec::new();
    log.entries.retain(|path, entry| {
        let now = read(root, path);
        if !root.exists(path) || now.as_ref() == Some(&entry.original) {
            return false;
        }
        let mut change = Change::planned(
            path,
            now.as_deref().unwrap_or("?"),
            &entry.original,
            "The value before `flumen tune apply`.",
        );
        match now {
            Some(now) if entry.written.contains(&now) => write_and_verify(root, &mut change, write),
            Some(_) => change.outcome = Outcome::LeftAlone,
            None => (change.outcome, change.error) = (Outcome::Failed, Some("it cannot be read".into())),
        }
        let is_kept = change.outcome == Outcome::Failed;
        changes.push(change);
        is_kept
    });
    log.save().map(|()| changes)
}

fn write_and_verify(root: &Root, change: &mut Change, write: Writer<'_>) {
    let is_managed = |error| {
        change.path.starts_with("/proc/irq/")
            && matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::PERM))
    };
    (change.outcome, change.error) = match &write(root, &change.path, &change.new)
        .map(|()| read(root, &change.path).unwrap_or_default())
    {
        Ok(now) if *now == change.new => (Outcome::Changed, None),
        Ok(now) => (Outcome::Failed, Some(format!("it reads back as {now:?}"))),
        Err(error) if is_managed(error) => (Outcome::Managed, None),
        Err(error) => (Outcome::Failed, Some(error.to_string())),
    };
}
