//! Contract tests for directories, renames, locks and free space.

use super::{Fixture, poll_once_and_drop};
use flumen_io::{Access, File, IoBackend, Machine, PathKind};
use std::io::ErrorKind;
use std::time::Duration;

pub(crate) fn an_open_file_is_only_at_the_path_that_names_it<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, dir| async move {
        let (old, new) = (dir.join("a/file"), dir.join("b/file"));
        backend.create_dir_all(&dir.join("a")).await.unwrap();
        let file = backend.open(&old, Access::WRITE).await.unwrap();
        let places = || [&old, &new].map(|path| file.is_at(path).unwrap());
        assert_eq!(places(), [true, false]);
        backend.rename(&dir.join("a"), &dir.join("b")).await.unwrap();
        assert_eq!(places(), [false, true]);
        backend.remove_file(&new).await.unwrap();
        assert_eq!(places(), [false, false]);
        backend.open(&new, Access::WRITE).await.unwrap();
        assert_eq!(places(), [false, false]);
    });
}

pub(crate) fn directories_are_created_listed_and_removed<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, dir| async move {
        let deep = dir.join("a/b/c");
        backend.create_dir_all(&deep).await.unwrap();
        backend.create_dir_all(&deep).await.unwrap();
        for name in ["z", "m", "k"] {
            backend.open(&deep.join(name), Access::WRITE).await.unwrap().truncate(4096).await.unwrap();
        }
        backend.sync_dir(&deep).await.unwrap();
        let names = backend.list_dir(&deep).await.unwrap();
        assert_eq!(names, [deep.join("k"), deep.join("m"), deep.join("z")]);
        assert_eq!(backend.path_kind(&deep).await.unwrap(), PathKind::Directory);
        assert_eq!(backend.path_kind(&deep.join("m")).await.unwrap(), PathKind::File(4096));
        assert_eq!(backend.remove_dir(&deep).await.unwrap_err().kind(), ErrorKind::DirectoryNotEmpty);
        for name in names {
            backend.remove_file(&name).await.unwrap();
        }
        backend.remove_dir(&deep).await.unwrap();
        for missing in [backend.path_kind(&deep).await.err(), backend.list_dir(&deep).await.err()] {
            assert_eq!(missing.unwrap().kind(), ErrorKind::NotFound);
        }
        assert_eq!(backend.remove_file(&deep).await.unwrap_err().kind(), ErrorKind::NotFound);
    });
}

pub(crate) fn a_rename_replaces_the_target<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, dir| async move {
        let (from, to) = (dir.join("from"), dir.join("to"));
        backend.open(&to, Access::WRITE).await.unwrap();
        backend.open(&from, Access::WRITE).await.unwrap().truncate(8192).await.unwrap();
        backend.rename(&from, &to).await.unwrap();
        backend.sync_dir(&dir).await.unwrap();
        assert_eq!(backend.path_kind(&to).await.unwrap(), PathKind::File(8192));
        assert_eq!(backend.path_kind(&from).await.unwrap_err().kind(), ErrorKind::NotFound);
        assert_eq!(backend.rename(&from, &to).await.unwrap_err().kind(), ErrorKind::NotFound);
    });
}

pub(crate) fn abandoned_renames_and_unlinks_still_complete<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, dir| async move {
        let (from, to) = (dir.join("from"), dir.join("to"));
        backend.open(&from, Access::WRITE).await.unwrap();
        poll_once_and_drop(backend.rename(&from, &to)).await;
        while backend.path_kind(&to).await.is_err() {
            backend.sleep(Duration::from_millis(1)).await;
        }
        poll_once_and_drop(backend.remove_file(&to)).await;
        while backend.path_kind(&to).await.is_ok() {
            backend.sleep(Duration::from_millis(1)).await;
        }
    });
}

pub(crate) fn a_lock_has_one_holder<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, dir| async move {
        let path = dir.join("lock");
        let held = backend.lock(&path).await.unwrap();
        for _ in 0..2 {
            assert_eq!(backend.lock(&path).await.err().unwrap().kind(), ErrorKind::WouldBlock);
        }
        let other = backend.lock(&dir.join("other")).await.unwrap();
        drop(held);
        let _held = backend.lock(&path).await.unwrap();
        drop(other);
    });
}

pub(crate) fn free_space_is_reported<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, dir| async move {
        let space = backend.space(&dir).await.unwrap();
        assert!(space.free > 0 && space.free <= space.total);
        assert_eq!(backend.space(&dir.join("missing")).await.unwrap_err().kind(), ErrorKind::NotFound);
    });
}
