"""A proxy in front of an object store, with which a test delays, refuses or counts requests."""

import os
import sys
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from system import in_background


class Request(BaseHTTPRequestHandler):
    server: "Proxy"

    def forward(self) -> None:
        # A request can outlive its client. If a test has begun a new list by then, the response does not belong there.
        sizes = self.server.sizes
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        if not self.server.passes(self):
            return self.send_error(404)
        if self.server.throttles(self):
            return self.refuse(503, "SlowDown")
        if self.server.denies(self):
            return self.refuse(403, "AccessDenied")
        with closing(HTTPConnection(self.server.store)) as store:
            store.request(self.command, self.path, body, dict(self.headers))
            response = store.getresponse()
            body = response.read()
        sizes.append(len(body))
        self.send_response_only(response.status)
        for name, value in response.getheaders():
            if name.lower() not in self.server.withheld:
                self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def refuse(self, status: int, code: str) -> None:
        body = f"<Error><Code>{code}</Code><Message>Not now.</Message></Error>".encode()
        self.send_response_only(status)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_HEAD = do_PUT = do_DELETE = forward

    def log_message(self, *_: object) -> None:
        pass


class Proxy(ThreadingHTTPServer):
    request_queue_size = 128

    def handle_error(self, request: object, client_address: object) -> None:
        """A client that a test has killed has closed its connections."""
        if not isinstance(sys.exc_info()[1], ConnectionError):
            raise

    def __init__(self, store: str) -> None:
        super().__init__(("127.0.0.1", 0), Request)
        self.store = store
        # A request that does not pass gets the 404 of a proxy that has lost its route.
        self.passes: Callable[[Request], bool] = lambda _: True
        self.throttles: Callable[[Request], bool] = lambda _: False
        self.denies: Callable[[Request], bool] = lambda _: False
        # These headers of the store do not reach the client.
        self.withheld = {"transfer-encoding"}
        # The size of each response of the store.
        self.sizes: list[int] = []


@contextmanager
def proxy() -> Iterator[Proxy]:
    """Stands before the store that AWS_ENDPOINT_URL names, and changes that variable."""
    with Proxy(os.environ["AWS_ENDPOINT_URL"].removeprefix("http://")) as server:
        os.environ.update(AWS_ENDPOINT_URL=f"http://127.0.0.1:{server.server_port}")
        in_background(server.serve_forever)
        try:
            yield server
        finally:
            server.shutdown()
