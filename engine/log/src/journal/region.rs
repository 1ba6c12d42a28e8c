//! A range of the journal in which the scan finds no intact write. It collects the surviving headers of the
//! writes that were there. Affected Raft groups are identified only from a write's own directory.

use flumen_model::Lsn;
use std::collections::BTreeMap;
use std::path::PathBuf;

use super::directory::DirectoryEntry;
use super::parse::SurvivingHeader;
use super::report::{AffectedRaftGroups, JournalCorruption, TornWrite};

/// A range without intact writes. Its end is determined later in the scan.
pub(crate) struct SuspectRegion {
    file: PathBuf,
    /// Its start as a byte position in the file.
    position: u64,
    from: Lsn,
    /// The remnants of writes, by start LSN.
    writes: BTreeMap<Lsn, WriteRemnant>,
    /// The sequence number of a lost file within the range.
    lost_file: Option<u64>,
}

struct WriteRemnant {
    end: Lsn,
    directory: Option<Vec<DirectoryEntry>>,
}

impl SuspectRegion {
    /// Starts a range at `from`.
    pub(crate) fn new(file: PathBuf, position: u64, from: Lsn) -> SuspectRegion {
        SuspectRegion { file, position, from, writes: BTreeMap::new(), lost_file: None }
    }

    /// Its start LSN.
    pub(crate) fn from(&self) -> Lsn {
        self.from
    }

    /// Records that the range contains a lost file.
    pub(crate) fn lose_file(&mut self, seq: u64) {
        self.lost_file.get_or_insert(seq);
    }

    /// Adds a surviving header. It is ignored if its write is empty or starts before the range.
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

    /// The first write remnant at or after `from`. With no evidence that it was durable, it is a torn write.
    pub(crate) fn torn(&self, from: Lsn) -> Option<TornWrite> {
        let (&start, traces) = self.writes.range(from..).next()?;
        Some(TornWrite {
            file: self.file.clone(),
            position: self.position_of(start),
            from: start,
            to: traces.end,
        })
    }

    /// Reports the range up to `to` as corrupt: one item for each write whose directory survived, and items
    /// with unknown Raft groups for the gaps between them.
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
            AffectedRaftGroups::Known(owners) => format!("{} Raft groups lost frames in it", owners.len()),
            AffectedRaftGroups::Unknown => "the affected partitions cannot be determined".to_string(),
        };
        let location = match self.lost_file {
            Some(seq) => {
                format!("journal file number {seq} is missing or both copies of its header are corrupt")
            }
            None => format!("acknowledged data in {} is corrupt from byte {position}", self.file.display()),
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
    fn corruption_is_reported_per_write_with_the_raft_groups_in_its_directory() {
        let mut region = SuspectRegion::new("J0001".into(), 100, Lsn(1000));
        let mut add = |start, end, raft_group: Option<u64>| {
            let directory = raft_group.map(|raft_group| vec![owner(raft_group)]);
            region.add(SurvivingHeader { write_start: Lsn(start), write_end: Lsn(end), directory });
        };
        // A write that starts before the range is ignored, and so is an empty one.
        add(900, 1100, Some(20));
        add(1200, 1200, Some(21));
        add(1300, 1400, Some(22));
        add(1300, 1400, None);
        add(1350, 1500, Some(23));
        add(1400, 1450, Some(24));
        add(1470, 1480, None);
        add(1500, 1700, Some(25));
        let reported = region.corruption(Lsn(1600)).into_iter().map(|corruption| {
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
        assert_eq!(reported.collect::<Vec<_>>(), expected);
        let torn = region.torn(Lsn(1450)).expect("a write left a remnant there");
        assert_eq!((torn.from, torn.to, torn.position), (Lsn(1470), Lsn(1480), 570));
    }
}
