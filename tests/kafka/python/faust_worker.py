"""Tests faust-streaming agents and a table backed by a changelog topic. See kafka_checks.py for usage.

The group scenario runs each worker in a separate process by invoking this program again."""

import asyncio
import json
import signal
import ssl
import sys
import tempfile
import threading
import time
from collections import Counter

import faust
from aiokafka.admin import AIOKafkaAdminClient

import kafka_checks
from kafka_checks import (
    Log,
    Record,
    spawn,
    demo_topic,
    equal,
    records_for,
    same_records,
    to_json,
    unique,
    until,
)

OPTIONS = kafka_checks.arguments()


def make_app(name, codec="none"):
    settings = {}
    context = ssl.create_default_context(cafile=OPTIONS.ca) if OPTIONS.ca else None
    if OPTIONS.sasl:
        settings["broker_credentials"] = faust.SASLCredentials(
            mechanism=OPTIONS.sasl, username=OPTIONS.user, password=OPTIONS.password, ssl_context=context
        )
    elif context:
        settings["broker_credentials"] = faust.SSLCredentials(context)
    return faust.App(
        name,
        broker=f"aiokafka://{OPTIONS.bootstrap}",
        store="memory://",
        datadir=tempfile.mkdtemp(),
        web_enabled=False,
        topic_partitions=4,
        topic_replication_factor=1,
        broker_session_timeout=6,
        broker_heartbeat_interval=0.5,
        broker_commit_interval=0.1,
        consumer_auto_offset_reset="earliest",
        stream_wait_empty=False,
        producer_linger=0.005,
        producer_compression_type=None if codec == "none" else codec,
        **settings,
    )


def raw_topic(app, name):
    return app.topic(name, key_serializer="raw", value_serializer="raw", partitions=4)


def received(message):
    headers = message.headers.items() if hasattr(message.headers, "items") else message.headers or ()
    return Record(
        message.partition,
        message.value,
        message.key,
        round(message.timestamp * 1000),
        tuple(headers),
        message.offset,
    )


def run_until(app, ready):
    """Runs a worker until `ready` completes. Exits the program on failure, because the tasks of a running
    worker cannot be canceled."""

    async def within(label, step, seconds=60):
        try:
            await asyncio.wait_for(step, seconds)
        except BaseException:
            kafka_checks.fail(f"{label}, within {seconds} s")

    async def run():
        await within("the worker starts", app.start())
        await within("the scenario completes", ready())
        await within("the worker stops", app.stop())

    asyncio.run(run())


def send_all(topic_name, records, codec="none"):
    app = make_app(unique("producer"), codec)
    topic = raw_topic(app, topic_name)
    app.producer_only = True

    async def send():
        await topic.maybe_declare()
        sent = [
            await topic.send(
                key=record.key,
                value=record.value,
                partition=record.partition,
                headers=list(record.headers),
                timestamp=record.timestamp_ms and record.timestamp_ms / 1000,
            )
            for record in records
        ]
        await asyncio.gather(*sent)

    run_until(app, send)


def work(topic_name, group, limit="1000000000"):
    """Runs a worker that prints each record and stops after `limit` records."""
    app = make_app(group)
    count, limit_reached = 0, asyncio.Event()

    @app.agent(raw_topic(app, topic_name))
    async def each(stream):
        nonlocal count
        async for event in stream.events():
            if count < int(limit):
                print(to_json(received(event.message)), flush=True)
            count += 1
            if count == int(limit):
                limit_reached.set()
                await asyncio.sleep(3600)  # Block so that later records are not acknowledged.

    async def ready():
        await limit_reached.wait()
        await asyncio.sleep(0.5)

    run_until(app, ready)


class Worker:
    def __init__(self, topic, group):
        args = [
            sys.executable,
            __file__,
            OPTIONS.bootstrap,
            "work",
            topic,
            group,
            "--deadline",
            str(OPTIONS.deadline),
        ]
        for name in ("sasl", "user", "password", "ca"):
            if value := getattr(OPTIONS, name):
                args += [f"--{name}", value]
        self.records = []
        self.process = spawn(args)
        threading.Thread(target=self.collect, daemon=True).start()

    def collect(self):
        for line in self.process.stdout:
            if line.startswith(b"{"):
                self.records.append(json.loads(line))

    def values(self):
        return [record["value"] for record in self.records]

    def end(self):
        self.process.send_signal(signal.SIGKILL)
        self.process.wait(10)


