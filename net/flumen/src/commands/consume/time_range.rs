//! The timestamps that `--until TIME` selects. Producers choose them, so they can be in any order, and no offset
//! marks the end of the range.

use flumen_cli::args::records::ConsumeArgs;
use flumen_cli::args::values::OffsetSpec;
use flumen_model::{Code, Error, Result, UnixMillis};
use std::ops::Range;

pub(super) type TimeRange = Range<UnixMillis>;

/// The range of `--from` and `--until`, if the latter is a time. It also refuses times that must have a zone.
pub(super) fn of(args: &ConsumeArgs, now: UnixMillis) -> Result<Option<TimeRange>> {
    if args.commits() {
        for position in args.until.into_iter().chain([args.from]) {
            position.require_zone().map_err(|message| Error::new(Code::InvalidRequest, message))?;
        }
    }
    let Some(OffsetSpec::Time(until)) = args.until else { return Ok(None) };
    let from = match args.from {
        // A subscription's --from is only where it begins, and a later run must not skip late records.
        OffsetSpec::Time(from) if !args.commits() => from.resolve(now),
        _ => UnixMillis(i64::MIN),
    };
    Ok(Some(from..until.resolve(now)))
}
