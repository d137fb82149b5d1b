"""Scenarios shared by the Python clients. Each client's program provides an adapter object that implements
the methods used here."""

import queue
import threading
import time

from kafka_checks import Record, demo_topic, equal, records_for, same_records, to_json, true, unique, until


def send_all(client, topic, records, **settings):
    producer = client.producer(**settings)
    for record in records:
        producer.send(topic, record)
    producer.close()


def read_all(client, topic, partitions, count, seconds=20):
    """Reads `count` records from the start of a topic, then polls once more to catch unexpected ones."""
    consumer = client.consumer()
    consumer.assign(topic, range(partitions))
    records = []
    deadline = time.monotonic() + seconds
    while len(records) < count:
        true(time.monotonic() < deadline, f"received {len(records)} of {count} records in {seconds} s")
        records += consumer.poll(0.5)
    records += consumer.poll(0.2)
    consumer.close()
    return records


class Member(threading.Thread):
    """A consumer group member that runs on its own thread and commits after each record. A commit can fail
    during a rebalance, in which case the record is redelivered."""

    def __init__(self, client, group, topic):
        super().__init__(daemon=True)
        self.client, self.group, self.topic = client, group, topic
        self.received = queue.Queue()
        self.partitions, self.committed = (), {}
        self.failure = None
        self.stopping = threading.Event()
        self.start()

    def run(self):
        try:
            consumer = self.client.consumer(group=self.group)
            consumer.subscribe(self.topic)
            while not self.stopping.is_set():
                for record in consumer.poll(0.2):
                    self.received.put(record)
                    try:
                        consumer.commit_after(self.topic, record)
                        self.committed[record.partition] = record.offset + 1
                    except self.client.rebalance_errors:
                        pass
                self.partitions = consumer.assignment()
            consumer.close()
        except Exception as failure:  # Re-raised by take().
            self.failure = failure

    def take(self):
        if self.failure:
            raise self.failure
        taken = []
        while not self.received.empty():
            taken.append(self.received.get())
        return taken

    def stop(self):
        self.stopping.set()
        self.join(15)
        true(not self.is_alive(), "a consumer closes within 15 s")
        return self.take()


def keyed(prefix, count):
    """Returns keyed records that leave the choice of partition to the client."""
    return [Record(None, f"{prefix} {number}".encode(), f"key {number}".encode()) for number in range(count)]


def compressions(client):
    topic, sent = unique("compressions"), []
    client.create_topic(topic, 4)
    for codec in client.codecs:
        records = records_for(codec, null_headers=client.null_headers)
        send_all(client, topic, records, codec=codec)
        sent += records
    same_records(read_all(client, topic, 4, len(sent)), sent)
    client.delete_topic(topic)


def group(client):
    topic, name = unique("group"), unique("group")
    client.create_topic(topic, 4)
    remaining = Member(client, name, topic)
    until("one consumer has all partitions", lambda: len(remaining.partitions) == 4 or remaining.failure)
    leaving = Member(client, name, topic)

    def shared():
        true(remaining.failure is None and leaving.failure is None, f"{remaining.failure} {leaving.failure}")
        return len(remaining.partitions) == 2 and len(leaving.partitions) == 2

    until("two consumers share four partitions", shared)
    equal(set(remaining.partitions) & set(leaving.partitions), set(), "partitions assigned to both")

    def gather(members, into, count):
        for member in members:
            into += [record.value for record in member.take()]
        return len(set(into)) >= count

    def gather_second_batch(into, count):
        # Records that the departed member had not committed are redelivered.
        gather((remaining,), into, count)
        return len({value for value in into if value.startswith(b"second")}) >= count

    first = []
    send_all(client, topic, keyed("first", 200))
    until("all records are received", lambda: gather((remaining, leaving), first, 200))
    equal(sorted(first), sorted(record.value for record in keyed("first", 200)), "first batch, exactly once")

    second = []
    send_all(client, topic, keyed("second", 200))
    second += [record.value for record in leaving.stop()]
    until("the remaining member takes over", lambda: gather_second_batch(second, 200))
    received = {value for value in second if value.startswith(b"second")}
    equal(received, {record.value for record in keyed("second", 200)}, "second batch, at least once")
    until("the remaining member owns all partitions", lambda: len(remaining.partitions) == 4)

    def all_committed():
        committed = [
            max(member.committed.get(partition, 0) for member in (remaining, leaving))
            for partition in range(4)
        ]
        return sum(committed) == 400

    until("everything is committed", all_committed)
    remaining.stop()

    send_all(client, topic, keyed("third", 50))
    third, later = [], Member(client, name, topic)
    until("the group resumes at its committed offsets", lambda: gather((later,), third, 50))
    later.stop()
    equal(
        sorted(third),
        sorted(record.value for record in keyed("third", 50)),
        "only the third batch",
    )
    client.delete_topic(topic)


