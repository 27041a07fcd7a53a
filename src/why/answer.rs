//! An [`Answer`] to a `why` question, and how it is printed.
//!
//! An answer states the *symptom* (the fact that was asked about), names the orders that caused it,
//! and lists the *chain* of events in between. An *order* is a console command that acts on the
//! cluster, such as `crash 2`. Causes are found by replaying the run with some orders left out, and
//! checking whether the symptom still occurs.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};

use easy_ext::ext;
use jangada_raft::{ServerId, Term, Time};

use super::chain::ChainLink;
use super::symptom::{Loss, Symptom};

/// The answer to a question.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Answer {
    /// The fact that was asked about, or `None` if the run does not show it.
    #[doc(hidden)]
    pub symptom: Option<Symptom>,
    /// A sentence that states the symptom or, if there is none, what is true instead.
    #[doc(hidden)]
    pub statement: String,
    /// What caused the symptom.
    pub verdict: Verdict,
    /// The recorded events that led to the symptom, oldest first. There are at most ten.
    pub chain: Vec<ChainLink>,
    /// How many replays were needed to find the verdict.
    pub replays: usize,
    /// Which orders the replays have tested.
    #[doc(hidden)]
    pub examined: Examined,
    /// Whether the answer is about a replay that was not identical to the original run.
    #[doc(hidden)]
    pub replayed: bool,
    /// The elected leaders of the run that the answer is about, by term.
    #[doc(hidden)]
    pub elected: BTreeMap<Term, ServerId>,
}

/// How the orders before a symptom were tested as its cause. Each test is a replay that leaves out
/// one order, or a group of orders.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Examined {
    /// How many orders were carried out.
    pub orders: usize,
    /// How many orders were tested individually, by a replay that left out only that order.
    pub in_turn: usize,
    /// How many orders were tested only as part of a group.
    pub in_groups: usize,
    /// How many further orders were refused when they were given. All replays leave those out.
    pub refused: usize,
    /// The orders that the question presupposes. For example, a question about S4 has no meaning
    /// without the order that added S4. To test whether one order is sufficient by itself, a replay
    /// leaves out all other orders except these.
    pub given: Vec<Cause>,
}

/// The cause of a symptom, as found by replaying the run without some of its orders.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Verdict {
    /// There is no such symptom.
    #[default]
    NotTrue,
    /// The symptom does not occur without this order.
    Because(Cause),
    /// The symptom does not occur if any one of these orders is left out.
    EachNecessary(Vec<Cause>),
    /// Each of these orders is enough to cause the symptom, which disappears if all of them are
    /// left out.
    EachSufficient(Vec<Cause>),
    /// The symptom disappears if all of these orders are left out together. At least one of them
    /// was not found to be sufficient by itself.
    JointlyNecessary(Vec<Cause>),
    /// The symptom occurs without any order.
    NoOrder,
    /// The symptom is in the recorded run, but no cause is confirmed. Either a replay does not
    /// reproduce the symptom, or a replay without the orders cannot be compared with the run.
    Unconfirmed,
}

/// An order that caused a symptom.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Cause {
    /// When the order was given.
    pub at: Time,
    /// The order's index in the timeline, which lists the steps of a session.
    pub step: usize,
    /// What was typed.
    pub text: String,
    /// Its line number, if it is part of a scenario.
    pub line: Option<usize>,
    /// Whether this order was singled out from several that each seemed necessary.
    ///
    /// An order can seem necessary by accident, because leaving it out changes all later random
    /// choices. If a replay with only this order still has the symptom, the verdict may name this
    /// order alone.
    pub alone: bool,
}

/// The methods of [`Answer`] that are for the other crates, and not for programs.
#[ext(AnswerExt)]
pub impl Answer {
    /// Creates an answer that has no chain yet.
    fn of(symptom: Symptom, verdict: Verdict) -> Self {
        Self { statement: symptom.to_string(), symptom: Some(symptom), verdict, ..Self::default() }
    }

    /// Answers a question whose premise is false. `statement` says what is true instead.
    fn not_true(statement: String) -> Self {
        Self { statement, ..Self::default() }
    }

    /// Answers a question about the future.
    fn not_yet(at: Time, now: Time) -> Self {
        Self::not_true(format!("It is {now} s now; the state at {at} s is not known yet."))
    }
}

impl Verdict {
    /// Returns the orders that are named as causes.
    pub fn causes(&self) -> &[Cause] {
        match self {
            Self::Because(cause) => std::slice::from_ref(cause),
            Self::EachNecessary(causes)
            | Self::EachSufficient(causes)
            | Self::JointlyNecessary(causes) => causes,
            Self::NotTrue | Self::NoOrder | Self::Unconfirmed => &[],
        }
    }
}

/// The methods of [`Verdict`] that are for the other crates, and not for programs.
#[ext(VerdictExt)]
pub impl Verdict {
    /// Returns the orders that the verdict names.
    fn causes_mut(&mut self) -> &mut [Cause] {
        match self {
            Self::Because(cause) => std::slice::from_mut(cause),
            Self::EachNecessary(causes)
            | Self::EachSufficient(causes)
            | Self::JointlyNecessary(causes) => causes,
            Self::NotTrue | Self::NoOrder | Self::Unconfirmed => &mut [],
        }
    }
}

