//! What a session does when a connection ends: it reconnects, fails over, or gives up.

use super::{Notice, STANDBY, Session};
use crate::core::link::{BOOTSTRAP, Endpoint};
use crate::core::moment::Moment;
use crate::security::is_security_refusal;
use flumen_model::{Code, Error};

impl Session {
    /// Closes a connection from this side.
    pub(super) fn close_link(&mut self, place: Endpoint, error: Error, now: Moment) {
        // It may have been closed together with another link.
        let Some(live) = self.links[&place].live.as_ref() else { return };
        self.to_close.push(live.socket);
        self.went_down(place, error, now);
    }

    pub(super) fn went_down(&mut self, place: Endpoint, error: Error, now: Moment) {
        if place == STANDBY {
            return self.on_standby_lost(error, now);
        }
        if place.node != BOOTSTRAP {
            return self.lost_leader(place, &error, now);
        }
        let has_served = self.links[&place].has_served();
        let was_up = self.links[&place].is_up() && (has_served || !is_security_refusal(&error));
        let is_other = |other: &Endpoint| other.node == BOOTSTRAP && *other != place;
        let has_others = self.links.iter().any(|(other, link)| is_other(other) && link.is_up());
        // The node is still up if only one of several connections broke, or if it merely lacks the shard.
        let is_gone = error.code != Code::WrongShard && !(was_up && has_others);
        let at_once = is_gone && self.bootstrap.advance(&error, now, self.settings.backoff_max);
        let refusal = (!has_served).then(|| self.refusals.record(&error, self.bootstrap.count())).flatten();
        let error = self.bootstrap.explain(error);
        self.drop_link(place, &error, at_once, now);
        if is_gone && self.bootstrap.has_others() {
            // Fail over: close all connections to the old bootstrap node.
            self.drop_links(|place| place.node == BOOTSTRAP, &error, at_once, now);
            self.routes.change_bootstrap_node();
        }
        if let Some(refusal) = refusal {
            self.is_suspended = true;
            let next_attempt = now.plus(self.settings.backoff_max);
            self.links.get_mut(&place).expect("it has just gone down").pause_until(next_attempt);
            self.refuse(refusal, now);
        } else if !was_up && self.bootstrap.are_all_fatal() {
            self.refuse(error, now);
        }
    }

    fn refuse(&mut self, error: Error, now: Moment) {
        self.calls.end_all().into_iter().for_each(|call| self.complete_call(call, Err(error.clone()), now));
        self.notices.push_back(Notice::Refused(error));
    }

    /// Handles a lost connection to a leader. The next refresh shows whether the leader has changed.
    fn lost_leader(&mut self, place: Endpoint, error: &Error, now: Moment) {
        let began = self.links[&place].live.as_ref().map_or(now, |live| live.last_activity);
        let is_failed_login = |error: &Error| error.code == Code::AuthenticationFailed;
        let is_repeated = self.trouble_at(place).is_some_and(is_failed_login);
        if is_failed_login(error) && !self.links[&place].has_served() {
            // A leader that keeps refusing the login is as unusable as one that was never reached.
            self.reached.remove(&place.node);
        }
        self.drop_link(place, error, false, now);
        self.routes.lost(place.node);
        if is_failed_login(error) && !is_repeated && !self.calls.has_unrepeatable_in_flight() {
            // The bootstrap connection may be older than a password change. A new login there shows whether
            // all nodes refuse the credentials, or only this one lags.
            self.drop_links(|place| place.node == BOOTSTRAP, error, true, now);
        }
        if !self.reached.contains(&place.node) {
            self.missed.entry(place.node).or_insert(began);
        }
    }

    pub(super) fn drop_links(
        &mut self,
        which: impl Fn(&Endpoint) -> bool,
        error: &Error,
        at_once: bool,
        now: Moment,
    ) {
        let live = self.links.iter().filter(|(place, _)| which(place));
        let live = live.filter_map(|(place, link)| Some((*place, link.live.as_ref()?.socket)));
        for (place, socket) in live.collect::<Vec<_>>() {
            self.to_close.push(socket);
            self.drop_link(place, error, at_once, now);
        }
    }

    fn drop_link(&mut self, place: Endpoint, error: &Error, at_once: bool, now: Moment) {
        let link = self.links.get_mut(&place).expect("a live link");
        let is_refused = !link.has_served() && is_security_refusal(error);
        if place.node == BOOTSTRAP && link.has_served() {
            self.refusals.clear();
        }
        link.went_down(error.clone(), at_once, now, &mut self.rng);
        for (call, error) in self.calls.lost(place, error, is_refused, now, &mut self.rng) {
            self.complete_call(call, Err(error), now);
        }
        self.calls.note(error);
        self.notices.push_back(Notice::Down(place));
    }
}
