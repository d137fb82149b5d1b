"""Sends one nested payment with each of confluent-kafka's serializers, using schema references.

See kafka_checks.py for usage. The scenario's argument is the registry's address."""

import json
from datetime import datetime
from decimal import Decimal

from confluent_kafka import Producer
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format

import kafka_checks
from kafka_checks import equal, true

options = kafka_checks.arguments()

AT = datetime.fromisoformat("2026-03-02T11:00:00.250+01:00")
PAYMENT = {"id": 7, "device": {"os": "linux", "pan": "4111111111111111"}, "tags": ["new"]}

DEVICE_PROTO = 'syntax = "proto3"; message Device { string os = 1; string pan = 2; }'
DESCRIPTORS = """
file { name: "shop/device.proto" syntax: "proto3"
  message_type { name: "Device"
    field { name: "os" number: 1 label: LABEL_OPTIONAL type: TYPE_STRING }
    field { name: "pan" number: 2 label: LABEL_OPTIONAL type: TYPE_STRING } } }
file { name: "shop/payment.proto" syntax: "proto3"
  dependency: ["shop/device.proto", "google/protobuf/timestamp.proto", "google/type/money.proto"]
  message_type { name: "Unused" }
  message_type { name: "Payment"
    field { name: "id" number: 1 label: LABEL_OPTIONAL type: TYPE_INT64 }
    field { name: "at" number: 2 label: LABEL_OPTIONAL type_name: ".google.protobuf.Timestamp" }
    field { name: "amount" number: 3 label: LABEL_OPTIONAL type_name: ".google.type.Money" }
    field { name: "device" number: 4 label: LABEL_OPTIONAL type_name: ".Device" }
    field { name: "tags" number: 5 label: LABEL_REPEATED type: TYPE_STRING } } }
"""


def referencing(registry, schema_type, schema, name, referenced):
    registry.register_schema(name, Schema(json.dumps(referenced), schema_type))
    return Schema(json.dumps(schema), schema_type, [SchemaReference(name, name, 1)])


def as_avro(registry, context):
    def record(name, **fields):
        return {"type": "record", "name": name, "fields": [{"name": n, "type": t} for n, t in fields.items()]}

    payment = record(
        "Payment",
        id="long",
        at={"type": "long", "logicalType": "timestamp-millis"},
        amount={"type": "bytes", "logicalType": "decimal", "precision": 76, "scale": 38},
        device=["null", "Device"],
        tags={"type": "array", "items": "string"},
    )
    schema = referencing(registry, "AVRO", payment, "Device", record("Device", os="string", pan="string"))
    return AvroSerializer(registry, schema)(dict(PAYMENT, at=AT, amount=Decimal("12.5")), context)


def as_json(registry, context):
    payment = {"title": "Payment", "type": "object", "properties": {"device": {"$ref": "device.json"}}}
    schema = referencing(registry, "JSON", payment, "device.json", {"type": "object"})
    return JSONSerializer(schema, registry)(dict(PAYMENT, at=AT.isoformat(), amount=12.5), context)


def as_protobuf(registry, context):
    pool, subject = descriptor_pool.Default(), "shop/device.proto"
    for file in text_format.Parse(DESCRIPTORS, descriptor_pb2.FileDescriptorSet()).file:
        pool.Add(file)
    payment_class = message_factory.GetMessageClass(pool.FindMessageTypeByName("Payment"))
    payment = payment_class(**PAYMENT, at=AT, amount={"units": 12, "nanos": 500_000_000})
    registry.register_schema(subject, Schema(DEVICE_PROTO, "PROTOBUF"))
    value = ProtobufSerializer(payment_class, registry)(payment, context)
    equal(registry.get_versions(subject), [1], "the text and the descriptor are one schema")
    changed = Schema(DEVICE_PROTO.replace("string os", "double os"), "PROTOBUF")
    true(not registry.test_compatibility(subject, changed), "changing a field's type is incompatible")
    uncached = SchemaRegistryClient(registry.config())
    equal(ProtobufDeserializer(payment_class, {}, uncached)(value, context), payment, "deserialized record")
    return value


def produce(address):
    registry = SchemaRegistryClient({"url": f"http://{address}"})
    producer, failures = Producer({"bootstrap.servers": options.bootstrap}), []
    for name, serialize in {"avro": as_avro, "json": as_json, "protobuf": as_protobuf}.items():
        value = serialize(registry, SerializationContext(name, MessageField.VALUE))
        for topic in (f"{name}_in", f"{name}_policy"):
            producer.produce(topic, value, on_delivery=lambda error, _: error and failures.append(error))
    equal(producer.flush(60), 0, "records not delivered in time")
    equal(failures, [], "failed deliveries")


kafka_checks.run_scenarios({"produce": produce}, options)
