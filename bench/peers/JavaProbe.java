import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Properties;
import java.util.Scanner;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** The subcommand `probe` of load.c, with Kafka's Java client. */
public record JavaProbe(Properties settings, String topic, int partitions) {
    private static final long SECOND = 1_000_000_000L;

    public static void main(String[] arguments) throws Exception {
        Properties settings = new Properties();
        settings.put("bootstrap.servers", arguments[0]);
        if (System.getenv("LOAD_SETTINGS") != null) {
            try (var reader = Files.newBufferedReader(Path.of(System.getenv("LOAD_SETTINGS")))) {
                settings.load(reader);
            }
        }
        if (!arguments[1].equals("probe")) {
            throw new IllegalArgumentException("unknown subcommand " + arguments[1] + "; use probe");
        }
        var client = new JavaProbe(settings, arguments[2], Integer.parseInt(arguments[3]));
        client.probe(new byte[Integer.parseInt(arguments[4])], Integer.parseInt(arguments[5]));
    }

    /** Produces until standard input closes. Then it prints each record's due time and latency, in nanoseconds. */
    private void probe(byte[] value, int rate) {
        settings.put("linger.ms", "0");
        var samples = new ConcurrentLinkedQueue<List<Long>>();
        Thread input = new Thread(() -> new Scanner(System.in).hasNext());
        input.setDaemon(true);
        input.start();
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            producer.partitionsFor(topic);
            System.out.println("begin");
            for (long began = System.nanoTime(), count = 0; input.isAlive(); count++) {
                long due = began + count * SECOND / rate;
                while (System.nanoTime() < due) {
                    LockSupport.parkNanos(due - System.nanoTime());
                }
                producer.send(new ProducerRecord<>(topic, (int) (count % partitions), null, value), (metadata, error) -> {
                    if (error != null) {
                        error.printStackTrace();
                        Runtime.getRuntime().halt(1);
                    }
                    samples.add(List.of(due, System.nanoTime() - due));
                });
            }
        }
        System.out.println(samples);
    }
}
