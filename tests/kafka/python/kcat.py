"""Runs the scenarios with the kcat command. See kafka_checks.py for usage.

kcat cannot create topics, so `--topic` must name an empty topic with four partitions. It cannot set
timestamps either, so they are checked against the clock."""

import json
import signal
import subprocess
import threading
import time

import kafka_checks
from kafka_checks import Record, spawn, demo_topic, equal, to_json, true, unique, until

SHORT_TIMEOUTS = ["-X", "session.timeout.ms=6000", "-X", "heartbeat.interval.ms=500"]


def settings(options):
    args = ["kcat", "-b", options.bootstrap, "-X", f"security.protocol={options.protocol}"]
    if options.sasl:
        args += [
            "-X",
            f"sasl.mechanism={options.sasl}",
            "-X",
            f"sasl.username={options.user}",
            "-X",
            f"sasl.password={options.password}",
        ]
    return args + (["-X", f"ssl.ca.location={options.ca}"] if options.ca else [])


def kcat(*args, sent=None, expected_status=0):
    result = subprocess.run([*COMMAND, *args], input=sent, capture_output=True, timeout=30)
    equal(result.returncode, expected_status, f"kcat {' '.join(args)}: {result.stderr.decode()}; exit status")
    return result


def parse_record(line):
    fields = json.loads(line)
    names = fields.get("headers", [])
    headers = tuple(
        (name, None if value is None else value.encode()) for name, value in zip(names[::2], names[1::2])
    )
    key, value = [None if text is None else text.encode() for text in (fields["key"], fields["payload"])]
    return Record(fields["partition"], value, key, fields["ts"], headers, fields["offset"])


def consume(*args):
    return [parse_record(line) for line in kcat("-C", "-q", "-J", *args).stdout.splitlines()]


def produce(topic, lines, *args):
    kcat(
        "-P",
        "-t",
        topic,
        "-K",
        "|",
        "-X",
        "acks=all",
        *args,
        sent="".join(f"{line}\n" for line in lines).encode(),
    )


class Member:
    """A kcat process that consumes as a group member until it receives a signal."""

    def __init__(self, group, topic):
        args = [
            *COMMAND,
            *SHORT_TIMEOUTS,
            "-q",
            "-u",
            "-J",
            "-X",
            "auto.offset.reset=earliest",
            "-X",
            "auto.commit.interval.ms=100",
            "-G",
            group,
            topic,
        ]
        self.values = []
        self.process = spawn(args)
        threading.Thread(target=self.collect, daemon=True).start()

    def collect(self):
        for line in self.process.stdout:
            record = parse_record(line)
            self.values.append((record.partition, record.value.decode()))

    def end(self, signal_number):
        self.process.send_signal(signal_number)
        self.process.wait(15)


def compressions():
    topic, sent, start_ms = OPTIONS.topic, [], int(time.time() * 1000)
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"]:
        lines = [f"key {n}|{codec} {n} {'Park Street ' * 20}" for n in range(200)]
        produce(
            topic, lines, "-z", codec, "-p", "1", "-H", f"codec={codec}", "-H", "again=1", "-H", "again=2"
        )
        headers = (("codec", codec.encode()), ("again", b"1"), ("again", b"2"))
        sent += [(line.encode(), headers) for line in lines]
    records = consume("-t", topic, "-o", "beginning", "-e")
    equal([(record.key + b"|" + record.value, record.headers) for record in records], sent, "records")
    equal(
        [(record.partition, record.offset) for record in records], [(1, n) for n in range(1000)], "positions"
    )
    true(
        all(start_ms <= record.timestamp_ms <= time.time() * 1000 for record in records),
        "timestamps are current",
    )


