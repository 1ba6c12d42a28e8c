//! Lists of racks, in the order in which they are preferred for leaders.

/// The topic setting.
pub const LEADER_RACKS: &str = "leader.racks";
/// The longest list.
const LIST_BYTES_MAX: usize = 256;

/// Normalizes a user's list. The error describes a valid one.
pub(crate) fn parse(text: &str) -> Result<String, String> {
    if text.len() > LIST_BYTES_MAX || text.contains(char::is_control) {
        return Err(format!("a list of racks such as a,b, of at most {LIST_BYTES_MAX} bytes"));
    }
    Ok(Vec::from_iter(text.split(',').map(str::trim).filter(|rack| !rack.is_empty())).join(","))
}

/// The position of a rack in a normalized list. All other racks share the last one.
pub fn rank(list: &str, rack: &str) -> usize {
    list.split_terminator(',').take_while(|listed| *listed != rack).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unlisted_racks_and_nodes_without_one_come_last() {
        let list = parse(" b, ,a,").unwrap();
        assert_eq!(["b", "a", "ab", ""].map(|rack| rank(&list, rack)), [0, 1, 2, 2]);
        assert_eq!(["a", ""].map(|rack| rank("", rack)), [0, 0]);
        assert!(parse("a\u{1b}").is_err() && parse(&"a".repeat(257)).is_err());
    }
}
