//! To check an upgrade, the simulation compares the old and the new version of a state machine:
//! their types, and what they do with the same log.
//!
//! A mixed cluster would also detect a difference, but only as a hash mismatch, and only while both
//! versions run. The direct comparison finds the first command that differs, and can report the
//! cause.
//!
//! These terms are used below:
//!
//! - A *program* is one build of the state machine, with its own `VERSION`. The cluster has one
//!   *active* version, which stays the old one for a while after the new program is installed.
//! - The *raise* is the log entry that activates the new version. Until then, both programs must
//!   behave identically.
//! - A *rule* is any logic of the state machine, such as what a command does.
//! - An *input* is something that the log gives a state machine: a command, an advance of the time,
//!   or the activation of a version.
//! - A `Specimen` is a standalone copy of a state machine, outside any cluster. Its method `take`
//!   applies one input, and `stored` returns what a snapshot of it would contain.
//! - `Shapes` describes the serialized types of a state machine. The shapes depend on the active
//!   version, because a `Since` field of the state is stored only from a certain version on, and a
//!   `Before` field only until a certain version.

use std::sync::Arc;

use jangada_machine::internal::specimen::{Input, Specimen, Stored, decode, encode, to_json};
use jangada_machine::internal::{Blueprint, Examples, Shapes};
use jangada_machine::{AnyMachine, DiskResult};

use super::run::{Finding, Inputs, Review, UPGRADE};

/// A kind of mistake in an upgrade: a phrase that completes "the upgrade of `NAME`", and advice on
/// how to fix it.
struct Mistake(&'static str, &'static str);

const OTHER_TYPES: Mistake = Mistake("would misread what the old program has written", "");
const LOW_VERSION: Mistake = Mistake(
    "needs a higher `VERSION`",
    "Give the new program a higher `VERSION` than the old one, and let it do what is new only\n\
     if `context.version()` is at least that.",
);
const CHANGED_RULE: Mistake = Mistake(
    "changes a rule that no version guards",
    "Until the raise, the new program must do exactly what the old one does. Follow the new\n\
     rule, and read a `Since` field, only if `context.version()` is at least the new `VERSION`.",
);
const READS_SINCE: Mistake = Mistake(
    "relies on a `Since` field before the raise",
    "The difference disappears if the state is restored before each command, so it comes from a\n\
     field that is not stored yet. Read that only if `context.version()` is at least the new\n\
     `VERSION`, and fill it in `migrate`.",
);
const NEW_VARIANT: Mistake = Mistake(
    "uses a new variant before the raise",
    "The old program cannot read it. Use it only if `context.version()` is at least the new\n\
     `VERSION`.",
);

impl Mistake {
    /// Returns the report of this mistake: the evidence, followed by the advice.
    fn with(&self, evidence: &str) -> Finding {
        let text = format!("{evidence}\n\n{}", self.1).trim_end().to_owned();
        Finding { property: format!("{UPGRADE}{}", self.0), text }
    }
}

/// The old program of a simulated upgrade, and the checks that compare it with the new program.
#[derive(Clone)]
pub(super) struct Upgrade {
    pub(super) old: Blueprint,
    /// Finds the mistakes that the types alone show, without any commands.
    pub(super) check_types: fn() -> Option<Finding>,
    /// Returns the first thing that the programs do differently before the raise.
    pub(super) compare: Review,
}

