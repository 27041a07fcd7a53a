"""Prints a line for each event of the watch at a URL, and resumes after the last id."""

import sys
import time

import httpx
from httpx_sse import connect_sse

headers = {}
with httpx.Client(timeout=None, trust_env=False) as client:
    while True:
        try:
            with connect_sse(client, "GET", sys.argv[1], headers=dict(headers)) as source:
                for event in source.iter_sse():
                    is_change = event.event == "message"
                    print(f"change {event.json()['name']}" if is_change else event.event, flush=True)
                    headers["Last-Event-ID"] = event.id
        except httpx.TransportError:
            pass
        print("disconnected", flush=True)
        time.sleep(0.2)
