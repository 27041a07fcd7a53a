//! `jangada_invariants` of commit cfe76432. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_invariants = jangada::invariants: {
        Answer, AnsweredBeforeInvoked, Call, Content, History, LinearizabilityError,
        NotLinearizable, Operation, Outcome, PendingCall, Property, Summary, Undecided, Violation,
        check_linearizable,
    }
}

variants! {
    Property { Fencing, NeverEarly }
}

implements! {
    for Content { for<'a> From<&'a str> }
}

mod blackbox {
    names! {
        jangada_invariants::blackbox = jangada::blackbox: {
            BlackBox, FOLDER, MIN_BYTES, Recording, RecordingError, RecordingMetrics, Report,
            replay,
        }
    }
}
