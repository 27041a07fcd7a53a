//! The statement `submit` runs a scenario file on the current cluster, provided that the cluster
//! has the settings which the scenario asks for.

use std::mem::discriminant;

use jangada_script::internal::Setting;
use jangada_script::internal::prelude::*;

use super::{Cluster, Failure, Runner, scenario_file};

/// How deeply scenarios may submit one another.
const MAX_DEPTH: usize = 8;

impl<C: Cluster> Runner<C> {
    /// Runs the scenario in the host file at `path`.
    pub(super) async fn submit(&mut self, path: &str) -> Result<(), Failure> {
        // A scenario may submit other scenarios. Refuse cycles, and nesting that is too deep.
        let path = self.host_path(path);
        let canonical_path = path.canonicalize().unwrap_or_else(|_| path.clone());
        if self.submitted.contains(&canonical_path) {
            let message = format!("{} submits itself, which would never end", path.display());
            return Err(Failure::Other(message));
        }
        if self.scenario_dirs.len() == MAX_DEPTH {
            return Err(Failure::Other(format!(
                "{} is nested in {MAX_DEPTH} other scenarios, which is the limit",
                path.display()
            )));
        }

        // The cluster is running already, so it must have the scenario's settings. Only the seed
        // may differ.
        let scenario = scenario_file::read_regular(&path)?;
        let settings = self.settings();
        for wanted in scenario.settings().iter().filter(|wanted| !settings.contains(wanted)) {
            // Describe the cluster's own value for the setting that differs.
            let same_kind = settings.iter().find(|own| discriminant(*own) == discriminant(wanted));
            let actual = match same_kind {
                Some(own) => format!("`{own}`"),
                // `settings` has every kind of setting, except that it lists fast failover only if
                // that is on.
                None => "no fast failover".to_owned(),
            };

            if let Setting::Seed(_) = wanted {
                self.screen
                    .info(&format!("the scenario's seed is not used: this cluster has {actual}"));
                continue;
            }
            return Err(Failure::Other(format!(
                "{} needs `{wanted}`, but this cluster has {actual}; `jangada run {0}` runs it on \
                 a new cluster with that setting",
                path.display()
            )));
        }

        // Box the future, because `run_scenario` may call this method recursively.
        self.submitted.push(canonical_path);
        let result = Box::pin(self.run_scenario(&scenario, &path)).await;
        self.submitted.pop();
        result
    }

    /// Returns the settings that describe the running cluster.
    pub(super) fn settings(&self) -> Vec<Setting> {
        let mut settings = vec![
            Setting::Servers(self.founders),
            Setting::Seed(self.cluster.seed()),
            Setting::Disks(self.cluster.disks()),
            Setting::Snapshots(self.cluster.snapshots()),
        ];
        if self.cluster.announces_exits() {
            settings.push(Setting::FastFailover);
        }
        settings
    }
}
