"""The Python clients, as programs: `python_clients.py LIBRARY produce|consume SERVERS FOLDER MECHANISM`.

The folder's name is also the user, the topic and the consumer group. A producer sends each line of its input, and fails
unless all are acknowledged. A consumer prints each value and commits it, until it is terminated.
"""

import asyncio
import ssl
import sys
from pathlib import Path

library, role, servers, folder_name, mechanism = sys.argv[1:]
folder = Path(folder_name)
topic = folder.name
# The same names in kafka-python and aiokafka.
LOGIN = {
    "bootstrap_servers": servers.split(","),
    "security_protocol": "SASL_SSL",
    "ssl_context": ssl.create_default_context(cafile=folder / "ca.pem"),
    "sasl_mechanism": mechanism,
    "sasl_plain_username": folder.name,
    "sasl_plain_password": (folder / "password").read_text().rstrip("\n"),
}
# The default since Python 3.13.
LOGIN["ssl_context"].verify_flags |= ssl.VERIFY_X509_STRICT
GROUP = {"group_id": topic, "auto_offset_reset": "earliest", "auto_commit_interval_ms": 200}


def confluent_kafka() -> None:
    from confluent_kafka import Consumer, Producer

    lines = (folder / "librdkafka.properties").read_text().splitlines()
    settings = dict(line.split("=", 1) for line in lines if not line.startswith("#"))
    settings |= {"bootstrap.servers": servers, "sasl.mechanism": mechanism, "log_level": 2}
    if role == "produce":
        producer, errors = Producer(settings | {"enable.idempotence": True}), []
        for line in sys.stdin:
            producer.produce(topic, line.strip(), on_delivery=lambda error, _: errors.append(error))
        assert producer.flush() == 0 and not any(errors), errors
        return
    consumer = Consumer(settings | {key.replace("_", "."): value for key, value in GROUP.items()})
    consumer.subscribe([topic])
    while True:
        if (record := consumer.poll(1)) is not None and not record.error():
            print(record.value().decode(), flush=True)


def kafka_python() -> None:
    from kafka import KafkaConsumer, KafkaProducer

    if role == "produce":
        producer = KafkaProducer(**LOGIN)
        for sent in [producer.send(topic, line.strip().encode()) for line in sys.stdin]:
            sent.get()
        producer.close()
        return
    for record in KafkaConsumer(topic, **LOGIN, **GROUP):
        print(record.value.decode(), flush=True)


async def aiokafka() -> None:
    from aiokafka import AIOKafkaConsumer, AIOKafkaProducer

    if role == "produce":
        async with AIOKafkaProducer(**LOGIN, enable_idempotence=True) as producer:
            sent = []
            while line := await asyncio.to_thread(sys.stdin.readline):
                sent.append(await producer.send(topic, line.strip().encode()))
            await asyncio.gather(*sent)
        return
    async with AIOKafkaConsumer(topic, **LOGIN, **GROUP) as consumer:
        async for record in consumer:
            print(record.value.decode(), flush=True)


{"confluent-kafka": confluent_kafka, "kafka-python": kafka_python, "aiokafka": lambda: asyncio.run(aiokafka())}[library]()
