//! The exercise is divided into stages, which a student solves in order. Each [`Stage`] has
//! *situations*, which are prepared scenarios for classic mistakes, and random scenarios that are
//! generated from seeds. No scenario requires more than the Raft paper does, or anything from a
//! later stage.

mod random;

use jangada_script::Scenario;

use random::generate;

/// A part of the exercise.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Stage {
    /// Servers elect a leader. There are no client commands and no restarts.
    Election,
    /// Clients send commands.
    Replication,
    /// Servers restart.
    Persistence,
    /// A leader must not commit an entry of an earlier term by counting its copies.
    Figure8,
    /// Servers compact their logs, and send each other snapshots.
    Snapshots,
    /// Clients call a key-value service, and retry.
    Kv,
}

/// The rules by which a run is judged.
#[derive(Clone, Copy)]
pub struct Mode {
    /// The current stage. Its rules apply, and so do the rules of all earlier stages.
    pub stage: Stage,
    /// Whether the check requires only safety, durability and progress. Otherwise, each step of a
    /// server must also follow figure 2 of the Raft paper.
    pub is_relaxed: bool,
}

/// One of the scenarios that the check of a stage runs.
pub(crate) struct Trial {
    /// Names the situation or the seed.
    pub(crate) origin: String,
    pub(crate) scenario: Scenario,
    /// The number of final lines that heal the cluster and expect progress. A failed scenario is
    /// *shrunk* to a small example by removing lines, but these final lines must stay. The value is
    /// `None` for a situation, because a situation has expectations in its earlier lines too.
    pub(crate) closing: Option<usize>,
    /// Whether the trial is run twice, to check that the program is deterministic.
    pub(crate) is_repeated: bool,
}

/// Expands to the name and the text of each named scenario in the folder `situations`.
macro_rules! situations {
    ($($name:literal),*) => {
        &[$(($name, include_str!(concat!("situations/", $name, ".jangada")))),*]
    };
}

impl Stage {
    /// All stages, in their order.
    pub const ALL: [Self; 6] = [
        Self::Election,
        Self::Replication,
        Self::Persistence,
        Self::Figure8,
        Self::Snapshots,
        Self::Kv,
    ];

    /// The stages that apply if a student's `exercise.toml` lists none: all up to `figure-8`.
    pub(crate) const DEFAULT: &[Self] = Self::ALL.split_at(4).0;

    /// Returns the stage's name on the command line.
    pub fn name(self) -> &'static str {
        ["election", "replication", "persistence", "figure-8", "snapshots", "kv"][self as usize]
    }

    /// Returns the stage with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|stage| stage.name().eq_ignore_ascii_case(name))
    }

    /// Returns the name and the text of each prepared scenario of this stage.
    pub fn situations(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Election => situations![
                "first-election",
                "leader-crash",
                "split-vote",
                "old-leader",
                "no-majority",
                "late-votes"
            ],
            Self::Replication => {
                situations![
                    "agreement",
                    "minority",
                    "catch-up",
                    "conflict",
                    "late-entries",
                    "late-replies",
                    "many-refusals",
                    "late-refusal",
                    "leads-twice",
                    "stale-successes",
                    "unconfirmed-entry",
                    "overtaken-reply"
                ]
            }
            Self::Persistence => situations!["remembered-vote", "power-failure"],
            Self::Figure8 => situations!["figure-8"],
            Self::Snapshots => situations![
                "compaction",
                "snapshot-restart",
                "install-snapshot",
                "conflicting-snapshot",
                "partial-snapshot",
                "late-snapshots",
                "committed-snapshot",
                "compacted-entries",
                "compacted-refusal",
                "vote-after-snapshot",
                "late-snapshot-reply",
                "long-log"
            ],
            Self::Kv => situations![
                "put-and-get",
                "lost-reply",
                "double-proposal",
                "late-retry",
                "stale-read",
                "lost-write",
                "early-read",
                "retry-after-snapshot",
                "read-after-install",
                "retry-after-install",
                "retried-read",
                "superseded-request",
                "late-heartbeat-replies"
            ],
        }
    }
}

