"""Tests the schema registry client and Avro serializers of confluent-kafka.

See kafka_checks.py for usage. The first argument of each scenario is the registry's address."""

import json

from confluent_kafka import Consumer, Producer
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.error import SchemaRegistryError
from confluent_kafka.serialization import MessageField, SerializationContext

import kafka_checks
from kafka_checks import equal, true, unique

options = kafka_checks.arguments()


def record(name, **fields):
    fields = [{"name": field, "type": kind} for field, kind in fields.items()]
    return json.dumps({"type": "record", "name": name, "fields": fields})


def connect(registry):
    return SchemaRegistryClient({"url": f"http://{registry}"})


def expect_error(code, call):
    try:
        call()
    except SchemaRegistryError as error:
        equal(error.error_code, code, "error code")
    else:
        raise AssertionError(f"expected error {code}")


def registry(address):
    """Checks the lifecycle of a subject: versions, compatibility and deletion."""
    client, subject = connect(address), unique("life")
    first = Schema(record("Life", a="int"), "AVRO")
    schema_id = client.register_schema(subject, first)
    equal(client.register_schema(subject, first), schema_id, "the same schema again")
    equal(json.loads(client.get_schema(schema_id).schema_str), json.loads(first.schema_str), "lookup by ID")
    wider = json.loads(record("Life", a="int"))
    wider["fields"].append({"name": "b", "type": ["null", "string"], "default": None})
    wider = Schema(json.dumps(wider), "AVRO")
    true(client.test_compatibility(subject, wider), "adding a field with a default is compatible")
    other = Schema(record("Life", a="int", c="string"), "AVRO")
    true(not client.test_compatibility(subject, other), "adding a required field is incompatible")
    expect_error(409, lambda: client.register_schema(subject, other))
    equal(client.register_schema(subject, wider), schema_id + 1, "the next ID")
    equal(client.get_versions(subject), [1, 2], "versions")
    equal(client.get_latest_version(subject).schema_id, schema_id + 1, "the latest version")
    equal(client.lookup_schema(subject, first).version, 1, "a schema's version")
    client.set_compatibility(subject, "NONE")
    equal(client.get_compatibility(subject), "NONE", "compatibility level")
    equal(client.register_schema(subject, other), schema_id + 2, "level NONE accepts any schema")
    true(subject in client.get_subjects(), "the subject is listed")
    equal(client.delete_version(subject, 3), 3, "deleted version")
    expect_error(40402, lambda: client.get_version(subject, 3))
    equal(client.delete_subject(subject), [1, 2], "deleted versions")
    expect_error(40401, lambda: client.get_versions(subject))
    expect_error(40403, lambda: client.get_schema(1_000_000))


def produce(address, topic, *lines):
    """Sends an Avro record for each `station_id,card_id,amount` line."""
    names = ["station_id", "card_id", "amount"]
    schema = record("Recharge", note="string", **{name: "int" for name in names})
    serializer = AvroSerializer(connect(address), schema)
    context = SerializationContext(topic, MessageField.VALUE)
    producer, failures = Producer({"bootstrap.servers": options.bootstrap}), []
    for line in lines:
        fields = dict(zip(names, map(int, line.split(","))), note="none of the procedure's")
        value = serializer(fields, context)
        producer.produce(topic, value, on_delivery=lambda error, _: error and failures.append(error))
    equal(producer.flush(60), 0, "records not delivered in time")
    equal(failures, [], "failed deliveries")


def produce_raw(_address, topic, *values):
    """Sends hex-encoded values as raw bytes, bypassing the Avro serializer."""
    producer = Producer({"bootstrap.servers": options.bootstrap})
    for value in values:
        producer.produce(topic, bytes.fromhex(value))
    equal(producer.flush(60), 0, "records not delivered in time")


def read(address, topic, count):
    """Prints records as JSON, one per line."""
    deserializer = AvroDeserializer(connect(address))
    consumer = Consumer(
        {
            "bootstrap.servers": options.bootstrap,
            "group.id": unique("avro"),
            "auto.offset.reset": "earliest",
        }
    )
    consumer.subscribe([topic])
    seen = 0
    while seen < int(count):
        for message in consumer.consume(100, 5.0):
            true(message.error() is None, f"consumer error: {message.error()}")
            context = SerializationContext(topic, MessageField.VALUE)
            print(json.dumps(deserializer(message.value(), context), default=str))
            seen += 1
    consumer.close()


kafka_checks.run_scenarios({call.__name__: call for call in (registry, produce, produce_raw, read)}, options)
