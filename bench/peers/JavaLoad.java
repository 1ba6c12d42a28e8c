import java.io.Reader;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Properties;
import java.util.Random;
import java.util.Scanner;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The load of `measure openmessaging`: Kafka's Java client with its defaults, and records of 1 KiB. One JVM runs all loads, so
 * that it stays warm. Each input line has the fields of this record, and gets a line of JSON with lists of results.
 *
 * @param stored the records that the topic already has
 * @param records the records to produce
 * @param rate records per second, or 0 for no limit
 * @param groups the consumer groups that read the whole topic meanwhile
 * @param windows the number of parts for which latencies are reported
 * @param file the client's settings
 */
public record JavaLoad(String topic, int stored, int records, int rate, int groups, int windows, Path file) {
    private static final long SECOND = 1_000_000_000L;
    private static final Duration TIMEOUT = Duration.ofSeconds(60);

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        System.out.println("begin");
        for (Scanner in = new Scanner(System.in); in.hasNext(); ) {
            new JavaLoad(in.next(), in.nextInt(), in.nextInt(), in.nextInt(), in.nextInt(), in.nextInt(), Path.of(in.nextLine().strip())).run();
        }
    }

    private static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    private void run() throws Exception {
        Properties settings = new Properties();
        try (Reader reader = Files.newBufferedReader(file)) {
            settings.load(reader);
        }
        long[] acks = new long[records];
        long[] deliveries = new long[records * groups];
        double[] readRates = new double[groups];
        List<Thread> consumers = new ArrayList<>();
        for (int number = 0; number < groups; number++) {
            int group = number;
            CompletableFuture<Void> assigned = new CompletableFuture<>();
            consumers.add(new Thread(() -> readRates[group] = consume(settings, group, assigned, deliveries)));
            consumers.get(group).start();
            assigned.get();
        }
        double produceRate = records == 0 ? 0 : produce(settings, acks);
        for (Thread consumer : consumers) {
            consumer.join();
        }
        System.out.printf("{\"produce rate\": [%s], \"read rate\": %s%s%s}%n", produceRate, Arrays.toString(readRates),
            percentiles("ack", acks), percentiles("end-to-end", deliveries));
    }

    /** Returns the records per second. Latency counts from when a record was due. */
    private double produce(Properties settings, long[] acks) {
        ByteBuffer value = ByteBuffer.allocate(1024);
        new Random(1).nextBytes(value.array());
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            producer.partitionsFor(topic);
            long began = System.nanoTime();
            for (int next = 0; next < records; next++) {
                int number = next;
                long due = rate == 0 ? began : began + number * SECOND / rate;
                while (System.nanoTime() < due) {
                    // A sleep for each record would take most of a CPU.
                    LockSupport.parkNanos(500_000);
                }
                producer.send(new ProducerRecord<>(topic, value.putLong(0, due).putInt(8, stored + number).array()), (metadata, error) -> {
                    if (error != null) {
                        fail(error);
                    }
                    acks[number] = System.nanoTime() - due;
                });
            }
            producer.flush();
            return (double) records * SECOND / (System.nanoTime() - began);
        }
    }

    /** Returns the records per second at which it read as many as were stored. */
    private double consume(Properties shared, int group, CompletableFuture<Void> assigned, long[] deliveries) {
        Properties settings = (Properties) shared.clone();
        settings.put("group.id", topic + "-" + group);
        settings.put("auto.offset.reset", "earliest");
        long began = 0;
        double readRate = 0;
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of(topic));
            for (long count = 0, last = System.nanoTime(); count < stored + records; ) {
                var polled = consumer.poll(Duration.ofMillis(100));
                long now = System.nanoTime();
                if (!assigned.isDone() && !consumer.assignment().isEmpty()) {
                    assigned.complete(null);
                }
                for (var record : polled) {
                    ByteBuffer value = ByteBuffer.wrap(record.value());
                    if (value.getInt(8) >= stored) {
                        deliveries[(value.getInt(8) - stored) * groups + group] = now - value.getLong(0);
                    }
                    began = count == 0 ? now : began;
                    last = now;
                    if (++count == stored) {
                        readRate = (double) stored * SECOND / (System.nanoTime() - began);
                    }
                }
                if (now - last > TIMEOUT.toNanos()) {
                    throw new IllegalStateException("timed out after " + count + " records of " + topic);
                }
            }
        }
        return readRate;
    }

    private String percentiles(String name, long[] latencies) {
        int size = rate == 0 ? 0 : latencies.length / windows;
        StringBuilder json = new StringBuilder();
        for (String percentile : List.of("50", "99", "99.9")) {
            List<Double> milliseconds = new ArrayList<>();
            for (int from = 0; from < size * windows; from += size) {
                Arrays.sort(latencies, from, from + size);
                milliseconds.add(latencies[from + (int) (size * Double.parseDouble(percentile) / 100)] / 1e6);
            }
            json.append(", \"%s p%s\": %s".formatted(name, percentile, milliseconds));
        }
        return json.toString();
    }
}
