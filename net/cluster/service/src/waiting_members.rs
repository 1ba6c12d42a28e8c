//! The share group members whose acknowledgements wait for capacity in a shard's journal.

use flumen_engine::shares::Member;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The number of waiting requests of each member.
#[derive(Clone, Default)]
pub(crate) struct WaitingMembers(Rc<RefCell<BTreeMap<Member, usize>>>);

/// One request, which counts as waiting until this is dropped.
pub(crate) struct Registration(WaitingMembers, Member);

impl WaitingMembers {
    pub(crate) fn register(&self, member: Member) -> Registration {
        *self.0.borrow_mut().entry(member).or_default() += 1;
        Registration(self.clone(), member)
    }

    pub(crate) fn contains(&self, member: Member) -> bool {
        self.0.borrow().contains_key(&member)
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let Registration(WaitingMembers(counts), member) = self;
        let mut counts = counts.borrow_mut();
        let count = counts.get_mut(member).expect("a registered member has a count");
        *count -= 1;
        if *count == 0 {
            counts.remove(member);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_waits_until_its_last_request_has_ended() {
        let waiting = WaitingMembers::default();
        let (first, second) = (waiting.register(Member(1)), waiting.register(Member(1)));
        drop(first);
        assert!(waiting.contains(Member(1)) && !waiting.contains(Member(2)));
        drop(second);
        assert!(!waiting.contains(Member(1)));
    }
}
