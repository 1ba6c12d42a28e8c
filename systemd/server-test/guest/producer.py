"""A producer of small and large records that notes each ack: producer.py FILE PAUSE_SECONDS SETTING=VALUE..."""

import itertools
import os
import sys
import time

from confluent_kafka import Producer

acks = os.open(sys.argv[1], os.O_WRONLY | os.O_APPEND | os.O_CREAT)


def note(error, message):
    if not error:
        os.write(acks, b"%d %d %s %d\n" % (message.partition(), message.offset(), message.key(), len(message)))


settings = dict(setting.split("=", 1) for setting in sys.argv[3:])
producer = Producer(settings | {"enable.idempotence": True, "log_level": 0})
for number in itertools.count():
    producer.produce("t", b"x" * (300_000 if number % 101 == 0 else 200), str(number), number % 4, on_delivery=note)
    time.sleep(float(sys.argv[2]))
    producer.poll(0)
    while len(producer) > 10:
        producer.poll(0.1)
