//! The stored settings of consumer groups. As in Kafka they are independent of the groups: they may be set
//! before a group exists, and remain when it expires or is deleted. The crate's `FORMAT.md` has the layout.

use super::{Bounds, Offsets, Outcome, SubscriptionName, too_large};
use crate::groups::ConsumerSettings;
use crate::metadata::flat::{Reader, put_count, put_string};
use bytes::{BufMut, BytesMut};
use flumen_model::{Code, Error, Result};
use std::collections::BTreeMap;
use std::rc::Rc;

/// The settings of all groups that have any. A clone is cheap.
pub type AllSettings = Rc<BTreeMap<SubscriptionName, ConsumerSettings>>;

/// Two lengths, or a length and a value.
const ROW_BYTES: usize = 8;
/// The stored value that restores a default.
const UNSET: i32 = -1;

/// Updates of one group's settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdateSettings {
    /// The group.
    pub group: SubscriptionName,
    /// The leader's limits.
    pub bounds: Bounds,
    /// Keys with their new values; `None` restores the default.
    pub updates: Vec<(String, Option<i32>)>,
}

impl Offsets {
    /// The settings of all consumer groups.
    pub fn group_settings(&self) -> &AllSettings {
        &self.settings
    }

    /// Whether a snapshot needs the feature *group settings*.
    pub fn has_group_settings(&self) -> bool {
        !self.settings.is_empty()
    }

    /// An update that does not grow the state always succeeds.
    pub(super) fn update_settings(&mut self, update: UpdateSettings) -> Result<Outcome> {
        let UpdateSettings { group, bounds, updates } = update;
        let old = self.settings.get(&group).cloned().unwrap_or_default();
        let new = old.updated(&updates);
        let bytes = self.bytes + bytes_of(&group, &new) - bytes_of(&group, &old);
        if bytes > self.bytes.max(bounds.state_bytes_max) {
            return Err(too_large(&group, bytes, bounds.state_bytes_max));
        }
        if old.0.is_empty() && !new.0.is_empty() && self.settings.len() >= bounds.subscriptions_max as usize {
            let count = self.settings.len();
            let message =
                format!("the limit of {count} groups with settings is reached; delete unused settings");
            return Err(Error::new(Code::LimitReached, message));
        }
        self.bytes = bytes;
        let all = Rc::make_mut(&mut self.settings);
        match new.0.is_empty() {
            true => all.remove(&group),
            false => all.insert(group, new),
        };
        Ok(Outcome::Committed)
    }

    /// Adopts the settings of another state.
    pub(super) fn set_all_settings(&mut self, all: AllSettings) {
        self.bytes += all.iter().map(|(group, settings)| bytes_of(group, settings)).sum::<u64>();
        self.settings = all;
    }
}

/// The size of a group's settings in a snapshot.
fn bytes_of(group: &SubscriptionName, settings: &ConsumerSettings) -> u64 {
    let rows: usize = settings.0.iter().map(|(key, _)| ROW_BYTES + key.len()).sum();
    if rows == 0 { 0 } else { (ROW_BYTES + group.as_str().len() + rows) as u64 }
}

pub(super) fn put_updates(out: &mut BytesMut, updates: &[(String, Option<i32>)]) {
    put_count(out, updates.len());
    for (key, value) in updates {
        put_string(out, key);
        out.put_i32_le(value.unwrap_or(UNSET));
    }
}

pub(super) fn read_updates(reader: &mut Reader<'_>) -> Result<Vec<(String, Option<i32>)>> {
    let count = reader.count(ROW_BYTES)?;
    let update = |_| Ok((reader.string()?.to_owned(), Some(reader.i32()?).filter(|value| *value != UNSET)));
    (0..count).map(update).collect()
}

pub(super) fn put_all(out: &mut BytesMut, all: &AllSettings) {
    put_count(out, all.len());
    for (group, settings) in all.iter() {
        put_string(out, group.as_str());
        let rows: Vec<_> = settings.0.iter().map(|(key, value)| (key.clone(), Some(*value))).collect();
        put_updates(out, &rows);
    }
}

pub(super) fn read_all(reader: &mut Reader<'_>) -> Result<AllSettings> {
    let mut all = BTreeMap::new();
    for _ in 0..reader.count(ROW_BYTES)? {
        let group = SubscriptionName::read(reader)?;
        let rows = read_updates(reader)?;
        let is_valid = !rows.is_empty()
            && rows.iter().all(|(_, value)| value.is_some())
            && rows.is_sorted_by(|one, next| one.0 < next.0)
            && all.last_key_value().is_none_or(|(last, _)| *last < group);
        if !is_valid {
            return Err(reader.malformed("group settings are empty or out of order"));
        }
        all.insert(group, ConsumerSettings::default().updated(&rows));
    }
    Ok(Rc::new(all))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::offsets::Command;
    use flumen_model::UnixMillis;

    fn update(state: &mut Offsets, group: &str, value: Option<i32>) -> Result<Outcome> {
        let update = UpdateSettings {
            group: SubscriptionName::of_group(group)?,
            bounds: Bounds { subscriptions_max: 1, state_bytes_max: 100 },
            updates: vec![("k".into(), value)],
        };
        state.apply(state.applied() + 1, &Command::UpdateSettings(update).encode())
    }

    #[test]
    fn settings_are_bounded_and_need_version_3_only_while_there_are_some() {
        let mut state = Offsets::new();
        update(&mut state, "g", Some(7)).unwrap();
        let bytes = state.snapshot();
        let settings = b"\x01\0\0\0\x01\0\0\0g\x01\0\0\0\x01\0\0\0k\x07\0\0\0";
        assert_eq!(bytes, [&[3, 0, 1, 0, 0, 0, 0, 0, 0, 0][..], &[0; 8], settings].concat());
        for copy in [Offsets::restore(&bytes).unwrap(), state.to_standalone(UnixMillis(0), &BTreeMap::new())]
        {
            assert_eq!((copy.snapshot(), copy.state_bytes()), (bytes.clone(), state.state_bytes()));
        }
        (0..bytes.len()).for_each(|cut| assert!(Offsets::restore(&bytes[..cut]).is_err()));

        assert_eq!(update(&mut state, "h", Some(7)).unwrap_err().code, Code::LimitReached);
        update(&mut state, "g", None).unwrap();
        assert_eq!((state.snapshot()[0], state.state_bytes()), (1, 0));
        assert_eq!(update(&mut state, &"h".repeat(100), Some(7)).unwrap_err().code, Code::LimitReached);
    }
}