impl Upgrade {
    pub(super) fn new<Old: AnyMachine, New: AnyMachine>() -> Self {
        // Both shapes are for the old version, which is active while the programs are compared.
        let shapes = [Shapes::of::<Old>(Old::VERSION), Shapes::of::<New>(Old::VERSION)];
        let compare = Arc::new(move |inputs: &Inputs<'_>| compare::<Old, New>(&shapes, inputs));
        Self { old: Blueprint::of::<Old>(), check_types: check_types::<Old, New>, compare }
    }
}

/// Returns the first mistake that the names, versions and types of the two programs show.
fn check_types<Old: AnyMachine, New: AnyMachine>() -> Option<Finding> {
    // Compare the types as they are stored before the raise, while the old version is active.
    let old = Shapes::of::<Old>(Old::VERSION);
    let new = Shapes::of::<New>(Old::VERSION);
    let old_version = Old::VERSION;
    let version = New::VERSION;

    if Old::NAME != New::NAME {
        let evidence = format!("The old program has the `NAME` `{}`: keep that.", Old::NAME);
        return Some(OTHER_TYPES.with(&evidence));
    }
    if version < old_version {
        let evidence = format!("The old program has version {old_version}, the new one {version}.");
        return Some(LOW_VERSION.with(&evidence));
    }
    if let Err(difference) = old.check_read_by::<New>(old_version) {
        return Some(OTHER_TYPES.with(&difference));
    }
    if let Some(variant) = old.command().variants_beyond(new.command()).first() {
        let evidence = format!(
            "The command lacks `{variant}`, but existing logs may contain that variant: keep it."
        );
        return Some(OTHER_TYPES.with(&evidence));
    }

    // The stored state must have its final shape at the new program's own version. For example, a
    // program of version 2 would never store a `Since` field of version 3. Such a field shows in
    // the shapes of the highest possible version.
    if Shapes::of::<New>(version) != Shapes::of::<New>(u32::MAX) {
        let evidence = format!("A `Since` or a `Before` names a version above {version}.");
        return Some(LOW_VERSION.with(&evidence));
    }
    None
}

/// Calls `check`, which panics if an invariant is broken, on the state directly after the
/// migration. The servers would miss that state, because they check the invariants only after the
/// next command.
pub(super) fn check_migration<M: AnyMachine>(
    inputs: &Inputs<'_>,
    check: impl Fn(&M::State),
) -> DiskResult<Option<Finding>> {
    let mut copy = Specimen::<M>::new()?;
    for &(index, input) in inputs {
        copy.take(index, input)?;
        if input == Input::Raise(M::VERSION) {
            check(copy.state());
            break;
        }
    }
    Ok(None)
}

/// What `first_difference` does to its two copies of the state machine before each input.
#[derive(Clone, Copy)]
enum Treatment {
    Nothing,
    /// The second copy is restored from its own snapshot, which resets any field that is not
    /// stored.
    Restore,
    /// The active version of both copies is set to this value, without a migration. This turns on
    /// the rules that are meant for that version.
    Pretend(u32),
}

/// The first input after which two copies differ.
struct Difference {
    /// How many inputs were applied, including the one that shows the difference.
    input_count: usize,
    /// A description of that input for the report, such as "`propose 5`".
    call: String,
    kind: DifferenceKind,
}

/// How two copies differ.
enum DifferenceKind {
    /// The first copy cannot read the command.
    Command,
    /// The replies differ. Contains the encoded replies of the first and the second copy.
    Replies([Vec<u8>; 2]),
    /// The states differ. Contains the stored state of the second copy.
    State(Stored),
    /// The copies have set different alarms.
    Alarm,
}

/// Replays the inputs on both programs, and explains the first difference before the raise.
fn compare<Old: AnyMachine, New: AnyMachine>(
    shapes: &[Shapes; 2],
    inputs: &Inputs<'_>,
) -> DiskResult<Option<Finding>> {
    // The two programs must agree only until the version is raised.
    let is_raise =
        |(_, input): &(_, Input<'_>)| matches!(input, Input::Raise(to) if *to > Old::VERSION);
    let raise_position = inputs.iter().position(is_raise).unwrap_or(inputs.len());
    let inputs = &inputs[..raise_position];
    if let Some(finding) = check_hidden_types::<Old, New>(inputs)? {
        return Ok(Some(finding));
    }

    // Find the first input on which the programs differ.
    let is_same_version = New::VERSION == Old::VERSION;
    let Some(found) = first_difference::<Old, New>(inputs, Treatment::Nothing)? else {
        // The programs agree. If their versions are equal, that may be only because the new rules
        // wait for a higher version, which never becomes active.
        return if is_same_version { unreachable_rule::<Old, New>(inputs) } else { Ok(None) };
    };
    let inputs = &inputs[..found.input_count];

    // A machine that is not deterministic differs even from itself, so the upgrade is not to blame.
    // Leave that case to the ordinary checks, which explain it better.
    let is_unknown_command = matches!(found.kind, DifferenceKind::Command);
    let is_caused_by_upgrade = is_unknown_command
        || (is_deterministic::<Old>(inputs)? && is_deterministic::<New>(inputs)?);
    if !is_caused_by_upgrade {
        return Ok(None);
    }

    let (mut mistake, evidence) = describe_difference::<Old, New>(shapes, &found);

    // Look for a more specific cause:
    //
    // - If the versions are equal, or a new command has reached the log before the raise, the new
    //   program needs a higher `VERSION`.
    // - If the difference disappears when the new program is restored from its snapshot before each
    //   input, it comes from a `Since` field. Such a field is not stored yet, so a restore resets
    //   it.
    if is_same_version || is_unknown_command {
        mistake = LOW_VERSION;
    } else if first_difference::<Old, New>(inputs, Treatment::Restore)?.is_none() {
        mistake = READS_SINCE;
    }
    Ok(Some(mistake.with(&evidence)))
}

/// Returns the mistake that a difference between the programs suggests, and the evidence for it.
fn describe_difference<Old: AnyMachine, New: AnyMachine>(
    [old, new]: &[Shapes; 2],
    found: &Difference,
) -> (Mistake, String) {
    let call = &found.call;
    let mut mistake = CHANGED_RULE;
    let evidence = match &found.kind {
        DifferenceKind::Command => {
            format!("The old program cannot read {call}, and stops at its entry.")
        }
        DifferenceKind::Replies([before, now]) => {
            // `before` is the old program's reply, and `now` is the new program's.
            if old.reply().lacks_variant_of(now) {
                mistake = NEW_VARIANT;
            }
            let before = to_json::<Old::Reply>(before);
            let now = to_json::<New::Reply>(now);
            format!("{call} returns {before} in the old program, and {now} in the new one.")
        }
        DifferenceKind::State(stored)
            if stored.iter().any(|(_, encoded)| old.state().lacks_variant_of(encoded)) =>
        {
            mistake = NEW_VARIANT;
            let variants = new.state().variants_beyond(old.state()).join("` or `");
            format!("After {call}, the state of the new program has `{variants}`.")
        }
        DifferenceKind::State(_) => {
            format!("After {call}, the two programs have different states.")
        }
        DifferenceKind::Alarm => format!("After {call}, the two programs have different alarms."),
    };
    (mistake, evidence)
}

/// Compares the parts of the types that `check_types` cannot see.
///
/// A type's shape is discovered by deserializing made-up values. If a field rejects them all, such
/// as an ID with a strict format, the fields after it stay hidden. This function collects real
/// values from the run's commands and states, and repeats the comparison with those examples.
fn check_hidden_types<Old: AnyMachine, New: AnyMachine>(
    inputs: &Inputs<'_>,
) -> DiskResult<Option<Finding>> {
    let examples = Examples::default();
    let version = Old::VERSION;
    let mut command_collector = examples.in_commands::<Old>();
    let mut state_collector = examples.in_states::<Old>(version);
    let mut copy = Specimen::<Old>::new()?;
    for &(index, input) in inputs {
        if command_collector.is_done() && state_collector.is_done() {
            break;
        }
        if let Input::Command(_, command) = input {
            // The old program cannot continue past a command that it cannot read.
            if decode::<Old::Command>(command).is_err() {
                break;
            }
            command_collector.look_at(command);
        }
        copy.take(index, input)?;
        for (_, encoded) in &copy.stored(version)? {
            state_collector.look_at(encoded);
        }
    }

    let checked = Shapes::traced_with::<Old>(version, examples.all()).check_read_by::<New>(version);
    Ok(checked.err().map(|difference| OTHER_TYPES.with(&difference)))
}

/// Detects a forgotten `VERSION` increase, when both programs have the same version. It replays the
/// inputs as if the next version were active. If the new program `M` then behaves differently, it
/// has a rule for a version that it never reaches.
fn unreachable_rule<Old: AnyMachine, M: AnyMachine>(
    inputs: &Inputs<'_>,
) -> DiskResult<Option<Finding>> {
    let version = M::VERSION;
    let next = M::VERSION.saturating_add(1);
    let Some(found) = first_difference::<Old, M>(inputs, Treatment::Pretend(next))? else {
        return Ok(None);
    };
    let evidence = format!(
        "{} would do something else in version {next}, but both programs have version {version}.",
        found.call
    );
    if is_deterministic::<M>(inputs)? { Ok(Some(LOW_VERSION.with(&evidence))) } else { Ok(None) }
}

/// Returns whether copies of the machine agree on these inputs. It takes several trials, because
/// the few items of a `HashMap` often come in the same order by chance.
fn is_deterministic<M: AnyMachine>(inputs: &Inputs<'_>) -> DiskResult<bool> {
    // Replay about 256 inputs in total, so that a shorter log gets more trials.
    let trials = (256 / inputs.len().max(1)).clamp(2, 16);
    for _ in 0..trials {
        if first_difference::<M, M>(inputs, Treatment::Nothing)?.is_some() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Applies the inputs to a copy of `A` and a copy of `B`, and returns the first difference between
/// them, or `None` if they agree throughout.
fn first_difference<A: AnyMachine, B: AnyMachine>(
    inputs: &Inputs<'_>,
    treatment: Treatment,
) -> DiskResult<Option<Difference>> {
    let mut first = Specimen::<A>::new()?;
    let mut second = Specimen::<B>::new()?;
    for (input_count, &(index, input)) in (1..).zip(inputs) {
        let difference = |kind| {
            let call = match input {
                Input::Command(_, command) => {
                    format!("`propose {}`", to_json::<B::Command>(command))
                }
                Input::Raise(version) => format!("the migration to version {version}"),
                // An advance of the time calls `wake` if an alarm is due. `Found` only sets the
                // version, and so never causes a difference.
                Input::Found(_) | Input::Time(_) => "a call of `wake`".to_owned(),
            };
            Ok(Some(Difference { input_count, call, kind }))
        };
        if let Input::Command(_, command) = input
            && decode::<A::Command>(command).is_err()
        {
            return difference(DifferenceKind::Command);
        }

        match treatment {
            Treatment::Nothing => {}
            Treatment::Restore => second.restore()?,
            Treatment::Pretend(version) => {
                // `Found` is the input that bootstraps a cluster. It only sets the active version.
                first.take(index, Input::Found(version))?;
                second.take(index, Input::Found(version))?;
            }
        }

        // Give the input to both copies, and compare their replies.
        let calls_before = first.calls();
        let first_reply = first.take(index, input)?;
        let second_reply = second.take(index, input)?;
        if let (Some(first_reply), Some(second_reply)) = (first_reply, second_reply) {
            let replies = [encode(&first_reply)?, encode(&second_reply)?];
            if replies[0] != replies[1] {
                return difference(DifferenceKind::Replies(replies));
            }
        }

        // Compare the states and the alarms only if the input has run the state machine's code. For
        // example, an advance of the time runs nothing unless an alarm is due. `calls` counts the
        // calls of `apply`, `wake` and `migrate`.
        if first.calls() > calls_before {
            let version = first.context().version();
            let first_state = first.stored(version)?;
            let second_state = second.stored(version)?;
            let first_hashes = first_state.iter().map(|(hash, _)| hash);
            let second_hashes = second_state.iter().map(|(hash, _)| hash);
            if !first_hashes.eq(second_hashes) {
                return difference(DifferenceKind::State(second_state));
            }
            if first.context().alarm() != second.context().alarm() {
                return difference(DifferenceKind::Alarm);
            }
        }
    }
    Ok(None)
}
