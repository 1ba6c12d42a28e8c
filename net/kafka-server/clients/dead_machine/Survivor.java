import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The Java counterpart of client.py, with the same arguments and lines. */
public class Survivor {
    public static void main(String[] arguments) throws InterruptedException {
        try {
            if (arguments[0].equals("producer")) {
                produce(arguments[1], arguments[2], arguments[3]);
            } else {
                consume(arguments[0], arguments[1], arguments[2], arguments[3]);
            }
        } catch (RuntimeException error) {
            report("error " + error);
        }
    }

    static void report(String event) {
        System.out.println(System.currentTimeMillis() / 1000.0 + " " + event);
    }

    static void produce(String servers, String name, String topic) throws InterruptedException {
        Map<String, Object> settings = Map.of("bootstrap.servers", servers);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            int partitions = producer.partitionsFor(topic).size();
            for (int number = 0; ; number++) {
                var record = new ProducerRecord<String, String>(topic, number % partitions, null, name + ":" + number / partitions);
                producer.send(record, (ack, error) ->
                    report(error == null ? "record " + record.partition() + " " + record.value() : "error " + error));
                Thread.sleep(20);
            }
        }
    }

    static void consume(String role, String servers, String name, String topic) {
        Map<String, Object> settings = role.equals("member")
            ? Map.of("bootstrap.servers", servers, "group.id", name, "auto.offset.reset", "earliest")
            : Map.of("bootstrap.servers", servers, "auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            if (role.equals("member")) {
                consumer.subscribe(List.of(topic), new ConsumerRebalanceListener() {
                    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {}

                    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
                        report("rebalance");
                    }
                });
            } else {
                consumer.assign(consumer.partitionsFor(topic).stream().map(one -> new TopicPartition(topic, one.partition())).toList());
            }
            while (true) {
                consumer.poll(Duration.ofMillis(50)).forEach(record -> report("record " + record.partition() + " " + record.value()));
                if (role.equals("caller")) {
                    consumer.endOffsets(consumer.assignment());
                }
            }
        }
    }
}
