// The program of scenarios.py for the Java clients.

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class Transact {
    public static void main(String[] arguments) throws Exception {
        String name = arguments[1];
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "transactional.id", name, "group.id", name,
            "isolation.level", "read_committed", "enable.auto.commit", false);
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        var first = new TopicPartition(name, 0);
        producer.initTransactions();
        for (int number = 0; number < 7; number++) {
            producer.beginTransaction();
            for (int partition = 0; partition < 2; partition++) {
                producer.send(new ProducerRecord<>(name, partition, null, Integer.toString(number))).get();
            }
            producer.sendOffsetsToTransaction(Map.of(first, new OffsetAndMetadata(number)), consumer.groupMetadata());
            System.out.println("open");
            System.in.read();
            if (number % 2 == 1) {
                producer.commitTransaction();
            } else {
                producer.abortTransaction();
            }
        }
        consumer.assign(List.of(first));
        consumer.seek(first, 0);
        while (true) {
            consumer.poll(Duration.ofSeconds(1)).forEach(record -> System.out.println(record.value()));
        }
    }
}
