"""Records the partitions that librdkafka chooses for keys.

    pip install confluent-kafka==2.16.2
    python3 librdkafka.py BROKER > librdkafka.txt

It creates topics on that broker.
"""
import sys
import uuid

from confluent_kafka import Producer, libversion
from confluent_kafka.admin import AdminClient, NewTopic

COUNTS = [1, 2, 3, 7, 12, 50]
KEYS = [b"", b"\0", b"\xff\xfe\x80", "größe-日本".encode(), b"a", b"ab", b"abc", b"abcd", b"abcde"]
KEYS += [b"order-%d" % i for i in range(12)] + [str(uuid.uuid5(uuid.NAMESPACE_DNS, str(i))).encode() for i in range(4)]

broker = {"bootstrap.servers": sys.argv[1]}
topics = [NewTopic(str(uuid.uuid4()), n) for n in COUNTS]
admin = AdminClient(broker)
for created in admin.create_topics(topics).values():
    created.result()

print(f"# Written by librdkafka.py with librdkafka {libversion()[0]}. Each key was sent 40 times; *: it went to several partitions.")
print("partitioner key", *COUNTS)
for name in ["default", "consistent", "murmur2_random"]:
    producer = Producer(broker | {"sticky.partitioning.linger.ms": 0} | ({} if name == "default" else {"partitioner": name}))
    seen = {}

    def delivered(error, record):
        assert error is None, error
        seen.setdefault((record.key(), record.topic()), set()).add(record.partition())

    for key in KEYS * 40:
        for topic in topics:
            producer.produce(topic.topic, key=key, on_delivery=delivered)
    producer.flush()
    for key in KEYS:
        print(name, "x" + key.hex(), *(min(p) if len(p := seen[key, t.topic]) == 1 else "*" for t in topics))
