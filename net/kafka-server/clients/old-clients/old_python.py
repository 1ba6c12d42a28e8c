"""kafka-python 1.4: `old_python.py SERVER NAME [API_VERSION]`. See scenarios.py."""

import sys

from kafka import KafkaConsumer, KafkaProducer

server, name, *version = sys.argv[1:]
settings = {"bootstrap_servers": server, "client_id": name, "api_version": tuple(map(int, version)) or None}
producer = KafkaProducer(**settings)
producer.send(name, b"record").get(30)
consumer = KafkaConsumer(name, group_id=name, auto_offset_reset="earliest", **settings)
print(next(consumer).offset)
consumer.commit()
consumer.close()