def group():
    topic, name = OPTIONS.topic, unique("group")
    members = [Member(name, topic), Member(name, topic)]

    def values(*consumers):
        return [value for member in consumers for _partition, value in member.values]

    # The rebalance is not observable from here, so keep producing until both members receive records.
    sent = []

    def both_receive_records():
        sent.extend(f"first {len(sent) + n}" for n in range(200))
        produce(topic, [f"{line}|{line}" for line in sent[-200:]])
        return all(any(value in sent[-200:] for value in values(member)) for member in members)

    until("both consumers get records", both_receive_records)
    until("all records are received", lambda: set(values(*members)) >= set(sent))

    before = len(members[1].values)
    members[0].end(signal.SIGKILL)
    produce(topic, [f"second {n}|second {n}" for n in range(200)])
    second = {f"second {n}" for n in range(200)}
    until(
        "the remaining member takes over after the session timeout",
        lambda: set(values(members[1])) >= second,
        25,
    )
    equal(
        {partition for partition, _value in members[1].values[before:]},
        {0, 1, 2, 3},
        "partitions taken over",
    )
    members[1].end(signal.SIGTERM)  # kcat commits its offsets and leaves the group.

    produce(topic, [f"third {n}|third {n}" for n in range(50)])
    later = Member(name, topic)
    until("a third member receives the new records", lambda: len(later.values) >= 50)
    equal(
        sorted(values(later)),
        sorted(f"third {n}" for n in range(50)),
        "only the third batch",
    )
    later.end(signal.SIGTERM)


def seek():
    topic = OPTIONS.topic

    def offset_at(timestamp_ms):
        result = kcat("-Q", "-t", f"{topic}:2:{timestamp_ms}").stdout.decode()
        return int(result.split("offset")[1])

    first = offset_at(-1)
    produce(topic, [f"|early {n}" for n in range(50)], "-p", "2")
    between_ms = int(time.time() * 1000) + 2
    until("the clock advances", lambda: time.time() * 1000 > between_ms + 2)
    produce(topic, [f"|late {n}" for n in range(50)], "-p", "2")
    equal(offset_at(-1), first + 100, "end offset")
    equal(offset_at(-2), 0, "start offset")
    equal(offset_at(between_ms), first + 50, "the offset for a time")
    equal(offset_at(between_ms + 3_600_000), -1, "the offset for a time after all records")

    def read(where, count):
        return [
            record.value.decode()
            for record in consume("-t", topic, "-p", "2", "-o", where, "-c", str(count))
        ]

    equal(read(str(first + 70), 3), ["late 20", "late 21", "late 22"], "from an offset")
    equal(read("-5", 5), [f"late {n}" for n in range(45, 50)], "the last five")
    equal(read(f"s@{between_ms}", 2), ["late 0", "late 1"], "from a time")


def admin():
    result = json.loads(kcat("-L", "-J").stdout)
    brokers = {broker["id"] for broker in result["brokers"]}
    true(
        brokers and result["controllerid"] in brokers,
        f"the controller {result['controllerid']} is one of {brokers}",
    )
    (topic,) = [topic for topic in result["topics"] if topic["topic"] == OPTIONS.topic]
    equal([part["partition"] for part in topic["partitions"]], [0, 1, 2, 3], "partitions")
    true(all(part["leader"] in brokers for part in topic["partitions"]), "each partition has a leader")


def idempotent():
    topic, prefix = OPTIONS.topic, unique("idempotent")
    produce(topic, [f"|{prefix} {n}" for n in range(1000)], "-p", "3", "-X", "enable.idempotence=true")
    values = [record.value for record in consume("-t", topic, "-p", "3", "-o", "-1000", "-e")]
    equal(values, [f"{prefix} {n}".encode() for n in range(1000)], "records")


def recharge(*lines):
    for line in lines:
        kcat("-P", "-t", demo_topic(line), "-X", "acks=all", sent=f"{line}\n".encode())


def read(topic, count, group_name):
    args = [*SHORT_TIMEOUTS, "-q", "-J", "-X", "auto.offset.reset=earliest", "-c", count, "-G", group_name, topic]
    for line in kcat(*args).stdout.splitlines():
        print(to_json(parse_record(line)))


def denied():
    result = subprocess.run([*COMMAND, "-L", "-m", "5"], capture_output=True, timeout=30)
    true(result.returncode != 0, "a wrong password must be rejected")
    stderr = result.stderr.decode()
    true("authentication" in stderr.lower(), f"expected an authentication error: {stderr}")


OPTIONS = kafka_checks.arguments()
COMMAND = settings(OPTIONS)
kafka_checks.run_scenarios(
    {
        scenario.__name__: scenario
        for scenario in (compressions, group, seek, admin, idempotent, recharge, read, denied)
    },
    OPTIONS,
)
