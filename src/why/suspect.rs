//! Finds the *suspects* for a `why` question: the steps of a run that gave orders, and so may have
//! caused the *symptom*, the fact that was asked about. This module also determines which suspects
//! could do harm, and how long each was in effect. The search for the cause, in `jangada-lab`, then
//! replays the run without some of the suspects.
//!
//! A *step* is one item of the session's timeline, and may give several orders, such as `crash 2`.
//! An *intervention* is an order that only a sandbox can carry out, such as holding back a message.

use jangada_engine::internal::{Intervention, MessageAction, MessageChoice, TimerAction};
use jangada_engine::{Order, Servers};
use jangada_raft::Time;
use jangada_storage::DiskFault;

use super::run_log::{Event, Record, RunLog};

/// A step whose orders were carried out.
#[derive(Clone, PartialEq, Debug)]
pub struct Suspect {
    /// The step's index in the timeline.
    pub step: usize,
    /// When the step gave its first order.
    pub at: Time,
    /// The sequence number of its first order in the run log.
    pub(super) seq: u64,
    /// The orders, with `leader` and `followers` replaced by the servers that were meant.
    pub orders: Vec<Order>,
    /// The orders that only a sandbox can carry out.
    pub(super) interventions: Vec<Intervention>,
    /// For each of `orders`, the time at which a later order undid it, or `None` if it is still in
    /// force. An order with a momentary effect counts as undone at once.
    undone: Vec<Option<Time>>,
}

impl RunLog {
    /// Returns two lists about the steps before the sequence number `before`: the suspects, oldest
    /// first, and the indexes of the steps whose orders were all refused.
    pub fn suspects(&self, before: u64) -> (Vec<Suspect>, Vec<usize>) {
        let mut suspects: Vec<Suspect> = Vec::new();
        let mut refused = Vec::new();
        let mut step = None;
        // The orders that have not been undone yet, each as the index of its suspect and its index
        // among that suspect's orders.
        let mut in_force: Vec<(usize, usize)> = Vec::new();

        for event in self.events().take_while(|event| event.seq < before) {
            match (&event.what, step) {
                (Event::Step(begun), _) => step = Some(*begun),
                (
                    Event::Ordered { refused: true, .. } | Event::Intervened { refused: true, .. },
                    _,
                ) => {
                    if let Some(step) = step {
                        refused.push(step);
                    }
                }
                (Event::Ordered { order, .. }, Some(step)) => {
                    // Mark the earlier orders that this one undoes.
                    in_force.retain(|(suspect_index, order_index)| {
                        let suspect = &mut suspects[*suspect_index];
                        let is_undone = undoes(order, &suspect.orders[*order_index]);
                        suspect.undone[*order_index] = is_undone.then_some(event.at);
                        !is_undone
                    });

                    // Add the order to its step's suspect. It stays in force unless its effect is
                    // momentary.
                    let suspect_index = find_or_add_suspect(step, event, &mut suspects);
                    let suspect = &mut suspects[suspect_index];
                    let is_over = is_over_at_once(order);
                    if !is_over {
                        in_force.push((suspect_index, suspect.orders.len()));
                    }
                    suspect.orders.push(order.clone());
                    suspect.undone.push(is_over.then_some(event.at));
                }
                (Event::Intervened { order, .. }, Some(step)) => {
                    let suspect_index = find_or_add_suspect(step, event, &mut suspects);
                    suspects[suspect_index].interventions.push(order.clone());
                }
                _ => {}
            }
        }

        // A step counts as refused only if none of its orders was carried out.
        refused.retain(|step| suspects.binary_search_by_key(step, |it| it.step).is_err());
        (suspects, refused)
    }
}

/// Returns the index of the suspect for this step. If there is none yet, adds one that begins with
/// this event.
fn find_or_add_suspect(step: usize, event: &Record<Event>, suspects: &mut Vec<Suspect>) -> usize {
    if suspects.last().is_none_or(|last| last.step != step) {
        suspects.push(Suspect {
            step,
            at: event.at,
            seq: event.seq,
            orders: Vec::new(),
            interventions: Vec::new(),
            undone: Vec::new(),
        });
    }
    suspects.len() - 1
}

impl Suspect {
    /// Returns whether one of the step's orders may still have been in force at this moment.
    pub fn lasts_until(&self, moment: Time) -> bool {
        // The end of an intervention is not tracked. A momentary one is over right after the step,
        // and any other is assumed to last.
        let lasts = |order: &Intervention| self.at >= moment || !acts_once(order);
        self.undone.iter().any(|undone| undone.is_none_or(|undone| undone >= moment))
            || self.interventions.iter().any(lasts)
    }

