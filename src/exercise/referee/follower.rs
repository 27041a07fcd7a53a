//! The referee's rules for how a student's server handles `AppendEntries` (section 5.3 of the Raft
//! paper).

use super::Step;
use super::rules::{self, LAZY_COMMIT, Verdict, require};
use crate::protocol::Append;

/// Checks a step that handles a request from the leader of the current term.
pub(super) fn check(step: &Step<'_>, request: &Append) -> Verdict {
    let Step { before, after, .. } = step;
    let prev = request.prev_log_index;
    let term = request.prev_log_term;
    let old = before.commit_index;
    let new = after.commit_index;

    // If the logs differ at `prev`, the follower must refuse, and take nothing from the request.
    if before.term_at(prev) != Some(term) {
        require!(
            !step.agrees(),
            CONSISTENCY,
            "replies with success, but has no entry {prev} of term {term}"
        );
        // An entry at `prev` conflicts with the leader's, so the follower may delete it at once.
        let is_cut = Some(after.log()) == before.log().get(..prev.saturating_sub(1));
        let is_unchanged = (after.log() == before.log() || is_cut) && new == old;
        require!(
            is_unchanged,
            CONSISTENCY,
            "refuses the request, and yet changes its log or its commit_index"
        );
        return Ok(());
    }

    // Otherwise it must accept the request.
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
    let right = old.max(request.leader_commit.min(last));
    require!(new >= old, FOLLOWER_COMMIT, "lowers its commit_index from {old} to {new}");
    require!(
        new == right,
        FOLLOWER_COMMIT[(new < right).then_some(LAZY_COMMIT)],
        "has the commit_index {new}, and should have {right}"
    );
    Ok(())
}

/// Checks the `match_index` in a follower's successful reply to a request that ends at `last`.
pub(super) fn check_match_index(step: &Step<'_>, last: usize) -> Verdict {
    for reply in step.replies().filter_map(|(_, reply)| reply.outcome()) {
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

    // If the request has an entry that the follower lacks, its entries replace everything after
    // `prev`. Otherwise the log must stay as it is.
    let known = prev + common_prefix(&old[prev..], &request.entries[..]);
    let has_new_entries = known < request.last_index();
    let joined = has_new_entries.then(|| [&old[..prev], &request.entries].concat());
    let expected = joined.as_deref().unwrap_or(old);
    let must_keep = if has_new_entries { known } else { old.len() };

    let index = common_prefix(new, expected) + 1;
    if new == expected {
        Ok(())
    } else if index <= must_keep {
        Err(rules::KEEP.broken(format!("deletes its entry {index}, which conflicts with nothing")))
    } else if index <= old.len() && new.get(index - 1) == old.get(index - 1) {
        let first = known + 1;
        Err(rules::CONFLICT
            .broken(format!("has a conflict at index {first}, and keeps its entry {index}")))
    } else if index <= expected.len() {
        Err(rules::APPEND.broken(format!("does not put the leader's entry at index {index}")))
    } else {
        Err(rules::APPEND
            .broken(format!("appends an entry at {index}, where the leader has sent none")))
    }
}
