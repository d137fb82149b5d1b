"""Runs the scenarios with kafka-python 2.0, 2.3 or 3.0. See kafka_checks.py for usage."""

import threading

import kafka
from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, TopicPartition
from kafka.admin import ConfigResource, ConfigResourceType, NewPartitions, NewTopic
from kafka.errors import (
    CommitFailedError,
    KafkaConnectionError,
    RebalanceInProgressError,
    TopicAlreadyExistsError,
)
from kafka.structs import OffsetAndMetadata

import kafka_checks
from kafka_checks import Log, Record, equal, until
from scenarios import scenarios

VERSION = tuple(int(part) for part in kafka.__version__.split(".")[:2])


def position_after(record):
    """Returns the position to commit after `record`. Newer versions also require a leader epoch."""
    fields = (record.offset + 1, "") if len(OffsetAndMetadata._fields) == 2 else (record.offset + 1, "", -1)
    return OffsetAndMetadata(*fields)


class PythonProducer:
    def __init__(self, settings):
        self.producer, self.sent = KafkaProducer(**settings), []

    def send(self, topic, record):
        future = self.producer.send(
            topic, record.value, record.key, list(record.headers), record.partition, record.timestamp_ms
        )
        self.sent.append(future)

    def close(self):
        self.producer.flush(20)
        for future in self.sent:
            future.get(1)
        self.producer.close(5)


class PythonConsumer:
    def __init__(self, settings):
        self.consumer = KafkaConsumer(**settings)

    def subscribe(self, topic):
        self.consumer.subscribe([topic])
        # Version 3.0 sometimes fails to fetch a topic's metadata if it subscribes right after startup.
        until("the consumer knows the topic", lambda: self.consumer.partitions_for_topic(topic))

    def assign(self, topic, partitions):
        self.consumer.assign([TopicPartition(topic, partition) for partition in partitions])

    def assignment(self):
        return [entry.partition for entry in self.consumer.assignment()]

    def poll(self, seconds):
        batches = self.consumer.poll(timeout_ms=int(seconds * 1000))
        return [
            Record(
                message.partition,
                message.value,
                message.key,
                message.timestamp,
                tuple(message.headers),
                message.offset,
            )
            for batch in batches.values()
            for message in batch
        ]

    def seek(self, topic, partition, offset):
        self.consumer.seek(TopicPartition(topic, partition), offset)

    def watermarks(self, topic, partition):
        tp = TopicPartition(topic, partition)
        return self.consumer.beginning_offsets([tp])[tp], self.consumer.end_offsets([tp])[tp]

    def offset_for_time(self, topic, partition, timestamp_ms):
        tp = TopicPartition(topic, partition)
        response = self.consumer.offsets_for_times({tp: timestamp_ms})[tp]
        return response and response.offset

    def commit_after(self, topic, record):
        self.consumer.commit({TopicPartition(topic, record.partition): position_after(record)})

    def committed(self, topic, partition):
        return self.consumer.committed(TopicPartition(topic, partition))

    def close(self):
        self.consumer.close(autocommit=False)


