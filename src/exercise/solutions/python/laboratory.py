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
        """Replaces what is on the disk. The values may be numbers, texts, None, entries, and lists of those."""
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


MESSAGES = {kind.__name__: kind for kind in Message.__subclasses__()}
STATE = ("role", "current_term", "voted_for", "commit_index", "next_index", "match_index")


def revive(fields: dict[str, Any]) -> object:
    return Entry(**fields) if fields.keys() == {"term", "command"} else fields


def run(new_server: Callable[[Laboratory, int, list[int]], Any]) -> None:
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
            server, told_log = new_server(lab, event["id"], event["peers"]), None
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
        # An index beyond the log is a mistake of another method, which the check can name.
        if server.commit_index <= len(server.log):
            server.apply_committed()
        state = {name: getattr(server, name) for name in STATE}
        if server.log != told_log:
            state["log"] = told_log = list(server.log)
        signal.alarm(0)
        sys.stderr.flush()
        answers.write(encoder.encode({"state": state, **lab.answer}) + "\n")
        answers.flush()
