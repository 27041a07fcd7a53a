//! The course consists of the lessons that come with jangada. Their files are in `course/`, and are
//! compiled into the binary.

use super::Lesson;

/// Pairs each lesson's name with the contents of `course/NAME.lesson`.
macro_rules! course {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!("course/", $name, ".lesson")))),*]
    };
}

/// The name and the file contents of each lesson, in the order of the topics in the Raft paper.
const COURSE: &[(&str, &str)] = course![
    "new-leader",
    "old-leader",
    "majority",
    "split-vote",
    "two-leaders",
    "votes-twice",
    "forgotten-vote",
    "commit",
    "overwrite",
    "who-can-win",
    "any-log",
    "does-it-survive",
    "figure-8",
    "slow-links",
    "replace-all",
    "snapshot",
    "retry-once",
    "stale-read",
];

impl Lesson {
    /// Returns all lessons of the course, in the order of the topics in the Raft paper.
    pub fn all() -> Vec<Self> {
        COURSE.iter().map(read).collect()
    }

    /// Returns a lesson of the course.
    ///
    /// # Errors
    /// If no lesson has this name.
    pub fn named(name: &str) -> Result<Self, String> {
        let found = COURSE.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        found.map(read).ok_or_else(|| {
            format!("there is no lesson `{name}`; `jangada lesson list` shows the course")
        })
    }
}

fn read((name, text): &(&str, &str)) -> Lesson {
    Lesson::parse(name, text).expect("invariant: the tests read every lesson of the course")
}
