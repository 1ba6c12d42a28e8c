//! A stretch of a journal that is not intact, while it is being scanned: the traces of the writes that were
//! there, and who owned them. Pure. It names owners only from a write's own directory.

use flumen_model::Lsn;
use std::collections::BTreeMap;
use std::path::PathBuf;

use super::directory::DirectoryEntry;
use super::parse::SurvivingHeader;
use super::report::{AffectedRaftGroups, JournalCorruption, TornWrite};

/// A stretch that is not intact. Where it ends is known later.
pub(crate) struct SuspectRegion {
    file: PathBuf,
    /// Where in the file it begins.
    position: u64,
    from: Lsn,
    /// Traces of writes, by where they begin.
    writes: BTreeMap<Lsn, WriteRemnant>,
    /// The number of a whole file that is lost in it.
    lost_file: Option<u64>,
}

struct WriteRemnant {
    end: Lsn,
    directory: Option<Vec<DirectoryEntry>>,
}

impl SuspectRegion {
    /// A region that begins here.
    pub(crate) fn new(file: PathBuf, position: u64, from: Lsn) -> SuspectRegion {
        SuspectRegion { file, position, from, writes: BTreeMap::new(), lost_file: None }
    }

    /// Where it begins.
    pub(crate) fn from(&self) -> Lsn {
        self.from
    }

    /// A whole file is lost in it.
    pub(crate) fn lose_file(&mut self, seq: u64) {
        self.lost_file.get_or_insert(seq);
    }

    /// Takes a surviving header. One that reaches outside the region is not believed.
    pub(crate) fn add(&mut self, remains: SurvivingHeader) {
        if remains.write_start < self.from || remains.write_end <= remains.write_start {
            return;
        }
        let traces = self
            .writes
            .entry(remains.write_start)
            .or_insert(WriteRemnant { end: remains.write_end, directory: None });
        if remains.directory.is_some() {
            traces.directory = remains.directory;
        }
    }

    /// The first write with traces that begins at or after `from`: was cut off when nothing says otherwise.
    pub(crate) fn torn(&self, from: Lsn) -> Option<TornWrite> {
        let (&start, traces) = self.writes.range(from..).next()?;
        Some(TornWrite {
            file: self.file.clone(),
            position: self.position_of(start),
            from: start,
            to: traces.end,
        })
    }

    /// The region up to `to` as damage: one piece for each write whose directory survived, and pieces of
    /// unknown owners between.
    pub(crate) fn corruption(&self, to: Lsn) -> Vec<JournalCorruption> {
        let mut pieces = Vec::new();
        let mut cursor = self.from;
        for (&start, traces) in self.writes.range(..to) {
            let Some(owners) = &traces.directory else { continue };
            let end = traces.end.min(to);
            if start < cursor || end <= start {
                continue;
            }
            pieces.extend(self.unknown(cursor, start));
            pieces.push(self.piece(start, end, AffectedRaftGroups::Known(owners.clone())));
            cursor = end;
        }
        pieces.extend(self.unknown(cursor, to));
        pieces
    }

    fn unknown(&self, from: Lsn, to: Lsn) -> Option<JournalCorruption> {
        (from < to).then(|| self.piece(from, to, AffectedRaftGroups::Unknown))
    }

    fn piece(&self, from: Lsn, to: Lsn, groups: AffectedRaftGroups) -> JournalCorruption {
        let position = self.position_of(from);
        let affected = match &groups {
            AffectedRaftGroups::Known(owners) => format!("{} groups lost frames in it", owners.len()),
            AffectedRaftGroups::Unknown => "whose frames it held cannot be told".to_string(),
        };
        let location = match self.lost_file {
            Some(seq) => format!(
                "the journal file with number {seq} is missing or both copies of its header are damaged"
            ),
            None => format!("acked data in {} is damaged from byte {position}", self.file.display()),
        };
        let what =
            format!("{location}: {} bytes, journal positions {from} to {to}; {affected}", to.0 - from.0);
        JournalCorruption { file: self.file.clone(), position, from, to, what, owners: groups }
    }

    fn position_of(&self, lsn: Lsn) -> u64 {
        self.position + (lsn.0 - self.from.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flumen_model::RaftGroupId;

    fn owner(raft_group: u64) -> DirectoryEntry {
        DirectoryEntry {
            raft_group: RaftGroupId(raft_group),
            first_index: 1,
            last_index: 1,
            kinds: 2,
            position: 0,
            frames: 1,
        }
    }

    #[test]
    fn damage_is_told_write_by_write_with_the_owners_that_its_own_directory_names() {
        let mut region = SuspectRegion::new("J0001".into(), 100, Lsn(1000));
        let mut add = |start, end, raft_group: Option<u64>| {
            let directory = raft_group.map(|raft_group| vec![owner(raft_group)]);
            region.add(SurvivingHeader { write_start: Lsn(start), write_end: Lsn(end), directory });
        };
        // Neither a write that begins before the damage nor one without bytes is believed.
        add(900, 1100, Some(20));
        add(1200, 1200, Some(21));
        add(1300, 1400, Some(22));
        add(1300, 1400, None);
        add(1350, 1500, Some(23));
        add(1400, 1450, Some(24));
        add(1470, 1480, None);
        add(1500, 1700, Some(25));
        let told = region.corruption(Lsn(1600)).into_iter().map(|corruption| {
            let raft_group = match corruption.owners {
                AffectedRaftGroups::Known(owners) => Some(owners[0].raft_group.0),
                AffectedRaftGroups::Unknown => None,
            };
            (corruption.from.0, corruption.to.0, corruption.position, raft_group)
        });
        let expected = [
            (1000, 1300, 100, None),
            (1300, 1400, 400, Some(22)),
            (1400, 1450, 500, Some(24)),
            (1450, 1500, 550, None),
            (1500, 1600, 600, Some(25)),
        ];
        assert_eq!(told.collect::<Vec<_>>(), expected);
        let torn = region.torn(Lsn(1450)).expect("a write left traces there");
        assert_eq!((torn.from, torn.to, torn.position), (Lsn(1470), Lsn(1480), 570));
    }
}
