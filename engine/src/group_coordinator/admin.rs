//! The coordinator's handlers that list, describe and delete groups.

use super::GroupCoordinator;
use crate::groups::{GroupDescription, GroupListing, GroupStatus, unknown_group};
use crate::offsets::{Command, Subscription, SubscriptionName};
use flumen_io::IoBackend;
use flumen_model::Result;
use std::collections::BTreeMap;

impl<B: IoBackend> GroupCoordinator<B> {
    pub(super) fn list_groups(&self) -> Vec<GroupListing> {
        self.offsets.with(|offsets| {
            let mut groups: BTreeMap<Box<str>, GroupListing> = BTreeMap::new();
            for (name, subscription) in offsets.subscriptions() {
                let empty = GroupListing {
                    group: name.as_str().into(),
                    protocol_type: type_of(subscription),
                    status: self.status_of_stored(name.as_str()),
                };
                groups.insert(empty.group.clone(), empty);
            }
            let live = self.groups.borrow();
            groups.extend(live.list().map(|listing| (listing.group.clone(), listing)));
            groups.into_values().collect()
        })
    }

    /// The status of a group without consumers.
    fn status_of_stored(&self, group: &str) -> GroupStatus {
        if self.shares.members.borrow().has(group) { GroupStatus::Stable } else { GroupStatus::Empty }
    }

    pub(super) fn describe_group(&self, group: &str) -> Result<GroupDescription> {
        if let Some(description) = self.groups.borrow().describe(group) {
            return Ok(description);
        }
        self.offsets.with(|offsets| {
            let subscription = offsets.subscription(group).ok_or_else(|| unknown_group(group))?;
            Ok(GroupDescription {
                status: self.status_of_stored(group),
                protocol_type: type_of(subscription),
                protocol: Box::default(),
                members: Vec::new(),
            })
        })
    }

    pub(super) async fn delete_group(&self, group: &str) -> Result<()> {
        let subscription = SubscriptionName::of_group(group)?;
        self.groups.borrow().check_delete(group)?;
        self.commit(&Command::DeleteSubscription { subscription }).await.map(|_| ())
    }
}

fn type_of(subscription: &Subscription) -> Box<str> {
    subscription.generation().map(|generation| generation.protocol_type.clone()).unwrap_or_default()
}
