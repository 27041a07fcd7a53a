//! The referee's rules for how a student's server handles `AppendEntries` (section 5.3 of the Raft
//! paper).
//!
//! A `Step` is one event and the program's answer, with the server's state `before` and `after` it.
//! `step.agrees()` says whether the server replies with success, and a state's `base()` is the last
//! index that its snapshot covers. `require!(condition, RULE, text)` reports a broken rule unless
//! the condition holds. Brackets after the rule name a safe design beyond the paper that would also
//! break it, so that the student can be advised to use `--relaxed`.

use super::Step;
use super::rules::{self, LAZY_COMMIT, Verdict, require};
use crate::protocol::Append;

/// Checks a step that handles a request from the leader of the current term.
pub(super) fn check(step: &Step<'_>, request: &Append) -> Verdict {
    let Step { before, after, .. } = step;
    let prev = request.prev_log_index;
    let prev_term = request.prev_log_term;
    let old_commit = before.commit_index;
    let new_commit = after.commit_index;

    // If the logs differ at `prev`, the follower must refuse, and take nothing from the request.
    if before.term_at(prev) != Some(prev_term) {
        require!(
            !step.agrees(),
            CONSISTENCY,
            "replies with success, but has no entry {prev} of term {prev_term}"
        );
        // If the follower has an entry at `prev`, that entry conflicts with the leader's. So the
        // follower may already delete it and all later entries.
        let is_truncated = Some(after.log()) == before.log().get(..prev.saturating_sub(1));
        let is_unchanged =
            (after.log() == before.log() || is_truncated) && new_commit == old_commit;
        require!(
            is_unchanged,
            CONSISTENCY,
            "refuses the request, and yet changes its log or its commit_index"
        );
        return Ok(());
    }

    // The logs agree at `prev`, so the follower must accept the request. A refusal breaks a more
    // specific rule if `prev` lies within the follower's snapshot.
    require!(
        step.agrees() || prev >= before.base(),
        COMPACTED["a refusal that carries a hint"],
        "refuses its leader, although its snapshot covers prev_log_index {prev}"
    );
    require!(
        step.agrees(),
        CONSISTENCY,
        "refuses its leader, although their logs agree at prev_log_index {prev}"
    );
    check_log(step, request)?;
    let last = request.last_index();
    check_match_index(step, last)?;

    // The commit index follows the leader's, but only up to the request's last entry.
    let expected_commit = old_commit.max(request.leader_commit.min(last));
    require!(
        new_commit >= old_commit,
        FOLLOWER_COMMIT,
        "lowers its commit_index from {old_commit} to {new_commit}"
    );
    require!(
        new_commit == expected_commit,
        FOLLOWER_COMMIT[(new_commit < expected_commit).then_some(LAZY_COMMIT)],
        "has the commit_index {new_commit}, and should have {expected_commit}"
    );
    Ok(())
}

/// Checks the `match_index` in a follower's successful reply to a request that ends at `last`.
pub(super) fn check_match_index(step: &Step<'_>, last: usize) -> Verdict {
    for reply in step.replies().filter_map(|(_, reply)| reply.outcome()) {
        // The reply must confirm `last`. If the follower's snapshot reaches further, the reply may
        // confirm any index up to the snapshot's end. Confirming up to the commit index would be
        // safe too, but goes beyond the paper.
        let claimed = reply.match_index;
        let is_safe = (last..=step.after.commit_index).contains(&claimed);
        require!(
            (last..=last.max(step.after.base())).contains(&claimed),
            MATCHED[is_safe.then_some("a reply that confirms all committed entries")],
            "replies with match_index {claimed}, but the request reaches up to {last}"
        );
    }
    Ok(())
}

/// Checks the follower's log after it has accepted a request. The first wrong entry determines
/// which rule is reported.
fn check_log(Step { before, after, .. }: &Step<'_>, request: &Append) -> Verdict {
    let old = before.log();
    let new = after.log();
    let prev = request.prev_log_index;
    let common_prefix =
        |one: &[_], other| one.iter().zip(other).take_while(|(one, other)| one == other).count();

    // Compute the expected log. If the request has an entry that the follower lacks, the request's
    // entries replace everything after `prev`. Otherwise the log must stay as it is, even if it is
    // longer than the request. The old entries up to index `must_keep` conflict with nothing.
    let last_matching = prev + common_prefix(&old[prev..], &request.entries[..]);
    let has_new_entries = last_matching < request.last_index();
    let joined = has_new_entries.then(|| [&old[..prev], &request.entries].concat());
    let expected = joined.as_deref().unwrap_or(old);
    let must_keep = if has_new_entries { last_matching } else { old.len() };

    // Find the first index at which the log differs from the expected one, and name the mistake.
    let index = common_prefix(new, expected) + 1;
    if new == expected {
        Ok(())
    } else if index <= must_keep {
        Err(rules::KEEP.broken(format!("deletes its entry {index}, which conflicts with nothing")))
    } else if index <= old.len() && new.get(index - 1) == old.get(index - 1) {
        let first = last_matching + 1;
        Err(rules::CONFLICT
            .broken(format!("has a conflict at index {first}, and keeps its entry {index}")))
    } else if index <= expected.len() {
        Err(rules::APPEND.broken(format!("does not put the leader's entry at index {index}")))
    } else {
        Err(rules::APPEND
            .broken(format!("appends an entry at {index}, where the leader has sent none")))
    }
}
