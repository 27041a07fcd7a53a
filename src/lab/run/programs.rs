//! To rehearse an upgrade, each server of a sandbox runs either the old or the new version of a
//! custom state machine. This module tracks which, executes `install`, and decides whether `raise`
//! is allowed.
//!
//! A *program* is the binary that a server would run: the old or the new one. A rehearsal has three
//! steps:
//!
//! 1. `install old`, on all servers and before any call, starts the cluster with the old program.
//! 2. `install new` upgrades servers. `install old` can still roll them back.
//! 3. `raise` activates the new version, once every server has the new program. After that, a
//!    rollback is impossible.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use jangada_engine::internal::prelude::*;
use jangada_engine::{Order, OrderError, Sandbox, Servers};
use jangada_machine::internal::Blueprint;
use jangada_raft::ServerId;
use jangada_script::internal::Program;

/// Which program, old or new, each server runs. All run the new program until `install old`.
#[derive(Clone, Default)]
pub(super) struct Programs(Rc<RefCell<Installed>>);

#[derive(Default)]
struct Installed {
    /// The servers whose program `install` has changed. These entries override `on_all`.
    by_server: BTreeMap<ServerId, Program>,
    /// The program that was last installed on all servers. Servers that are added later get it,
    /// too.
    on_all: Option<Program>,
    /// Whether the cluster started with the old program.
    is_upgrade: bool,
    /// Whether the new version may be active already, which rules out a rollback.
    is_final: bool,
}

impl Installed {
    fn program_of(&self, server: ServerId) -> Program {
        self.by_server.get(&server).copied().or(self.on_all).unwrap_or(Program::New)
    }
}

impl Programs {
    pub(super) fn is_upgrade(&self) -> bool {
        self.0.borrow().is_upgrade
    }

    /// Records that a client makes a call. If the cluster did not start with the old program, the
    /// first call activates the new version, so `install old` must be refused from then on.
    pub(super) fn note_call(&self) {
        let installed = &mut *self.0.borrow_mut();
        if !installed.is_upgrade {
            installed.is_final = true;
        }
    }

    /// Installs a program on these servers. A running server whose program changes is restarted.
    pub(super) async fn install(
        &self,
        sandbox: &Sandbox,
        blueprint: &Blueprint,
        program: Program,
        servers: &Servers,
    ) -> Result<(), OrderError> {
        let ids = sandbox.resolve(servers)?;
        if program == Program::Old {
            self.admit_old(sandbox, blueprint, servers).map_err(OrderError::Process)?;
        }

        for server in ids {
            if self.0.borrow().program_of(server) != program {
                // A server that is down refuses `Stop`. It gets the program, but stays down.
                let was_up = sandbox.order(Order::Stop(server.into())).await.is_ok();
                self.0.borrow_mut().by_server.insert(server, program);
                if was_up {
                    // Ignore a failure to start. A server that finds its disk corrupted stays down,
                    // and reports that by itself.
                    drop(sandbox.order(Order::Start(server.into())).await);
                }
            }
        }

        if *servers == Servers::All {
            self.0.borrow_mut().on_all = Some(program);
        }
        Ok(())
    }

    /// Checks that the old program may be installed. If so, makes the sandbox create each server's
    /// state machine from the program that the server has.
    fn admit_old(
        &self,
        sandbox: &Sandbox,
        blueprint: &Blueprint,
        servers: &Servers,
    ) -> Result<(), String> {
        let installed = &mut *self.0.borrow_mut();
        let Some(old) = blueprint.earlier().cloned() else {
            return Err(
                "`install old` needs the previous version of the state machine: provide it with \
                 `Simulation::upgrade_from`"
                    .into(),
            );
        };

        // The first `install old` must cover all servers. Later ones may roll back single servers.
        let is_partial_start = !installed.is_upgrade && *servers != Servers::All;
        if installed.is_final || is_partial_start {
            return Err("the old program can be installed only before `raise`, and only in a \
                        cluster that has begun with `install old` on all servers"
                .into());
        }

        installed.is_upgrade = true;
        let programs = self.clone();
        let new = blueprint.clone();
        // `fresh` and `successor` both build an empty state machine. A successor also knows the old
        // version. While that version is active, it refuses the commands that the old program could
        // not read.
        sandbox.choose_machines(move |server| match programs.0.borrow().program_of(server) {
            Program::Old => old.fresh(),
            Program::New => new.successor(),
        });
        Ok(())
    }

    /// Checks that `raise` is allowed, which requires the new program on every server. If so, marks
    /// the upgrade as final, so that no server can get the old program again.
    pub(super) fn admit_raise(&self, sandbox: &Sandbox) -> Result<(), OrderError> {
        let servers = sandbox.resolve(&Servers::All)?;
        let installed = &mut *self.0.borrow_mut();
        if let Some(server) =
            servers.into_iter().find(|id| installed.program_of(*id) == Program::Old)
        {
            let advice = format!("{server} has the old program; `install new` comes first");
            return Err(OrderError::Process(advice));
        }
        installed.on_all = Some(Program::New);
        installed.is_final = true;
        Ok(())
    }
}
