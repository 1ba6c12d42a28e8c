"""The program of scenarios.py for the Python clients. NAME selects the client."""

import asyncio
import sys

import aiokafka
import confluent_kafka
import kafka

SERVERS, NAME = sys.argv[1:]
READER = {"bootstrap_servers": SERVERS, "isolation_level": "read_committed", "auto_offset_reset": "earliest"}


def commits(number: int) -> bool:
    input("open\n")
    return number % 2 == 1


def with_confluent_kafka() -> None:
    producer = confluent_kafka.Producer({"bootstrap.servers": SERVERS, "transactional.id": NAME})
    consumer = confluent_kafka.Consumer({"bootstrap.servers": SERVERS, "group.id": NAME, "enable.auto.commit": False})
    producer.init_transactions()
    for number in range(7):
        producer.begin_transaction()
        for partition in 0, 1:
            producer.produce(NAME, b"%d" % number, partition=partition)
        producer.flush()
        offsets = [confluent_kafka.TopicPartition(NAME, 0, number)]
        producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata())
        (producer.commit_transaction if commits(number) else producer.abort_transaction)()
    consumer.assign([confluent_kafka.TopicPartition(NAME, 0, 0)])
    for record in consumer.consume(3):
        print(record.value().decode(), flush=True)


def with_kafka_python() -> None:
    producer, first = kafka.KafkaProducer(bootstrap_servers=SERVERS, transactional_id=NAME), kafka.TopicPartition(NAME, 0)
    producer.init_transactions()
    for number in range(7):
        producer.begin_transaction()
        for partition in 0, 1:
            producer.send(NAME, b"%d" % number, partition=partition).get()
        producer.send_offsets_to_transaction({first: kafka.OffsetAndMetadata(number, "", -1)}, NAME)
        (producer.commit_transaction if commits(number) else producer.abort_transaction)()
    consumer = kafka.KafkaConsumer(**READER)
    consumer.assign([first])
    for record in consumer:
        print(record.value.decode(), flush=True)


async def with_aiokafka() -> None:
    first = aiokafka.TopicPartition(NAME, 0)
    async with aiokafka.AIOKafkaProducer(bootstrap_servers=SERVERS, transactional_id=NAME) as producer:
        for number in range(7):
            await producer.begin_transaction()
            for partition in 0, 1:
                await producer.send_and_wait(NAME, b"%d" % number, partition=partition)
            await producer.send_offsets_to_transaction({first: number}, NAME)
            await (producer.commit_transaction if await asyncio.to_thread(commits, number) else producer.abort_transaction)()
    async with aiokafka.AIOKafkaConsumer(**READER) as consumer:
        consumer.assign([first])
        async for record in consumer:
            print(record.value.decode(), flush=True)


if NAME == "aiokafka":
    asyncio.run(with_aiokafka())
else:
    (with_kafka_python if NAME == "kafka-python" else with_confluent_kafka)()