impl Display for Examined {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { orders, in_turn, in_groups, .. } = *self;
        match (orders, in_groups) {
            (1, _) => f.write_str("the one earlier command"),
            _ if in_turn == orders => {
                write!(f, "each of the {orders} earlier commands in turn")
            }
            (_, 0) => {
                write!(f, "{in_turn} of the {orders} earlier commands in turn")
            }
            _ => write!(
                f,
                "{in_turn} of the {orders} earlier commands in turn, and {in_groups} more in \
                 groups"
            ),
        }
    }
}

impl Display for Symptom {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoLeader { at, since, last } => {
                write!(f, "No leader has the support of a majority at {at} s.")?;
                match last {
                    Some(last) => write!(f, " The last was {last}, until {since} s."),
                    None => f.write_str(" A majority has never followed one."),
                }
            }
            Self::LostLeadership { server, term, at, how, .. } => {
                let how = match how {
                    Loss::Ended(how) => format!("it {how}"),
                    Loss::SteppedDown(why) => why.to_string(),
                };
                write!(f, "{server} lost its leadership of term {term} at {at} s: {how}.")
            }
            Self::NotCommitted { index, at, committed, .. } => write!(
                f,
                "Entry {index} is in a log and not committed, at {at} s. The log is committed up \
                 to {committed}."
            ),
            Self::Overwritten { entry, server, at, .. } => {
                write!(f, "Entry {entry} was overwritten in the log of {server} at {at} s.")
            }
            Self::RefusedVote { voter, candidate, at, pre_vote, reason, .. } => {
                let kind = if *pre_vote { "pre-vote" } else { "vote" };
                write!(f, "{voter} refused {candidate} its {kind} at {at} s: {reason}.")
            }
        }
    }
}

impl Display for Answer {
    /// Writes several lines: the symptom, its causes, and how it came about.
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.statement)?;

        if self.verdict == Verdict::NotTrue {
            return Ok(());
        }

        self.write_introduction(f)?;

        for cause in self.verdict.causes() {
            let line = cause.line.map_or(String::new(), |line| format!("   (line {line})"));
            writeln!(f, "  {:>8} s  {}{line}", cause.at, cause.text)?;
        }

        self.write_caveats(f)?;

        // For an unconfirmed verdict, the introduction above already serves as the heading of the
        // chain.
        if self.verdict != Verdict::Unconfirmed {
            writeln!(f, "How it happened:")?;
        }
        for link in &self.chain {
            writeln!(f, "  {:>8} s  {}", link.at, link.text)?;
        }
        Ok(())
    }
}

impl Answer {
    /// Writes the line that introduces the causes, and says how they were tested.
    fn write_introduction(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let examined = &self.examined;
        match &self.verdict {
            Verdict::NotTrue => {}
            Verdict::Because(cause) if cause.alone => writeln!(
                f,
                "This command alone is enough to cause it (tested by replaying without {examined}, \
                 and with only this one):"
            )?,
            Verdict::Because(_) => {
                writeln!(f, "This command caused it (tested by replaying without {examined}):")?;
            }
            Verdict::EachNecessary(_) => {
                writeln!(
                    f,
                    "These commands caused it, and each is necessary (tested by replaying without \
                     {examined}):"
                )?;
            }
            Verdict::EachSufficient(_) => {
                writeln!(
                    f,
                    "Each of these commands is enough to cause it (tested by replaying without \
                     {examined}, and without all of them):"
                )?;
            }
            Verdict::JointlyNecessary(_) => {
                writeln!(
                    f,
                    "These commands caused it: removing all of them prevents it (tested by \
                     replaying without {examined}):"
                )?;
            }
            Verdict::NoOrder if examined.orders == 0 => {
                writeln!(f, "No command ran before it, so none caused it.")?;
            }
            Verdict::NoOrder => {
                writeln!(
                    f,
                    "No command caused it: it also happens in a replay without any of them."
                )?;
            }
            Verdict::Unconfirmed => {
                writeln!(f, "No replay has confirmed a cause. What is recorded:")?;
            }
        }
        Ok(())
    }

    /// Writes the caveats about the replays, one per line.
    fn write_caveats(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let examined = &self.examined;
        if !examined.given.is_empty() {
            let given: Vec<_> = examined.given.iter().map(|it| format!("`{}`", it.text)).collect();
            writeln!(
                f,
                "(The replays kept the commands that the question presupposes: {}.)",
                given.join(", ")
            )?;
        }
        if examined.refused > 0 && self.verdict != Verdict::Unconfirmed {
            writeln!(f, "(Commands that were refused were left out of every replay.)")?;
        }
        if self.replayed {
            writeln!(
                f,
                "(The session was replayed in virtual time, so the times differ slightly.)"
            )?;
        }
        Ok(())
    }
}
