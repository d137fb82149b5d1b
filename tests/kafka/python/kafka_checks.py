"""Command-line parsing, test records, assertions and a global timeout for the Python Kafka programs.

Usage: PROGRAM BOOTSTRAP SCENARIO [ARGUMENT…] [--sasl MECHANISM --user NAME --password WORD] [--ca FILE]"""

import argparse
import base64
import dataclasses
import json
import logging
import os
import subprocess
import threading
import time
import traceback
import uuid

CHILDREN = []


@dataclasses.dataclass(frozen=True)
class Record:
    partition: int
    value: bytes | None
    key: bytes | None = None
    timestamp_ms: int | None = None
    headers: tuple = ()
    offset: int | None = None


def equal(actual, expected, label=""):
    if actual != expected:
        raise AssertionError(f"{label}: got {actual!r}, expected {expected!r}")


def true(condition, label):
    if not condition:
        raise AssertionError(label)


def until(label, condition, seconds=60):
    """Polls `condition` until its result is truthy, and returns that result. Fails on timeout."""
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        true(time.monotonic() < deadline, f"timed out after {seconds} s: {label}")
        time.sleep(0.02)
    return result


def unique(name):
    return f"{name}-{uuid.uuid4().hex[:12]}"


def arguments():
    parser = argparse.ArgumentParser()
    parser.add_argument("bootstrap")
    parser.add_argument("scenario")
    parser.add_argument("rest", nargs="*", metavar="argument")
    parser.add_argument(
        "--topic", help="an empty topic of four partitions, for clients that can't create one"
    )
    parser.add_argument("--sasl", help="PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512")
    parser.add_argument("--user")
    parser.add_argument("--password")
    parser.add_argument("--ca", help="CA certificate file; enables TLS")
    parser.add_argument(
        "--deadline", type=float, default=300, help="overall timeout in seconds"
    )
    options = parser.parse_args()
    options.protocol = ("SASL_" if options.sasl else "") + ("SSL" if options.ca else "PLAINTEXT")
    set_deadline(options.deadline)
    return options


def spawn(words):
    """Starts a child process with piped stdout. It is killed when this program exits."""
    CHILDREN.append(subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL))
    return CHILDREN[-1]


def exit_now(status):
    """Kills the child processes and exits without waiting for client threads."""
    for process in CHILDREN:
        process.kill()
    os._exit(status)


def fail(label):
    """Prints the current exception and exits with status 1."""
    traceback.print_exc()
    print(f"FAILED: {label}", flush=True)
    exit_now(1)


def set_deadline(seconds):
    def on_timeout():
        print(f"FAILED: timed out after {seconds:g} s", flush=True)
        exit_now(1)

    timer = threading.Timer(seconds, on_timeout)
    timer.daemon = True
    timer.start()


def run_scenarios(scenarios, options):
    """Runs the comma-separated scenarios named on the command line, then exits."""
    for name in options.scenario.split(","):
        true(name in scenarios, f"unknown scenario {name}; available: {', '.join(scenarios)}")
        started = time.monotonic()
        try:
            scenarios[name](*options.rest)
        except BaseException:
            fail(name)
        print(f"{name}: {time.monotonic() - started:.1f} s", flush=True)
    print("done", flush=True)
    exit_now(0)


def records_for(codec, partitions=4, count=200, null_headers=True):
    """Returns test records that cover null keys; null, empty and compressible values; explicit timestamps;
    and repeated headers. Null header values are optional because some clients reject them."""
    first_ms = int(time.time() * 1000) - 3_600_000
    records = []
    for number in range(count):
        headers = (
            ("codec", codec.encode()),
            ("number", str(number).encode()),
            ("again", b"1"),
            ("again", b"2"),
            ("empty", b""),
        ) + ((("null", None),) if null_headers else ())
        value = (
            None
            if number == 7
            else b"" if number == 8 else f"{codec} {number} {'Park Street ' * 20}".encode()
        )
        key = None if number % 5 == 0 else f"key {number % 10}".encode()
        records.append(
            Record(number % partitions, value, key, first_ms + number, headers if number % 2 else ())
        )
    return records


def same_records(received, sent, partitions=4, first_offset=0):
    """Asserts that each partition holds the records sent to it, in order and with consecutive offsets."""
    for partition in range(partitions):
        expected = [record for record in sent if record.partition == partition]
        found = [record for record in received if record.partition == partition]
        equal(len(found), len(expected), f"records in partition {partition}")
        for position, (got, want) in enumerate(zip(found, expected)):
            expected_record = dataclasses.replace(want, offset=first_offset + position)
            equal(got, expected_record, f"partition {partition}, record {position}")


def to_json(record):
    """Formats a record as one line of JSON. Bytes that are not valid UTF-8 become a base64 object."""

    def text(data):
        if data is None:
            return None
        try:
            return bytes(data).decode()
        except UnicodeDecodeError:
            return {"base64": base64.b64encode(data).decode()}

    return json.dumps(
        {
            "partition": record.partition,
            "offset": record.offset,
            "key": text(record.key),
            "value": text(record.value),
            "timestamp": record.timestamp_ms,
            "headers": [[name, text(value)] for name, value in record.headers],
        }
    )


def demo_topic(line):
    """Returns the metro topic for a `card,amount,station` or `train,station,state,time` line."""
    fields = line.count(",") + 1
    true(fields in (3, 4), f"neither a recharge nor a train event: {line!r}")
    return "RECHARGE" if fields == 3 else "TRAINTOPIC"


class Log(logging.Handler):
    """A handler that collects a client's logged warnings and errors."""

    def __init__(self, name):
        super().__init__(logging.WARNING)
        self.lines = []
        logging.getLogger(name).addHandler(self)

    def emit(self, record):
        self.lines.append(record.getMessage())

    def capture(self, call):
        """Runs `call` and records any exception as a log line."""
        try:
            call()
        except Exception as failure:
            self.lines.append(repr(failure))

    def has_one_of(self, *words):
        return any(word in line for word in words for line in self.lines)