    /// Returns whether the step can do harm, as opposed to only repairing a fault or preparing the
    /// cluster.
    pub fn is_fault(&self) -> bool {
        self.orders.iter().any(is_fault) || self.interventions.iter().any(disturbs)
    }

    /// Returns whether the step only makes things happen sooner or later, and disables nothing.
    pub fn only_shifts_timing(&self) -> bool {
        let expires_timer =
            |it: &_| matches!(it, Intervention::Timer { action: TimerAction::Expire, .. });
        self.orders.iter().all(shifts_timing) && self.interventions.iter().all(expires_timer)
    }

    /// Returns whether one of the step's orders changes the members of the cluster.
    pub fn changes_members(&self) -> bool {
        use Order::{Add, Members, Remove, Salvage};
        let changes = |it: &Order| matches!(it, Add { .. } | Remove(_) | Members(_) | Salvage(_));
        self.orders.iter().any(changes)
    }
}

/// Returns whether an order can do harm. An order that restores a normal value, such as a latency
/// of zero, cannot.
fn is_fault(order: &Order) -> bool {
    match order {
        Order::Recover(_)
        | Order::Resume(_)
        | Order::Start(_)
        | Order::Heal
        | Order::HealLinks { .. }
        | Order::Snapshot(_)
        | Order::Rejoin(_) => false,
        Order::Speed { latency, .. }
        | Order::DiskLatency { latency, .. }
        | Order::ApplyLatency { latency, .. } => !latency.is_zero(),
        Order::Delay { latency, jitter, .. } => !latency.is_zero() || !jitter.is_zero(),
        Order::Loss { probability, .. }
        | Order::Duplicate { probability, .. }
        | Order::Reorder { probability, .. } => *probability > 0.0,
        Order::ClockRate { rate, .. } => *rate != 1.0,
        Order::DiskFault { fault, .. } => !matches!(fault, DiskFault::Free | DiskFault::Mend),
        Order::Partition(groups) => !groups.is_empty(),
        Order::Crash(_)
        | Order::Pause(_)
        | Order::Stop(_)
        | Order::Cut { .. }
        | Order::Timeout(_)
        | Order::DiskStall(_)
        | Order::ApplyStall(_)
        | Order::ClockJump { .. }
        | Order::ElectionTimeout { .. }
        | Order::Heartbeat(_)
        | Order::Add { .. }
        | Order::Remove(_)
        | Order::Members(_)
        | Order::Priority { .. }
        | Order::Transfer(_)
        | Order::Salvage(_) => true,
    }
}

fn shifts_timing(order: &Order) -> bool {
    match order {
        // Lost messages are sent again, so a partial loss only delays them.
        Order::Loss { probability, .. } => *probability < 1.0,
        Order::Speed { .. }
        | Order::DiskLatency { .. }
        | Order::ApplyLatency { .. }
        | Order::Delay { .. }
        | Order::Duplicate { .. }
        | Order::Reorder { .. }
        | Order::ClockRate { .. }
        | Order::Timeout(_)
        | Order::Transfer(_) => true,
        _ => false,
    }
}

/// Returns whether an intervention can do harm, as opposed to undoing another or changing a
/// setting.
fn disturbs(order: &Intervention) -> bool {
    let repairs = matches!(
        order,
        Intervention::Timer { action: TimerAction::Run, .. }
            | Intervention::Rate { rate: None, .. }
    );
    !repairs && !order.is_setting()
}

/// Returns whether an intervention has only a momentary effect. Holding a timer or a message lasts,
/// and so does an action on messages that are not chosen by their number.
fn acts_once(order: &Intervention) -> bool {
    match order {
        Intervention::Timer { action, .. } => *action != TimerAction::Hold,
        Intervention::Messages { action, choice } => {
            *action != MessageAction::Hold && matches!(choice, MessageChoice::Number(_))
        }
        _ => false,
    }
}

/// Returns whether an order leaves nothing to undo, because it is momentary or harmless.
fn is_over_at_once(order: &Order) -> bool {
    matches!(order, Order::Timeout(_) | Order::ClockJump { .. } | Order::Transfer(_))
        || !is_fault(order)
}

