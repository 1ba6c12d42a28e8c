// `ReadAll ADDRESS TOPIC TIME` prints each committed record from a time on: partition, offset, and the CRC of its value.

import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.zip.CRC32;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

public class ReadAll {
    public static void main(String[] arguments) {
        Map<String, Object> settings =
            Map.of("bootstrap.servers", arguments[0], "isolation.level", "read_committed", "auto.offset.reset", "none");
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            var times = new HashMap<TopicPartition, Long>();
            for (var partition : consumer.partitionsFor(arguments[1])) {
                times.put(new TopicPartition(arguments[1], partition.partition()), Long.parseLong(arguments[2]));
            }
            consumer.assign(times.keySet());
            consumer.offsetsForTimes(times).forEach((partition, found) -> consumer.seek(partition, found.offset()));
            var ends = consumer.endOffsets(times.keySet());
            while (ends.entrySet().stream().anyMatch(end -> consumer.position(end.getKey()) < end.getValue())) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    var crc = new CRC32();
                    crc.update(record.value());
                    System.out.println(record.partition() + " " + record.offset() + " " + crc.getValue());
                }
            }
        }
    }
}
