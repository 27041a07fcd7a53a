"""Stage 6, `kv`: a key-value service on top of your Raft (section 8 of the paper).

Each client numbers its requests from 1, and may send each of them again, to any server, at any later time.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from laboratory import Laboratory, Request

if TYPE_CHECKING:
    from raft import Server


def encode(request: Request) -> str:
    """Turns a request into a command for the log."""
    return json.dumps(list(vars(request).values()))


def decode(command: str) -> Request:
    return Request(*json.loads(command))


class Service:
    def __init__(self, lab: Laboratory, raft: Server) -> None:
        # Has the method reply.
        self.lab = lab
        self.raft = raft
        # The value of a key that was never written is the empty text.
        self.values: dict[str, str] = {}
        # For each client, the sequence number of its latest request that was executed.
        self.executed: dict[int, int] = {}
        # For each client that waits for this server's reply, the sequence number of that request.
        self.waiting: dict[int, int] = {}

    def on_request(self, request: Request) -> None:
        """Blank 24: a client sends a request.

        Section 8: the leader proposes it with `raft.on_command`, and notes that the client is `waiting`, unless it
        waits for a later request. Any other server ignores it. A get goes through the log, too: a leader may not know
        yet that it has been deposed.
        """
        # >>> kv
        if self.raft.role == "leader":
            self.waiting[request.client] = max(request.sequence, self.waiting.get(request.client, 0))
            self.raft.on_command(encode(request))
        # <<< pass  # Your code goes here.

    def apply(self, command: str) -> None:
        """Blank 25: Raft has committed a command. All servers get the same ones, in the same order.

        Section 8: the log can have a request twice, so execute it only if it is newer than the client's latest.
        Then `lab.reply` if the client waits here for exactly this request, even if it is a retry. Do not reply to an
        older request than the latest, because it may never have been executed.
        """
        # >>> kv
        request = decode(command)
        if request.sequence > self.executed.get(request.client, 0):
            self.executed[request.client] = request.sequence
            if request.operation == "put":
                self.values[request.key] = request.value
            elif request.operation == "append":
                self.values[request.key] = self.values.get(request.key, "") + request.value
        if self.waiting.get(request.client) == request.sequence == self.executed[request.client]:
            del self.waiting[request.client]
            self.lab.reply(request, self.values.get(request.key, "") if request.operation == "get" else "")
        # <<< pass  # Your code goes here.

    def take_snapshot(self) -> str:
        """Blank 26: returns the replicated state of the service as a text, such as JSON.

        Section 7: a server that starts from this text must handle all later commands as this one does.
        """
        # >>> kv
        return json.dumps([self.values, list(self.executed.items())])
        # <<< return ""  # Your code goes here.

    def restore_snapshot(self, data: str) -> None:
        """Blank 27: replaces the replicated state with that of a snapshot, which may be from another server."""
        # >>> kv
        self.values, executed = json.loads(data)
        self.executed = dict(executed)
        # <<< pass  # Your code goes here.
