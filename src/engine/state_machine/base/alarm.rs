//! Implements alarms, with which a state machine asks to be woken at a given time. When an alarm is
//! due, the leader proposes a log entry for it. No timer runs while no alarm is set.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::{AsyncContext, SpawnHandle};
use jangada_raft::RoleKind;

use crate::runtime::clock::Timestamp;
use crate::seam::controls::MachineControls;
use crate::state_machine::{Base, Context};

/// The wall clock is read at least this often, because it can be adjusted at any time.
const MAX_WAIT: Duration = Duration::from_secs(1);
/// While an alarm is overdue, a leader proposes its entry again after this time, and any other
/// server checks whether it has become the leader.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The timer for a state machine's next alarm.
pub(crate) struct Alarm {
    /// Tells when the next alarm is due, and which entry to propose for it.
    controls: Option<Arc<dyn MachineControls>>,
    /// The time of the alarm that the running timer is for, and the timer's handle.
    timer: Option<(Timestamp, SpawnHandle)>,
}

impl Alarm {
    pub(crate) fn new(controls: Option<Arc<dyn MachineControls>>) -> Self {
        Self { controls, timer: None }
    }
}

impl Base {
    /// Sets the timer for the state machine's next alarm, unless it is already set. If the alarm is
    /// due and this server is the leader, also proposes the alarm's entry.
    pub(crate) fn schedule_alarm(&mut self, ctx: &mut Context) {
        let Some(controls) = &self.alarm.controls else { return };
        let Some((due, entry)) = controls.alarm() else { return };
        let is_scheduled = self.alarm.timer.is_some_and(|(scheduled_for, _)| scheduled_for == due);
        if is_scheduled || self.shared.has_ended() {
            return;
        }

        let wall_clock_now = self.server.local.date(self.server.clock.now());
        let nanos_left = due.nanos().saturating_sub(wall_clock_now.nanos());
        let leads = matches!(self.shared.role(), Some((RoleKind::Leader, _)));
        let wait = match u64::try_from(nanos_left) {
            Ok(nanos @ 1..) => Duration::from_nanos(nanos).min(MAX_WAIT),
            // The alarm is due.
            _ => {
                if leads && !self.shared.is_paused() {
                    self.server.propose(entry);
                }
                RETRY_AFTER
            }
        };

        let timer = ctx.run_later(wait, |actor, ctx| {
            actor.base().alarm.timer = None;
            actor.base().schedule_alarm(ctx);
        });
        if let Some((_, earlier)) = self.alarm.timer.replace((due, timer)) {
            ctx.cancel_future(earlier);
        }
    }
}