class PythonClient:
    codecs = ["none", "gzip", "snappy", "lz4", "zstd"]
    can_be_idempotent = VERSION >= (2, 1)
    null_headers = False
    rebalance_errors = (CommitFailedError, RebalanceInProgressError)

    def __init__(self, options):
        self.settings = {"bootstrap_servers": options.bootstrap, "security_protocol": options.protocol}
        if options.sasl:
            self.settings |= {
                "sasl_mechanism": options.sasl,
                "sasl_plain_username": options.user,
                "sasl_plain_password": options.password,
            }
        if options.ca:
            self.settings |= {"ssl_cafile": options.ca}
        # Before version 3, the client times out by default if logging in takes more than two seconds.
        if VERSION < (3, 0):
            self.settings["api_version_auto_timeout_ms"] = 30_000
        self.cached_admin = None

    @property
    def admin(self):
        while self.cached_admin is None:
            admin = KafkaAdminClient(**self.settings)
            try:
                admin.describe_cluster()
                self.cached_admin = admin
            except (
                KafkaConnectionError
            ):  # With TLS, version 2.3 often drops its second connection and never reconnects.
                admin.close()
        return self.cached_admin

    def producer(self, codec="none", idempotent=False):
        more = {"enable_idempotence": idempotent} if self.can_be_idempotent else {}
        return PythonProducer(
            self.settings
            | more
            | {
                "compression_type": None if codec == "none" else codec,
                "acks": "all",
                "retries": 5,
                "linger_ms": 5,
                "max_in_flight_requests_per_connection": 1,
            }
        )

    def consumer(self, group=None):
        return PythonConsumer(
            self.settings
            | {
                "group_id": group,
                "enable_auto_commit": False,
                "auto_offset_reset": "earliest",
                "max_poll_records": 20,
                "session_timeout_ms": 6000,
                "heartbeat_interval_ms": 500,
            }
        )

    def create_topic(self, name, partitions, configs=None):
        self.admin.create_topics([NewTopic(name, partitions, 1, topic_configs=configs or {})])

    def rejects_duplicate_topic(self, name):
        try:
            self.create_topic(name, 1)
        except TopicAlreadyExistsError:
            return True
        return False

    def create_partitions(self, name, count):
        self.admin.create_partitions({name: NewPartitions(count)})

    def delete_topic(self, name):
        self.admin.delete_topics([name])

    def topics(self):
        return self.admin.list_topics()

    def partition_count(self, name):
        (topic,) = self.admin.describe_topics([name])
        return len(topic["partitions"])

    def topic_config(self, name):
        response = self.admin.describe_configs([ConfigResource(ConfigResourceType.TOPIC, name)])
        if VERSION >= (3, 0):
            ((configs,),) = [resources.values() for resources in response.values()]
            return {key: entry["value"] for key, entry in configs.items()}
        ((_code, _message, _type, _name, entries),) = response[0].resources
        return {entry[0]: entry[1] for entry in entries}

    def cluster(self):
        cluster = self.admin.describe_cluster()
        brokers = [broker.get("node_id", broker.get("broker_id")) for broker in cluster["brokers"]]
        return brokers, cluster["controller_id"]

    def groups(self):
        if VERSION >= (3, 0):
            return [group["group_id"] for group in self.admin.list_groups()]
        return [group[0] for group in self.admin.list_consumer_groups()]

    def group_state(self, name):
        if VERSION >= (3, 0):
            return self.admin.describe_groups([name])[name]["group_state"]
        (group,) = self.admin.describe_consumer_groups([name])
        return group.state

    def group_offsets(self, name):
        if VERSION >= (3, 0):
            response = self.admin.list_group_offsets([name])[name]
        else:
            response = self.admin.list_consumer_group_offsets(name)
        return {(tp.topic, tp.partition): entry.offset for tp, entry in response.items()}

    def delete_group(self, name):
        if VERSION >= (3, 0):
            self.admin.delete_groups([name])
        else:
            ((_name, error),) = self.admin.delete_consumer_groups([name])
            equal(error.errno, 0, "deleting the group")

    def denied(self):
        """Checks the log for an authentication error, because kafka-python reports the cause only there.

        Version 2.0 sees only a disconnect, because it sends raw SASL tokens, which have no error response.
        Version 3.0 loses the error if the connection closes immediately after it."""
        log = Log("kafka")
        settings = self.settings | {"reconnect_backoff_ms": 50, "reconnect_backoff_max_ms": 200}
        if VERSION < (2, 1):
            # Use the short default timeout, because this version reports nothing until it expires.
            del settings["api_version_auto_timeout_ms"]
        threading.Thread(target=log.capture, args=(lambda: KafkaProducer(**settings),), daemon=True).start()
        words = {
            2: ["SaslAuthenticationFailedError"],
            3: ["SaslAuthenticationFailedError", "socket disconnected"],
        }
        words = words[VERSION[0]] if VERSION >= (2, 1) else ["NoBrokersAvailable"]
        until(f"the client logs one of {words}", lambda: log.has_one_of(*words))


options = kafka_checks.arguments()
kafka_checks.run_scenarios(scenarios(PythonClient(options)), options)