def compressions():
    topic, sent, found = unique("compressions"), [], []
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"]:
        records = [record for record in records_for(codec, null_headers=False) if record.value]
        send_all(topic, records, codec)
        sent += records
    app = make_app(unique("reader"))

    @app.agent(raw_topic(app, topic))
    async def each(stream):
        async for event in stream.events():
            found.append(received(event.message))

    async def ready():
        while len(found) < len(sent):
            await asyncio.sleep(0.05)

    run_until(app, ready)
    same_records(found, sent)


def numbered(prefix, count):
    return [
        Record(number % 4, f"{prefix} {number}".encode(), f"key {number}".encode()) for number in range(count)
    ]


def group():
    topic, name, sent = unique("group"), unique("group"), []
    workers = [Worker(topic, name), Worker(topic, name)]

    def both_receive_records():
        more = numbered(f"first {len(sent)}", 100)
        sent.extend(record.value.decode() for record in more)
        send_all(topic, more)
        time.sleep(0.5)
        return all(set(worker.values()) & {record.value.decode() for record in more} for worker in workers)

    until("both workers get records", both_receive_records, 90)
    until(
        "all records are received", lambda: set(workers[0].values() + workers[1].values()) >= set(sent)
    )
    workers[0].end()
    second = numbered("second", 100)
    send_all(topic, second)
    expected = {record.value.decode() for record in second}
    until(
        "the remaining member takes over after the session timeout",
        lambda: expected <= set(workers[1].values()),
        90,
    )
    workers[1].end()


async def committed(name, topic):
    """Returns a group's committed offsets by partition."""
    admin = AIOKafkaAdminClient(bootstrap_servers=OPTIONS.bootstrap)
    await admin.start()
    try:
        offsets = await admin.list_consumer_group_offsets(name)
    finally:
        await admin.close()
    return {tp.partition: entry.offset for tp, entry in offsets.items() if tp.topic == topic}


def table():
    """Counts records in a table, then checks that a second worker restores it from the changelog and
    resumes.

    Faust delivers at least once, so a record can be counted twice after a rebalance. It can also lose
    records that are pending during table recovery, even with Apache Kafka, because it resumes partitions
    before seeking to the committed offsets. Records are therefore sent only after recovery."""
    topic, name = unique("table"), unique("table")
    send_all(topic, [])

    def run_counter(prefix, before):
        app = make_app(name)
        source = raw_topic(app, topic)
        counts = app.Table("counts", default=int, partitions=4)
        seen, keys = set(), Counter()

        @app.agent(source)
        async def each(stream):
            async for event in stream.events():
                counts[event.key.decode()] += 1
                keys[event.key.decode()] += 1
                seen.add((event.message.partition, event.message.offset, event.value))

        async def ready():
            while app.rebalancing or not app.tables.recovery.completed.is_set():
                await asyncio.sleep(0.05)
            equal(dict(counts.items()), dict(before), "counts that were restored")
            for number in range(100):
                key = f"key {number % 20}".encode()
                await source.send(key=key, value=prefix.encode(), partition=number % 4)
            while len(seen) < 100:
                await asyncio.sleep(0.05)
            equal({value for _, _, value in seen}, {prefix.encode()}, "values processed by this worker")
            equal(dict(counts.items()), dict(before + keys), "counts")
            end = 50 if before else 25
            while await committed(name, topic) != {partition: end for partition in range(4)}:
                await asyncio.sleep(0.05)

        run_until(app, ready)
        return before + keys

    run_counter("second", run_counter("first", Counter()))


def recharge(*lines):
    for line in lines:
        send_all(demo_topic(line), [Record(None, line.encode())])


def read(topic, count, group_name):
    work(topic, group_name, count)


def denied():
    log = Log("aiokafka")
    app = make_app(unique("denied"))
    app.producer_only = True
    threading.Thread(
        target=log.capture, args=(lambda: asyncio.run(app.start()),), daemon=True
    ).start()
    until(
        "the client logs an authentication failure",
        lambda: log.has_one_of("AuthenticationFailed", "Authentication failed"),
    )


kafka_checks.run_scenarios(
    {
        scenario.__name__: scenario
        for scenario in (compressions, group, table, recharge, read, work, denied)
    },
    OPTIONS,
)
