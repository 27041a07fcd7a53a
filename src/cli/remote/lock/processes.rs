//! Finds and signals all processes of a job: the command that runs under a lock, and its
//! descendants.
//!
//! Signalling the command's process group is not enough, because a process may move to a group or
//! session of its own, as `timeout` and daemons do. So this module looks for all descendants of the
//! calling process. Normally, a process whose parent exits is reparented to `init`, and would no
//! longer be found. To prevent that, the caller makes itself a *subreaper*: Linux then reparents
//! orphaned descendants to the caller instead.
//!
//! Other systems have no subreapers, so there a job is just its process group.

use std::collections::BTreeMap;
use std::fs;

use rustix::process::{
    Pid, Signal, getpid, kill_process, kill_process_group, test_kill_process_group,
};

/// A process, as `/proc` describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Process {
    pub(super) id: Pid,
    pub(super) name: String,
    /// Whether the process has exited, but its parent has not reaped it yet.
    pub(super) is_zombie: bool,
    parent: i32,
    group: i32,
}

/// Makes this process a subreaper.
pub(super) fn adopt_orphans() {
    // Ignore the result: every Linux kernel that Rust supports has subreapers.
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_child_subreaper(Some(getpid()));
}

/// Lists the descendants of this process, parents first, except for the `spared` processes and
/// their descendants. Returns `None` if the system does not list its processes.
pub(super) fn descendants(spared: &[Pid]) -> Option<Vec<Process>> {
    let own_pid = getpid().as_raw_pid();

    // If `/proc` belongs to another PID namespace, its process IDs mean different processes here.
    let own_entry = fs::read_link("/proc/self").ok()?;
    if own_entry.to_str()?.parse() != Ok(own_pid) {
        return None;
    }

    // Group all processes by their parent.
    let mut children = BTreeMap::<i32, Vec<Process>>::new();
    for entry in fs::read_dir("/proc").ok()?.flatten() {
        let id = entry.file_name().to_str().and_then(|name| Pid::from_raw(name.parse().ok()?));
        let Some(id) = id else { continue };
        if spared.contains(&id) {
            continue;
        }
        // The file is gone if the process has ended meanwhile.
        let stat = fs::read(entry.path().join("stat")).unwrap_or_default();
        if let Some(process) = parse(id, &String::from_utf8_lossy(&stat)) {
            children.entry(process.parent).or_default().push(process);
        }
    }

    // Walk the tree breadth first, starting with the children of this process.
    let mut found = children.remove(&own_pid).unwrap_or_default();
    let mut visited = 0;
    while let Some(parent) = found.get(visited) {
        found.extend(children.remove(&parent.id.as_raw_pid()).unwrap_or_default());
        visited += 1;
    }
    Some(found)
}

/// Sends `signal` once to each process of the job: to the command's process `group`, and to every
/// other descendant of this process, except the `spared` processes and their descendants.
pub(super) fn signal_all(group: Pid, spared: &[Pid], signal: Signal) {
    let is_in_group = |process: &Process| process.group == group.as_raw_pid();
    let job = descendants(spared);
    // Signalling the group also reaches processes that were started after the listing. But an empty
    // group is skipped, because its ID may have been reused by an unrelated process.
    if job.as_ref().is_none_or(|job| job.iter().any(is_in_group)) {
        let _ = kill_process_group(group, signal);
    }
    for process in job.iter().flatten().filter(|process| !is_in_group(process)) {
        // This fails if the process has ended, or belongs to another user.
        let _ = kill_process(process.id, signal);
    }
}

/// Returns whether `group` still has processes. Call this only when this process has no children
/// left.
///
/// On Linux the answer is then always no: this process is a subreaper, so any surviving process of
/// the job would be one of its children, or descend from one.
pub(super) fn is_group_left(group: Pid) -> bool {
    !cfg!(target_os = "linux") && test_kill_process_group(group).is_ok()
}

/// Parses `/proc/ID/stat`, which has the form `ID (NAME) STATE PARENT GROUP ...`. The name may
/// contain blanks and parentheses.
fn parse(id: Pid, stat: &str) -> Option<Process> {
    let (name, rest) = stat.split_once('(')?.1.rsplit_once(')')?;
    let mut fields = rest.split_ascii_whitespace();
    let is_zombie = fields.next()? == "Z";
    let parent = fields.next()?.parse().ok()?;
    let group = fields.next()?.parse().ok()?;
    Some(Process { id, name: name.to_owned(), is_zombie, parent, group })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_pose_as_the_fields_behind_it() {
        let id = Pid::from_raw(70).unwrap();
        let name = "a) Z 1 1 (b".to_owned();
        let process = parse(id, &format!("70 ({name}) S 68 69 5 0 -1"));
        assert_eq!(process, Some(Process { id, name, is_zombie: false, parent: 68, group: 69 }));
        assert_eq!(parse(id, ""), None);
    }
}
