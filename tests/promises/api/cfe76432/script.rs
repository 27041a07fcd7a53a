//! `jangada_script` of commit cfe76432. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_script = jangada::script: {
        Inquiry, LineError, ParseError, Question, Scenario, ScenarioError, Snapshots, Step,
        parse_duration,
    }
}
