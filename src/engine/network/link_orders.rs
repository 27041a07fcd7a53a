//! Carries out orders such as `partition`, `cut` and `delay`, by changing the `LinkRule` that
//! describes the faults of each directed link.
//!
//! A sandbox applies an order to the links of all its servers. A server in its own process applies
//! it only to the links on which that server sends.

use std::collections::{BTreeMap, BTreeSet};

use jangada_net::LinkRule;
use jangada_raft::ServerId;

use super::Network;
use crate::messages::order::{
    LinkSet, MessageAction, MessageChoice, MessageFilter, Order, OrderError, Servers,
};

impl Network {
    /// Carries out an order about links, but only for the links from `senders`, because a link's
    /// rule takes effect at the sender. `resolve` turns a selection such as `followers` into server
    /// IDs. Orders that are not about links are ignored.
    ///
    /// # Errors
    /// If the order is invalid, or a selection of servers cannot be resolved. Nothing was changed.
    pub(crate) fn change_links<E: From<OrderError>>(
        &self,
        order: &Order,
        senders: &[ServerId],
        resolve: impl Fn(&Servers) -> Result<Vec<ServerId>, E>,
    ) -> Result<(), E> {
        // `change` applies `update` to the rule of every link from one selection of servers to
        // another.
        let change = |from: &Servers, to: &Servers, update: &dyn Fn(LinkRule) -> LinkRule| {
            let from = resolve(from)?;
            let to = resolve(to)?;
            // Refuse an order such as `cut 1 -> 1`, which names only the link from a server to
            // itself. In a cluster of one server, even `cut all -> all` resolves to that link, so
            // there the order is accepted, and does nothing.
            if let [only_server] = from[..]
                && from == to
                && resolve(&Servers::All)?.len() > 1
            {
                return Err(E::from(OrderError::OwnLink(only_server)));
            }

            for sender in from.iter().filter(|id| senders.contains(id)) {
                for receiver in to.iter().filter(|id| *id != sender) {
                    self.set_rule(*sender, *receiver, update(self.rule(*sender, *receiver)));
                }
            }
            Ok::<(), E>(())
        };

        match order {
            Order::Heal => {
                self.heal();
                self.end_interventions(LinkSet::ALL)?;
            }
            Order::Partition(groups) => self.apply_partition(groups, senders, &resolve)?,
            Order::HealLinks { from, to } => {
                change(from, to, &|_| LinkRule::default())?;
                let from = resolve(from)?.into();
                let to = resolve(to)?.into();
                self.end_interventions(LinkSet { from, to, both_ways: false })?;
            }
            Order::Cut { from, to } => change(from, to, &|rule| LinkRule { cut: true, ..rule })?,
            Order::Delay { from, to, latency, jitter } => {
                let latency = *latency;
                let jitter = *jitter;
                change(from, to, &|rule| LinkRule { latency, jitter, ..rule })?;
            }
            Order::Loss { from, to, probability } => {
                let loss = check_probability(*probability)?;
                change(from, to, &|rule| LinkRule { loss, ..rule })?;
            }
            Order::Duplicate { from, to, probability } => {
                let duplicate = check_probability(*probability)?;
                change(from, to, &|rule| LinkRule { duplicate, ..rule })?;
            }
            Order::Reorder { from, to, probability } => {
                let reorder = check_probability(*probability)?;
                change(from, to, &|rule| LinkRule { reorder, ..rule })?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Cuts the links from `senders` to the other sides of a partition, and restores the links
    /// within each side. Servers that no group names form one more side.
    fn apply_partition<E: From<OrderError>>(
        &self,
        groups: &[Servers],
        senders: &[ServerId],
        resolve: impl Fn(&Servers) -> Result<Vec<ServerId>, E>,
    ) -> Result<(), E> {
        let groups = groups.iter().map(&resolve).collect::<Result<Vec<_>, E>>()?;
        let sides = sides(&groups).map_err(OrderError::NamedTwice)?;
        let mut servers: BTreeSet<ServerId> = resolve(&Servers::All)?.into_iter().collect();
        servers.extend(sides.keys());
        for from in senders {
            for to in servers.iter().filter(|to| *to != from) {
                // The side of a server that no group names is `None`, so all of those share a side.
                let cut = sides.get(from) != sides.get(to);
                self.set_rule(*from, *to, LinkRule { cut, ..self.rule(*from, *to) });
            }
        }
        Ok(())
    }

    /// Removes the bandwidth limits of these links, cancels the orders about their messages, and
    /// releases the messages that are held.
    fn end_interventions(&self, links: LinkSet) -> Result<(), OrderError> {
        self.set_rate(&links, None);
        let all = MessageChoice::Every(MessageFilter::any(links));
        self.intercept(MessageAction::Release, &all).map(drop)
    }
}

/// Returns the probability, or an error if it is not between 0 and 1.
fn check_probability(probability: f64) -> Result<f64, OrderError> {
    if (0.0..=1.0).contains(&probability) { Ok(probability) } else { Err(OrderError::Probability) }
}

/// Maps each server in `groups` to its side of the partition, which is the index of its group. If a
/// server is named twice, returns its ID as the error.
fn sides(groups: &[Vec<ServerId>]) -> Result<BTreeMap<ServerId, usize>, ServerId> {
    let mut sides = BTreeMap::new();
    for (side, group) in groups.iter().enumerate() {
        for id in group {
            if sides.insert(*id, side).is_some() {
                return Err(*id);
            }
        }
    }
    Ok(sides)
}
