//! Warnings that the node's own tasks add to the status of its first shard.

use flumen_io::Mono;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// The texts by their subjects, each with the time at which it ends by itself.
#[derive(Default)]
pub struct NodeWarnings(RefCell<BTreeMap<String, (String, Option<Mono>)>>);

impl NodeWarnings {
    /// Adds or replaces the warning about a subject.
    pub fn set(&self, subject: &str, text: String, until: Option<Mono>) {
        self.0.borrow_mut().insert(subject.to_owned(), (text, until));
    }

    /// Ends the warning about a subject.
    pub fn clear(&self, subject: &str) {
        self.0.borrow_mut().remove(subject);
    }

    /// The texts of the warnings that have not ended.
    pub fn current(&self, now: Mono) -> Vec<String> {
        let mut all = self.0.borrow_mut();
        all.retain(|_, (_, until)| until.is_none_or(|until| now < until));
        all.values().map(|(text, _)| text.clone()).collect()
    }
}
