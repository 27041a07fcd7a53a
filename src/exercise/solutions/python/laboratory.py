"""Connects your server to the laboratory, as PROTOCOL.md describes. You need not change this file."""

from __future__ import annotations

import faulthandler
import json
import signal
import sys
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True)
class Entry:
    term: int
    command: str | None


@dataclass(frozen=True)
class Snapshot:
    """The state of the state machine after an entry. With index 0, there is no snapshot."""

    last_included_index: int = 0
    last_included_term: int = 0
    data: str = ""


@dataclass(frozen=True)
class Request:
    """A client's request to the key-value service. A retry has the same `client` and `sequence`."""

    client: int
    sequence: int
    operation: str  # "get", "put" or "append"
    key: str
    value: str


@dataclass(frozen=True)
class Message:
    """Every message has the current term of its sender."""

    term: int


@dataclass(frozen=True)
class RequestVote(Message):
    last_log_index: int
    last_log_term: int


@dataclass(frozen=True)
class RequestVoteReply(Message):
    vote_granted: bool


@dataclass(frozen=True)
class AppendEntries(Message):
    prev_log_index: int
    prev_log_term: int
    entries: list[Entry]
    leader_commit: int


@dataclass(frozen=True)
class AppendEntriesReply(Message):
    success: bool
    # After a success, the logs agree up to this index. The paper's leader knows that from its request, but here a
    # reply is a message of its own.
    match_index: int


@dataclass(frozen=True)
class InstallSnapshot(Message):
    last_included_index: int
    last_included_term: int
    data: str


@dataclass(frozen=True)
class InstallSnapshotReply(AppendEntriesReply):
    """After a success, `match_index` is the `last_included_index` of the request."""


class Laboratory:
    """The network, the timer, the disk and the state machine of one server."""

    def __init__(self) -> None:
        self.answer: dict[str, Any] = {}

    def send(self, to: int, message: Message) -> None:
        """Sends a message. It may be lost, late, overtaken, or delivered twice."""
        fields = {"type": type(message).__name__, **vars(message)}
        self.answer.setdefault("send", []).append({"to": to, "message": fields})

    def reset_election_timer(self) -> None:
        """Begins a new, random election timeout."""
        self.answer["reset_timer"] = True

    def save(self, saved: dict[str, Any]) -> None:
        """Replaces what is on the disk. The values may be numbers, texts, None, entries, snapshots and lists."""
        for name, value in saved.items():
            items = value if isinstance(value, list) else [value]
            if any(isinstance(item, (set, frozenset)) for item in items):
                raise TypeError(f"`{name}` is a set, which cannot be saved")
        self.answer["save"] = {name: list(value) if isinstance(value, list) else value for name, value in saved.items()}

    def apply(self, command: str | None) -> None:
        """Gives a committed command to the state machine."""
        if not (command is None or isinstance(command, str)):
            raise TypeError(f"apply takes the command of an entry, and not {command!r}")
        self.answer.setdefault("apply", []).append(command)

    def restore(self, data: str) -> None:
        """Replaces the state of the state machine with the data of a snapshot. Empty data changes nothing."""
        self.answer["restore"] = data

    def reply(self, request: Request, value: str = "") -> None:
        """Tells a client that its request is done. `value` is the result of a get."""
        reply = {"client": request.client, "sequence": request.sequence, "value": value}
        self.answer.setdefault("reply", []).append(reply)


MESSAGES = {kind.__name__: kind for kind in [*Message.__subclasses__(), InstallSnapshotReply]}
STATE = ("role", "current_term", "voted_for", "commit_index", "next_index", "match_index")


def revive(fields: dict[str, Any]) -> object:
    if fields.keys() == {"term", "command"}:
        return Entry(**fields)
    return Snapshot(**fields) if fields.keys() == {"last_included_index", "last_included_term", "data"} else fields


def run(new_server: Callable[[Laboratory, int, list[int]], Any], new_service: Any = None) -> None:
    """Hands each event to the server, and answers with what that has done."""
    # Standard output is for the answers, so `print` goes to standard error.
    answers, sys.stdout = sys.stdout, sys.stderr
    decoder, encoder = json.JSONDecoder(object_hook=revive), json.JSONEncoder(default=vars)
    lab = Laboratory()
    # The alarm prints the line at which a server hangs.
    faulthandler.register(signal.SIGALRM, all_threads=False)
    for line in sys.stdin.buffer:
        signal.alarm(4)
        event, lab.answer = decoder.decode(line.decode()), {}
        if event["event"] == "start":
            server, told_log, told_snapshot = new_server(lab, event["id"], event["peers"]), None, Snapshot()
            service: Any = new_service(lab, server) if event.get("service") else None
            if event["saved"] is not None:
                server.restore(event["saved"])
        elif event["event"] == "message":
            kind = MESSAGES[event["message"].pop("type")]
            server.on_message(event["from"], kind(**event["message"]))
        elif event["event"] == "timeout":
            server.on_timeout()
        elif event["event"] == "heartbeat":
            server.on_heartbeat()
        elif event["event"] == "command":
            server.on_command(event["command"])
        elif event["event"] == "snapshot":
            server.on_snapshot(event["index"], service.take_snapshot() if service else event["data"])
        elif event["event"] == "request":
            service.on_request(Request(*(event[name] for name in ("client", "sequence", "operation", "key", "value"))))
        # An index outside the log is a mistake of another method, which the check can name.
        if server.snapshot.last_included_index <= server.last_applied and server.commit_index <= server.last_index():
            server.apply_committed()
        if service and lab.answer.get("restore"):
            service.restore_snapshot(lab.answer["restore"])
        for command in lab.answer.get("apply", []) if service else []:
            if command is not None:
                service.apply(command)
        state = {name: getattr(server, name) for name in STATE}
        if server.log != told_log:
            state["log"] = told_log = list(server.log)
        if server.snapshot != told_snapshot:
            state["snapshot"] = told_snapshot = server.snapshot
        signal.alarm(0)
        sys.stderr.flush()
        answers.write(encoder.encode({"state": state, **lab.answer}) + "\n")
        answers.flush()