impl Mode {
    /// Returns the mode for a scenario.
    ///
    /// The mode is relaxed if the scenario's first line is a comment that contains `--relaxed`. The
    /// stage is the first of these that applies:
    ///
    /// 1. The stage that this comment names in backticks.
    /// 2. `kv`, if the scenario has calls to the key-value service.
    /// 3. `snapshots`, if the stages `declared` in the student's `exercise.toml` reach that far.
    /// 4. `figure-8`.
    pub fn of_scenario(text: &str, declared: &[Stage]) -> Self {
        let comment = text.lines().next().filter(|line| line.starts_with('#')).unwrap_or_default();

        // A client call is a line that has the word `client` somewhere after the word `request`.
        let is_call = |line: &str| {
            let command = line.split('#').next().unwrap_or_default().to_lowercase();
            command.split_whitespace().skip_while(|it| *it != "request").any(|it| it == "client")
        };
        let implied = if text.lines().any(is_call) {
            Stage::Kv
        } else if declared.iter().any(|stage| *stage >= Stage::Snapshots) {
            Stage::Snapshots
        } else {
            Stage::Figure8
        };

        let in_backticks = comment.split('`').nth(1);
        let stage = in_backticks.and_then(Stage::named).unwrap_or(implied);
        Self { stage, is_relaxed: comment.contains("--relaxed") }
    }

    /// Returns whether the servers run the key-value service.
    pub(crate) fn has_service(self) -> bool {
        self.stage == Stage::Kv
    }

    /// Returns the stage's trial with this number, counted from 0. The first trials are the
    /// situations. All later trials are random scenarios, generated from the seeds 1, 2, and so on.
    pub(crate) fn trial(self, number: u64) -> Trial {
        let situations = self.stage.situations();
        let closing = self.closing();

        // The seed is 0 for every situation. With two situations, for example, the trials 0 to 3
        // have the seeds 0, 0, 1 and 2.
        let seed = (number + 1).saturating_sub(situations.len() as u64);
        let (origin, text, closing_lines) = match situations.get(number as usize) {
            Some((name, text)) => (format!("the situation {name}"), (*text).to_owned(), None),
            None => {
                (format!("seed {seed}"), generate(self.stage, seed), Some(closing.lines().count()))
            }
        };
        let scenario = Scenario::parse((text + &closing).as_bytes());
        let scenario = scenario.expect("invariant: the scenarios of the stages are valid");

        // Run all situations and every tenth random scenario twice.
        let is_repeated = seed.is_multiple_of(10);
        Trial { origin, scenario, closing: closing_lines, is_repeated }
    }

    /// Returns the lines that end all faults, and expect the cluster to work.
    fn closing(self) -> String {
        // `expect progress` checks that a command is applied. Strict mode uses it from the stage
        // `snapshots` on. Relaxed mode needs it from `replication` on: that mode does not enforce
        // figure 2, so equal logs alone do not show that the servers apply their entries.
        let progress_stage = if self.is_relaxed { Stage::Replication } else { Stage::Snapshots };

        // Each group of lines is used in the given stage, and in all later stages.
        let parts = [
            (Stage::Persistence, "try recover all\n"),
            (
                Stage::Election,
                "heal\ntimer all run\nresume all\nexpect leader within 10s for 400ms\n",
            ),
            (Stage::Replication, "request leader\nexpect logs equal within 20s for 150ms\n"),
            (progress_stage, "expect progress within 20s\n"),
        ];
        parts.into_iter().filter(|(from, _)| *from <= self.stage).map(|(_, lines)| lines).collect()
    }
}

/// Returns the text of the named situation as the check runs it, with the closing lines that end
/// all faults. Returns `None` if no stage has such a situation.
pub fn situation(name: &str, is_relaxed: bool) -> Option<String> {
    Stage::ALL.into_iter().find_map(|stage| {
        let (_, text) = stage.situations().iter().find(|(known, _)| *known == name)?;
        let name = stage.name();
        let closing = Mode { stage, is_relaxed }.closing();
        Some(format!("# This is of the stage `{name}`.\n{text}\n# All faults end.\n{closing}"))
    })
}
