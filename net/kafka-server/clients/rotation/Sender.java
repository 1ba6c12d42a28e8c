import java.io.FileInputStream;
import java.util.Properties;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Sends records until a line arrives on standard input, and prints how many were acknowledged and how many failed. */
public class Sender {
    public static void main(String[] arguments) throws Exception {
        var settings = new Properties();
        try (var file = new FileInputStream(arguments[1])) {
            settings.load(file);
        }
        settings.put("bootstrap.servers", arguments[0]);
        AtomicInteger acked = new AtomicInteger(), failed = new AtomicInteger();
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            int partitions = producer.partitionsFor("load").size();
            for (int number = 0; System.in.available() == 0; number++) {
                var record = new ProducerRecord<String, String>("load", number % partitions, null, "record");
                producer.send(record, (metadata, error) -> (error == null ? acked : failed).incrementAndGet());
                if (number == partitions) {
                    producer.flush();
                    System.out.println("connected");
                }
                Thread.sleep(2);
            }
        }
        System.out.println(acked + " " + failed);
    }
}
