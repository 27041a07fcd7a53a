//! The statement `submit` runs a scenario file on the current cluster, provided that the cluster
//! has the settings which the scenario asks for.

use std::mem::discriminant;

use jangada_script::internal::Setting;
use jangada_script::internal::prelude::*;

use super::{Cluster, Failure, Runner, scenario_file};

/// How deeply scenarios may submit one another.
const MAX_DEPTH: usize = 8;

impl<C: Cluster> Runner<C> {
    pub(super) async fn submit(&mut self, path: &str) -> Result<(), Failure> {
        let path = self.host_path(path);
        let real = path.canonicalize().unwrap_or_else(|_| path.clone());
        if self.submitted.contains(&real) {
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
            let own = settings.iter().find(|own| discriminant(*own) == discriminant(wanted));
            // Fast failover is the only setting that `settings` can lack.
            let own = own.map_or("no fast failover".to_owned(), |own| format!("`{own}`"));
            if let Setting::Seed(_) = wanted {
                self.screen
                    .info(&format!("the scenario's seed is not used: this cluster has {own}"));
                continue;
            }
            return Err(Failure::Other(format!(
                "{} needs `{wanted}`, but this cluster has {own}; `jangada run {0}` runs it on a \
                 new cluster with that setting",
                path.display()
            )));
        }

        self.submitted.push(real);
        let done = Box::pin(self.run_scenario(&scenario, &path)).await;
        self.submitted.pop();
        done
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
