// The tab Servers shows the members of the cluster, with their free space and their lag.

/** @import { Member, Status } from "../protocol.js" */
import { h } from "../../page/dom.js";
import { get } from "../api.js";
import { state } from "../state.js";
import { count, size } from "../text.js";
import { heading, sentence, table } from "../widgets.js";

/** @type {import("./tabs.js").Load} */
export async function loadServers(_, signal) {
  /** @type {{ endpoint: string, status?: Status, error?: string }[]} */
  const answers = await get("servers", {}, signal);
  const statuses = answers.flatMap(({ status }) => status ?? []).sort((a, b) => b.term - a.term);
  const witness = statuses.find(({ role }) => role === "leader") ?? statuses[0];
  const rows = witness?.members.map((member) => ({
    key: member.id,
    cells: cells(
      member,
      witness,
      statuses.find(({ id }) => id === member.id),
    ),
  }));
  const summary = witness?.leader
    ? `S${witness.leader} leads in term ${witness.term}.`
    : "There is no leader, so nothing can be changed.";
  return () => [
    heading("Servers", summary),
    table(
      ["Server", "State", "Lag", "Free space", "Address", "Version"],
      rows ?? [],
      "No server answers.",
    ),
    witness?.leader &&
      witness.role !== "leader" &&
      sentence("Only the leader knows the lag, and it is not among the `--endpoints` that answer."),
  ];
}

/**
 * @param {Member} member
 * @param {Status} witness the status of the leader, or else of any server
 * @param {Status} [own] the status of the member, if it is one of the endpoints
 */
function cells({ id, membership, http, connected, refusal, progress }, witness, own) {
  const isReached = connected && progress?.alive !== false;
  const faults = [
    !isReached && (refusal ?? "unreachable"),
    own?.disk_full && "disk full",
    own?.recovering && "recovering",
    isReached && progress?.snapshot && "receiving a snapshot",
  ]
    .filter(Boolean)
    .join(", ");
  const role = id === witness.leader ? "leader" : (own?.role ?? "follower");
  const lag = progress && Math.max(0, witness.last_log_index - progress.match_index);
  const free = state.overview?.free_bytes[id];
  return [
    h("b", {}, `S${id}`),
    faults
      ? h("span.badge.bad", {}, faults)
      : h(
          "span.badge",
          { class: role !== "leader" && "good" },
          membership === "voter" ? role : membership,
        ),
    lag == null ? "–" : count(lag, "entry", "entries"),
    free == null ? "–" : size(free),
    h("code", {}, http ?? "–"),
    own?.version ?? "–",
  ];
}
