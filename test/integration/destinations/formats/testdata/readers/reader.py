"""Prints the header id of each record of a topic, until the ID LAST.

Usage: reader.py aiokafka|kafka-python BROKER TOPIC GROUP LAST
"""

import asyncio
import sys
from collections.abc import Iterable

from aiokafka import AIOKafkaConsumer  # type: ignore[import-not-found]
from kafka import KafkaConsumer  # type: ignore[import-untyped]


def print_id(headers: Iterable[tuple[str, bytes]]) -> str:
    event_id = dict(headers)["id"].decode()
    print(event_id, flush=True)
    return event_id


async def read_with_aiokafka(broker: str, topic: str, group: str, last: str) -> None:
    async with AIOKafkaConsumer(topic, bootstrap_servers=broker, group_id=group, auto_offset_reset="earliest") as consumer:
        async for record in consumer:
            if print_id(record.headers) == last:
                return


def read_with_kafka_python(broker: str, topic: str, group: str, last: str) -> None:
    consumer = KafkaConsumer(topic, bootstrap_servers=broker, group_id=group, auto_offset_reset="earliest")
    try:
        for record in consumer:
            if print_id(record.headers) == last:
                return
    finally:
        consumer.close()


if sys.argv[1] == "aiokafka":
    asyncio.run(read_with_aiokafka(*sys.argv[2:]))
else:
    read_with_kafka_python(*sys.argv[2:])
