import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.AdminClient;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The Java client 0.11: {@code OldJava SERVER NAME}. See scenarios.py. */
public class OldJava {
    public static void main(String[] arguments) throws Exception {
        var name = arguments[1];
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "group.id", name, "auto.offset.reset", "earliest");
        try (var admin = AdminClient.create(settings);
                var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
                var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            producer.send(new ProducerRecord<>(name, "record")).get();
            admin.describeConfigs(List.of(new ConfigResource(ConfigResource.Type.TOPIC, name))).all().get();
            consumer.subscribe(List.of(name));
            System.out.println(consumer.poll(60_000).iterator().next().offset());
            consumer.commitSync();
        }
    }
}
