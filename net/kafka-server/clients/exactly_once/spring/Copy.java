// A Spring Kafka application, `Copy PROPERTIES`. Its listener container copies a topic in transactions.

import java.io.FileReader;
import java.util.HashMap;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.BatchMessageListener;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.KafkaMessageListenerContainer;
import org.springframework.kafka.transaction.KafkaTransactionManager;

public class Copy {
    public static void main(String[] arguments) throws Exception {
        Properties file = new Properties();
        file.load(new FileReader(arguments[0]));
        Map<String, Object> settings = new HashMap<>(Map.of("group.id", "spring", "transaction.timeout.ms", 10000));
        file.forEach((key, value) -> settings.put((String) key, value));

        var producers = new DefaultKafkaProducerFactory<>(settings, new StringSerializer(), new StringSerializer());
        producers.setTransactionIdPrefix("spring-");
        var template = new KafkaTemplate<>(producers);
        BatchMessageListener<String, String> listener =
            records -> records.forEach(record -> template.send("spring-out", record.key(), record.value()));
        var container = new ContainerProperties("spring-in");
        container.setMessageListener(listener);
        container.setKafkaAwareTransactionManager(new KafkaTransactionManager<>(producers));
        var consumers = new DefaultKafkaConsumerFactory<>(settings, new StringDeserializer(), new StringDeserializer());
        new KafkaMessageListenerContainer<>(consumers, container).start();
    }
}
