"""The clients behind one face, as thin as it can be: records go in and come out as (key, value, headers). They go in
one by one as they come, and are sent while others are still to come."""

import time
from functools import partial

from aio import Aiokafka
from kcat import Kcat
from lines import PATIENCE_SECONDS, go, java, javascript, replicas

# With a heartbeat members hear that others come and go; usually it is one in 3 seconds.
HEARTBEAT_MILLIS = 300


class KafkaPython:
    def __init__(self, address):
        import kafka
        import kafka.admin

        self.kafka, self.address = kafka, address
        self.replicas = replicas(address)
        self.admin = kafka.KafkaAdminClient(bootstrap_servers=address)

    def create(self, topic, partitions, settings=None):
        self.admin.create_topics([self.kafka.admin.NewTopic(topic, partitions, self.replicas, topic_configs=settings)])

    def delete(self, topic):
        self.admin.delete_topics([topic])

    def topics(self):
        return set(self.admin.list_topics())

    def produce(self, topic, records, partition=0, **settings):
        codec = settings.get("codec", "none")
        producer = self.kafka.KafkaProducer(
            bootstrap_servers=self.address,
            acks=settings.get("acks", "all"),
            compression_type=None if codec == "none" else codec,
            enable_idempotence=settings.get("idempotent", False),
        )
        sent = [producer.send(topic, value, key, headers, partition) for key, value, headers in records]
        producer.flush(PATIENCE_SECONDS)
        offsets = [one.get(PATIENCE_SECONDS).offset for one in sent]
        producer.close()
        return offsets

    def read(self, topic, count, partition=0, offset=0):
        consumer = self.kafka.KafkaConsumer(
            bootstrap_servers=self.address, consumer_timeout_ms=PATIENCE_SECONDS * 1000
        )
        place = self.kafka.TopicPartition(topic, partition)
        consumer.assign([place])
        consumer.seek(place, offset)
        found = [next(consumer) for _ in range(count)]
        consumer.close()
        return [(one.key, one.value, list(one.headers)) for one in found]

    def offset_of_time(self, topic, millis, partition=0):
        consumer = self.kafka.KafkaConsumer(bootstrap_servers=self.address)
        place = self.kafka.TopicPartition(topic, partition)
        found = consumer.offsets_for_times({place: millis})[place]
        consumer.close()
        return found and found.offset

    def member(self, group, topic):
        consumer = self.kafka.KafkaConsumer(
            topic,
            bootstrap_servers=self.address,
            group_id=group,
            auto_offset_reset="earliest",
            enable_auto_commit=False,
            heartbeat_interval_ms=HEARTBEAT_MILLIS,
        )
        return KafkaPythonMember(consumer)


class KafkaPythonMember:
    def __init__(self, consumer):
        self.consumer = consumer

    def poll(self):
        from kafka.errors import KafkaConnectionError

        try:
            batches = self.consumer.poll(timeout_ms=1000).values()
        except KafkaConnectionError:
            # It hands this on when the node that it chose for metadata has just died: a program polls again.
            return []
        return [(one.partition, one.offset) for batch in batches for one in batch]

    def partitions(self):
        return {place.partition for place in self.consumer.assignment()}

    def commit(self):
        self.consumer.commit()

    def leave(self):
        self.consumer.close(autocommit=False)


class Confluent:
    def __init__(self, address, protocol="classic"):
        import confluent_kafka
        import confluent_kafka.admin

        self.kafka, self.settings = confluent_kafka, {"bootstrap.servers": address}
        self.address, self.protocol = address, protocol
        self.replicas = replicas(address)
        self.admin = confluent_kafka.admin.AdminClient(self.settings)

    def create(self, topic, partitions, settings=None):
        new = self.kafka.admin.NewTopic(topic, partitions, self.replicas, config=settings or {})
        self.admin.create_topics([new])[topic].result(PATIENCE_SECONDS)

    def delete(self, topic):
        self.admin.delete_topics([topic])[topic].result(PATIENCE_SECONDS)

    def topics(self):
        return set(self.admin.list_topics(timeout=PATIENCE_SECONDS).topics)

    def produce(self, topic, records, partition=0, **settings):
        producer = self.kafka.Producer(
            self.settings
            | {
                "acks": settings.get("acks", "all"),
                "compression.type": settings.get("codec", "none"),
                "enable.idempotence": settings.get("idempotent", False),
            }
        )
        offsets, errors = [], []

        def told(error, message):
            errors.append(error) if error else offsets.append(message.offset())

        for key, value, headers in records:
            producer.produce(topic, value, key, partition, headers=headers, on_delivery=told)
        assert producer.flush(PATIENCE_SECONDS) == 0 and not errors, errors
        return offsets

    def read(self, topic, count, partition=0, offset=0):
        consumer = self.kafka.Consumer(self.settings | {"group.id": "reader", "enable.auto.commit": False})
        consumer.assign([self.kafka.TopicPartition(topic, partition, offset)])
        found, until = [], time.monotonic() + PATIENCE_SECONDS
        while len(found) < count and time.monotonic() < until:
            found += consumer.consume(count - len(found), 0.5)
        consumer.close()
        assert not any(one.error() for one in found), [one.error() for one in found if one.error()]
        return [(one.key(), one.value(), one.headers() or []) for one in found]

    def offset_of_time(self, topic, millis, partition=0):
        consumer = self.kafka.Consumer(self.settings | {"group.id": "reader"})
        asked = self.kafka.TopicPartition(topic, partition, millis)
        found = consumer.offsets_for_times([asked], timeout=PATIENCE_SECONDS)[0].offset
        consumer.close()
        return found if found >= 0 else None

    def member(self, group, topic):
        settings = {"group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False}
        # In the newer protocol the coordinator says how often it wants to hear of a member.
        classic = {"heartbeat.interval.ms": HEARTBEAT_MILLIS}
        more = classic if self.protocol == "classic" else {"group.protocol": self.protocol}
        consumer = self.kafka.Consumer(self.settings | settings | more)
        consumer.subscribe([topic])
        return ConfluentMember(consumer)

    def classic(self):
        return Confluent(self.address)


class ConfluentMember:
    def __init__(self, consumer):
        self.consumer = consumer

    def poll(self):
        found = self.consumer.consume(1000, 1)
        return [(one.partition(), one.offset()) for one in found if not one.error()]

    def partitions(self):
        return {place.partition for place in self.consumer.assignment()}

    def commit(self):
        self.consumer.commit(asynchronous=False)

    def leave(self):
        self.consumer.close()


FACES = {
    "kafka-python": KafkaPython,
    "confluent-kafka": Confluent,
    "confluent-kafka-848": partial(Confluent, protocol="consumer"),
    "java": java("4.4.0"),
    "java-848": java("4.4.0", "consumer"),
    "java-3.9": java("3.9.1"),
    "java-2.8": java("2.8.2"),
    "aiokafka": Aiokafka,
    "franz-go": go("franz-go"),
    "sarama": go("sarama"),
    "kafka-go": go("kafka-go"),
    "kafkajs": javascript("kafkajs"),
    "confluent-kafka-javascript": javascript("confluent-kafka-javascript", keeps_empty=False),
    "kcat": Kcat,
}