def seek(client):
    topic, name = unique("seek"), unique("seek")
    client.create_topic(topic, 2)
    first_ms = int(time.time() * 1000) - 3_600_000
    send_all(
        client,
        topic,
        [Record(0, str(number).encode(), None, first_ms + number * 1000) for number in range(100)],
    )
    consumer = client.consumer(group=name)
    consumer.assign(topic, [0])
    equal(consumer.watermarks(topic, 0), (0, 100), "watermarks of partition 0")
    equal(consumer.watermarks(topic, 1), (0, 0), "watermarks of partition 1")
    equal(
        consumer.offset_for_time(topic, 0, first_ms + 40_500),
        41,
        "the offset for a time between two records",
    )
    equal(consumer.offset_for_time(topic, 0, first_ms + 40_000), 40, "the offset for an exact timestamp")
    equal(consumer.offset_for_time(topic, 0, first_ms - 1), 0, "the offset for a time before all records")
    equal(
        consumer.offset_for_time(topic, 0, first_ms + 100_000),
        None,
        "the offset for a time after all records",
    )

    def next_record():
        received = until("a record", lambda: consumer.poll(0.5))
        return received[0].offset, received[0].value

    equal(next_record(), (0, b"0"), "from the beginning")
    consumer.seek(topic, 0, 70)
    equal(next_record(), (70, b"70"), "after seek(70)")
    consumer.seek(topic, 0, 3)
    equal(next_record(), (3, b"3"), "after seek(3)")
    consumer.seek(topic, 0, 100)
    equal(consumer.poll(0.3), [], "records at the end offset")
    send_all(client, topic, [Record(0, b"one more")])
    equal(next_record(), (100, b"one more"), "a new record after seeking to the end")

    equal(consumer.committed(topic, 0), None, "offset before the first commit")
    consumer.commit_after(topic, Record(0, None, offset=41))
    equal(consumer.committed(topic, 0), 42, "committed")
    consumer.close()
    again = client.consumer(group=name)
    again.assign(topic, [0])
    equal(again.committed(topic, 0), 42, "committed, seen by another consumer")
    equal(again.committed(topic, 1), None, "offset of an uncommitted partition")
    again.close()
    client.delete_topic(topic)


def admin(client):
    topic, name = unique("admin"), unique("admin")
    client.create_topic(topic, 3, {"retention.ms": "3600000"})
    until("the topic is listed", lambda: topic in client.topics())
    true(
        client.rejects_duplicate_topic(topic),
        "recreating a topic must fail with TOPIC_ALREADY_EXISTS",
    )
    equal(client.partition_count(topic), 3, "partitions")
    equal(client.topic_config(topic).get("retention.ms"), "3600000", "retention.ms")
    if hasattr(client, "create_partitions"):
        client.create_partitions(topic, 5)
        until("there are two more partitions", lambda: client.partition_count(topic) == 5)
    brokers, controller = client.cluster()
    true(brokers, "there are brokers")
    true(controller in brokers, f"the controller {controller} is one of {brokers}")

    send_all(client, topic, [Record(0, b"value")])
    member = Member(client, name, topic)
    until("the consumer gets the record", member.take)
    true(name in client.groups(), "the group is listed")
    equal(client.group_state(name), "Stable", "the group's state")
    member.stop()
    until("the group is empty", lambda: client.group_state(name) == "Empty")
    equal(client.group_offsets(name), {(topic, 0): 1}, "the group's offsets")
    if hasattr(client, "delete_group"):
        client.delete_group(name)
        until("the group is deleted", lambda: name not in client.groups())
    client.delete_topic(topic)
    until("the topic is deleted", lambda: topic not in client.topics())


def idempotent(client):
    topic, sent = unique("idempotent"), []
    client.create_topic(topic, 4)
    for round_number in range(3):
        records = [
            Record(number % 4, f"{round_number} {number}".encode(), None, 1000 + int(time.time() * 1000))
            for number in range(1000)
        ]
        send_all(client, topic, records, idempotent=True)
        sent += records
    same_records(read_all(client, topic, 4, len(sent)), sent)
    client.delete_topic(topic)


def recharge(client, *lines):
    producer = client.producer()
    for line in lines:
        producer.send(demo_topic(line), Record(None, line.encode()))
    producer.close()


def read(client, topic, count, group_name):
    """Prints exactly `count` records and commits their offsets, so that the group resumes after them."""
    consumer, left = client.consumer(group=group_name), int(count)
    consumer.subscribe(topic)
    last = {}
    while left:
        for record in consumer.poll(0.5)[:left]:
            print(to_json(record), flush=True)
            last[record.partition] = record
            left -= 1
    for record in last.values():
        consumer.commit_after(topic, record)
    consumer.close()


def scenarios(client):
    functions = [compressions, group, seek, admin, recharge, read]
    if client.can_be_idempotent:
        functions.append(idempotent)
    table = {
        function.__name__: lambda *rest, function=function: function(client, *rest)
        for function in functions
    }
    table["denied"] = client.denied
    return table
