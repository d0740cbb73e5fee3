"""The service and the consumer of TestInterop. `write` registers schemas and prints SQL; `read` checks the topics."""
import importlib
import io
import json
import pathlib
import sys

import fastavro
from cloudevents.core.bindings.kafka import KafkaMessage, from_kafka_event
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient, topic_subject_name_strategy
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from grpc_tools import protoc

action, url, broker, prefix, scratch = sys.argv[1:]
registry = SchemaRegistryClient({"url": url})
BY_TOPIC = {"subject.name.strategy": topic_subject_name_strategy}

# Version 2 only swaps the fields. With the wrong ID, a consumer reads wrong values without an error.
AVRO = [{"type": "record", "name": "Paid", "fields": [{"name": n, "type": "int"} for n in names]} for names in (["tip", "total"], ["total", "tip"])]
PAID = {"tip": 0, "total": 99}
PROTO = """syntax = "proto3";
package shop;
message Placed { int32 n = 1; }
enum Color { RED = 0; }
message Paid { int32 n = 1; message Tax {} message Line { int32 n = 1; } }
"""
pathlib.Path(scratch, "shop.proto").write_text(PROTO)
protoc.main(["protoc", "-I" + scratch, "--python_out=" + scratch, "shop.proto"])
sys.path.append(scratch)
shop = importlib.import_module("shop_pb2")
MESSAGES = [shop.Placed(n=1), shop.Paid(n=2), shop.Paid.Line(n=3), shop.Paid()]


def context(table):
    return SerializationContext(f"{prefix}.{table}", MessageField.VALUE)


def insert(table, payload, version="NULL", kind="Paid"):
    text = "\\x" + payload.hex() if isinstance(payload, bytes) else json.dumps(payload)
    print(f"INSERT INTO {table} (type, version, payload) VALUES ('{kind}', {version}, '{text}');")


def write():
    for version, schema in enumerate(AVRO, 1):
        registry.register_schema(f"{prefix}.avro-value", Schema(json.dumps(schema), "AVRO"))
        fastavro.schemaless_writer(encoded := io.BytesIO(), schema, PAID)
        insert("avro", encoded.getvalue(), version)
    for schema, subject in zip(AVRO, ["framed", "other"]):
        insert("framed", AvroSerializer(registry, json.dumps(schema), conf=BY_TOPIC)(PAID, context(subject)))
    insert("framed", b"\0\0\0\x10\0")  # no schema has this ID
    registry.register_schema(f"{prefix}.protobuf-value", Schema(PROTO, "PROTOBUF"))
    for message in MESSAGES:
        insert("protobuf", message.SerializeToString(), kind=message.DESCRIPTOR.full_name)
    insert("ce_binary", PAID)
    insert("ce_structured", PAID)
    insert("ce_bytes", b"\0\xff")


def records(table):
    consumer = Consumer({"bootstrap.servers": broker, "group.id": prefix, "enable.auto.commit": False})
    start = TopicPartition(f"{prefix}.{table}", 0, 0)
    consumer.assign([start])
    return consumer.consume(consumer.get_watermark_offsets(start, 60)[1], 60)


def expect(what, got, want):
    print(what, got)
    assert got == want, want


def read():
    for table, n in ("avro", 2), ("framed", 1):
        expect(table, [AvroDeserializer(registry, conf=BY_TOPIC)(r.value(), context(table)) for r in records(table)], [PAID] * n)
    expect("dead letters", len(records("dead")), 3)
    schema_id = registry.get_version(f"{prefix}.protobuf-value", 1).schema_id
    for record, message in zip(records("protobuf"), MESSAGES, strict=True):
        expect("protobuf", ProtobufDeserializer(type(message), BY_TOPIC)(record.value(), context("protobuf")).n, message.n)
        # Compare the message indexes with those of Confluent's serializer. Its own ID comes from a registry in memory, and is replaced.
        theirs = ProtobufSerializer(type(message), SchemaRegistryClient.new_client({"url": "mock://"}), BY_TOPIC)(message, context("protobuf"))
        expect("  bytes", record.value().hex(), (schema_id.to_bytes(5, "big") + theirs[5:]).hex())
    for table, data in ("ce_binary", PAID), ("ce_structured", PAID), ("ce_bytes", b"\0\xff"):
        [r] = records(table)
        e = from_kafka_event(KafkaMessage(dict(r.headers()), r.key(), r.value()))
        expect(table, (e.get_id(), e.get_source(), e.get_type(), e.get_subject(), e.get_data()), ("1", "/shop/public/" + table, "Paid", "k", data))


{"write": write, "read": read}[action]()
