"""A librdkafka client with default timeouts that prints its events: client.py ROLE SERVERS NAME TOPIC [SETTING=VALUE...]

The lines are `record PARTITION VALUE` for a delivery or an ack, `rebalance`, and `error TEXT`, each after its time.
A `rejoiner` prints `rejoin` at SIGUSR1, and subscribes again."""

import itertools
import signal
import sys
import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer, TopicPartition

role, servers, name, topic = sys.argv[1:5]
settings = {"bootstrap.servers": servers, "log_level": 0} | dict(one.split("=") for one in sys.argv[5:])


def report(*words):
    print(time.time(), *words, flush=True)


def report_record(error, message):
    report(*(["error", error] if error else ["record", message.partition(), message.value().decode()]))


def produce():
    producer = Producer(settings)
    partitions = len(producer.list_topics(topic).topics[topic].partitions)
    for number in itertools.count():
        producer.produce(topic, f"{name}:{number // partitions}", partition=number % partitions, on_delivery=report_record)
        time.sleep(0.02)
        producer.poll(0)


def consume():
    consumer = Consumer(settings | {"group.id": name, "auto.offset.reset": "earliest"})
    signals = []
    signal.signal(signal.SIGUSR1, lambda number, _: signals.append(number))

    def subscribe():
        consumer.subscribe([topic], on_assign=lambda *_: report("rebalance"))

    if role in ("member", "rejoiner"):
        subscribe()
    else:
        partitions = consumer.list_topics(topic).topics[topic].partitions
        consumer.assign([TopicPartition(topic, number, OFFSET_BEGINNING) for number in partitions])
    while True:
        for message in consumer.consume(100, 0.05):
            report_record(message.error(), message)
        if signals and signals.pop():
            report("rejoin")
            consumer.unsubscribe()
            subscribe()
        if role == "caller":
            try:
                consumer.get_watermark_offsets(TopicPartition(topic, 0), timeout=30)
            except KafkaException as error:
                report("error", error)


produce() if role == "producer" else consume()