/// Returns whether a `later` order undoes all that `fault` did, by repairing it or by replacing it
/// with a new value.
fn undoes(later: &Order, fault: &Order) -> bool {
    match (later, fault) {
        (Order::Heal, _) => matches!(
            fault,
            Order::Partition(_)
                | Order::Cut { .. }
                | Order::Delay { .. }
                | Order::Loss { .. }
                | Order::Duplicate { .. }
                | Order::Reorder { .. }
        ),
        // Orders about servers: the later order's servers `a` must include the fault's servers `b`.
        (
            Order::Recover(a) | Order::Start(a) | Order::Rejoin(a),
            Order::Crash(b) | Order::Stop(b),
        )
        | (Order::Rejoin(a), Order::DiskFault { servers: b, fault: DiskFault::Destroy })
        | (Order::Priority { servers: a, .. }, Order::Priority { servers: b, .. })
        | (Order::Resume(a), Order::Pause(b))
        | (Order::Speed { servers: a, .. }, Order::Speed { servers: b, .. })
        | (
            Order::DiskLatency { servers: a, .. } | Order::DiskStall(a),
            Order::DiskLatency { servers: b, .. } | Order::DiskStall(b),
        )
        | (
            Order::DiskFault { servers: a, fault: DiskFault::Free | DiskFault::Mend },
            Order::DiskFault { servers: b, fault: DiskFault::Full | DiskFault::Low },
        )
        | (
            Order::ApplyLatency { servers: a, .. } | Order::ApplyStall(a),
            Order::ApplyLatency { servers: b, .. } | Order::ApplyStall(b),
        )
        | (Order::ClockRate { servers: a, .. }, Order::ClockRate { servers: b, .. }) => {
            covers(a, b)
        }
        // Orders about links: the later order's links `a -> b` must include the fault's `c -> d`.
        (
            Order::HealLinks { from: a, to: b },
            Order::Cut { from: c, to: d }
            | Order::Delay { from: c, to: d, .. }
            | Order::Loss { from: c, to: d, .. }
            | Order::Duplicate { from: c, to: d, .. }
            | Order::Reorder { from: c, to: d, .. },
        )
        | (Order::Delay { from: a, to: b, .. }, Order::Delay { from: c, to: d, .. })
        | (Order::Loss { from: a, to: b, .. }, Order::Loss { from: c, to: d, .. })
        | (Order::Duplicate { from: a, to: b, .. }, Order::Duplicate { from: c, to: d, .. })
        | (Order::Reorder { from: a, to: b, .. }, Order::Reorder { from: c, to: d, .. }) => {
            covers(a, c) && covers(b, d)
        }
        // Adding and removing the same server undo each other.
        (Order::Add { server: added, .. }, Order::Remove(Servers::Only(removed)))
        | (Order::Remove(Servers::Only(removed)), Order::Add { server: added, .. }) => {
            removed.iter().all(|id| id == added)
        }
        // These orders apply to the whole cluster, and replace whatever was set before.
        (Order::Members(_), Order::Members(_) | Order::Add { .. } | Order::Remove(_))
        | (Order::Partition(_), Order::Partition(_) | Order::Cut { .. })
        | (Order::ElectionTimeout { .. }, Order::ElectionTimeout { .. })
        | (Order::Heartbeat(_), Order::Heartbeat(_)) => true,
        _ => false,
    }
}

/// Returns whether the servers of a `later` order include all servers of the `fault`.
fn covers(later: &Servers, fault: &Servers) -> bool {
    match (later, fault) {
        (Servers::All, _) => true,
        (Servers::Only(later), Servers::Only(fault)) => fault.iter().all(|id| later.contains(id)),
        _ => later == fault,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run_log::TraceItem;

    /// A line with `<->` gives two orders, and so does the line that undoes it.
    #[test]
    fn a_line_is_undone_when_each_of_its_orders_is() {
        let undone = |orders: &[&str]| {
            let mut run_log = RunLog::new(true);
            for (seq, order) in orders.iter().enumerate() {
                run_log.record(TraceItem::Step(seq / 2));
                run_log.record(TraceItem::Line(
                    &format!("0.00000{seq} order: {order}").parse().unwrap(),
                ));
            }
            let (suspects, _) = run_log.suspects(u64::MAX);
            suspects[0].undone.iter().all(Option::is_some)
        };
        for orders in [
            ["cut 1 -> 2", "cut 2 -> 1", "heal 1 -> 2", "heal 2 -> 1"],
            ["delay 1 -> 2 9ms", "delay 2 -> 1 9ms", "delay 1 -> 2 0ms", "delay 2 -> 1 0ms"],
        ] {
            assert!(undone(&orders), "{orders:?}");
            assert!(!undone(&orders[..3]), "{orders:?}");
        }
    }
}
