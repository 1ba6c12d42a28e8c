"""Prints the committed records of the topic `orders` as a librdkafka consumer in rack b. An offset reset ends it."""

import sys

from confluent_kafka import Consumer, TopicPartition

settings = {"client.rack": "b", "isolation.level": "read_committed", "auto.offset.reset": "error", "log_level": 2}
consumer = Consumer({"bootstrap.servers": sys.argv[1], "group.id": "racks", **settings})
consumer.assign([TopicPartition("orders", number, 0) for number in consumer.list_topics().topics["orders"].partitions])
while not (message := consumer.poll()).error():
    print(message.value().decode(), flush=True)
sys.exit(str(message.error()))
