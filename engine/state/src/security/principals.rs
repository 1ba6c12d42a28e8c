//! The principals of one client: its user's, then those of its groups. They form one string, so that they fit
//! where requests and group snapshots hold a principal. A single principal is such a string too.

/// No login yields a name with this character.
const SEPARATOR: char = '\0';

/// The start of a group's principal in ACLs.
pub const GROUP_PREFIX: &str = "Group:";

/// The principals of a user who belongs to some groups.
pub fn with_groups(user: String, groups: &[String]) -> String {
    groups.iter().fold(user, |all, group| append(all, GROUP_PREFIX) + group)
}

/// The principal of the user.
pub fn user_of(principals: &str) -> &str {
    each(principals).next().unwrap_or_default()
}

pub(super) fn each(principals: &str) -> impl Iterator<Item = &str> {
    principals.split(SEPARATOR)
}

pub(super) fn append(mut principals: String, next: &str) -> String {
    principals.push(SEPARATOR);
    principals + next
}
