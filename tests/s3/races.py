"""Writers race through all servers, while leaders are killed and cut off."""

import itertools
from collections import defaultdict
from collections.abc import Callable, Sized
from concurrent.futures import ThreadPoolExecutor
from threading import Event
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError
from clients import numbers_in, rows
from cluster import Cluster
from deltalake import DeltaTable, write_deltalake
from system import until

BUCKET = "races"


def under_faults(cluster: Cluster, steps: list[Callable[[], None]], *results: Sized) -> None:
    """Repeats each step in a thread. All `results` must grow during every fault, and after it."""
    over = Event()

    def repeat(step: Callable[[], None]) -> None:
        while not over.is_set():
            step()

    def progress() -> None:
        before = [len(it) for it in results]

        def has_grown() -> bool:
            for writer in writers:
                if writer.done():
                    writer.result()
            return all(len(it) >= old + 3 for it, old in zip(results, before, strict=True))

        until("progress", has_grown)

    threads = ThreadPoolExecutor(len(steps))
    writers = [threads.submit(repeat, step) for step in steps]
    try:
        for fault in ["kill", "cut"] * 2:
            progress()
            leader = cluster.leader()
            if fault == "kill":
                cluster.do(f"kill {leader}")
                progress()
                cluster.do(f"start {leader}")
            else:
                cluster.disturb(f"partition {leader}")
                progress()
                cluster.disturb("heal")
        progress()
    finally:
        over.set()
    for writer in writers:
        writer.result()


def wins(s3: Any, key: str, content: str, **condition: str) -> bool:
    try:
        s3.put_object(Bucket=BUCKET, Key=key, Body=content, **condition)
        return True
    except ClientError as error:
        if error.response["Error"]["Code"] not in ("PreconditionFailed", "ConditionalRequestConflict"):
            raise
        return False


def read(s3: Any, key: str) -> tuple[str, str]:
    """The content and the ETag."""
    while True:
        got = s3.get_object(Bucket=BUCKET, Key=key)
        try:
            return got["Body"].read().decode(), got["ETag"]
        except BotoCoreError:
            continue  # Its server was killed behind the headers.


def of_racing_conditional_writes_exactly_one_wins(cluster: Cluster) -> None:
    """No outcome stays unknown: a retry gets the first answer, also if that was a success."""
    judge, names = cluster.client(cluster.s3[0]), itertools.count()
    judge.create_bucket(Bucket=BUCKET)
    judge.put_object(Bucket=BUCKET, Key="list", Body="")
    # For each name that writers have tried to create, who has won; and who has added to the list.
    winners: dict[int, list[str]] = defaultdict(list)
    added: list[str] = []
    losses = {"IfNoneMatch": 0, "IfMatch": 0}

    def creator(s3: Any) -> Callable[[], None]:
        def step() -> None:
            race, name = len(winners), str(next(names))
            has_won = wins(s3, f"race/{race}", name, IfNoneMatch="*")
            winners[race].extend([name] * has_won)
            losses["IfNoneMatch"] += not has_won

        return step

    def adder(s3: Any) -> Callable[[], None]:
        def step() -> None:
            (content, etag), name = read(s3, "list"), str(next(names))
            has_won = wins(s3, "list", f"{content} {name}", IfMatch=etag)
            added.extend([name] * has_won)
            losses["IfMatch"] += not has_won

        return step

    steps = [writer(cluster.client(url)) for url in cluster.s3 for writer in (creator, adder)]
    under_faults(cluster, steps, winners, added)
    assert all(losses.values()), f"there was no race: {losses}"
    for race, names_of_winners in winners.items():
        assert names_of_winners == [read(judge, f"race/{race}")[0]], f"race {race}: {names_of_winners}"
    assert sorted(read(judge, "list")[0].split()) == sorted(added)
    print(f"{len(winners)} objects were created and {len(added)} replaced; refused: {losses}")


def no_acknowledged_append_to_a_delta_table_is_missing(cluster: Cluster) -> None:
    table, numbers, acknowledged = f"s3://{BUCKET}/delta", itertools.count(1), [0]

    def options(url: str) -> dict[str, str]:
        key = {name: cluster.variables[name] for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")}
        return key | {"AWS_ENDPOINT_URL": url, "allow_http": "true", "backoff_config.max_backoff": "1s"}

    def appender(url: str) -> Callable[[], None]:
        def step() -> None:
            number = next(numbers)
            try:
                write_deltalake(table, rows(number), mode="append", storage_options=options(url))
                acknowledged.append(number)
            except Exception as error:  # deltalake has no narrower type for a lost server.
                print(f"an append is not acknowledged: {str(error)[:100]!r}")

        return step

    write_deltalake(table, rows(0), storage_options=options(cluster.s3[0]))
    under_faults(cluster, [appender(url) for url in cluster.s3], acknowledged)
    cluster.leader()
    found = numbers_in(DeltaTable(table, storage_options=options(cluster.s3[0])))
    assert not set(acknowledged) - set(found), f"acknowledged: {acknowledged}; found: {found}"
    print(f"{len(acknowledged)} appends were acknowledged, and the table has {len(found)}")


TESTS = [of_racing_conditional_writes_exactly_one_wins, no_acknowledged_append_to_a_delta_table_is_missing]
