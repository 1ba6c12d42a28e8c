// A Kafka Streams application, `Totals PROPERTIES`, with one store of each kind that has a compacted changelog. It sums the
// amounts in `payments` by account, in total and by day, and keeps the history of `rates`.

import java.io.Reader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Properties;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.KGroupedStream;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Repartitioned;
import org.apache.kafka.streams.kstream.TimeWindows;
import org.apache.kafka.streams.processor.StateRestoreListener;
import org.apache.kafka.streams.state.Stores;

public class Totals {
    static final Duration DAY = Duration.ofDays(1);

    public static void main(String[] arguments) throws Exception {
        Properties settings = new Properties();
        try (Reader file = Files.newBufferedReader(Path.of(arguments[0]))) {
            settings.load(file);
        }
        StreamsBuilder builder = new StreamsBuilder();
        KGroupedStream<String, String> accounts = builder.<String, String>stream("payments")
            .repartition(Repartitioned.as("accounts"))
            .groupByKey();
        accounts.aggregate(() -> "0 0", Totals::add, Materialized.as("total")).toStream().to("totals");
        accounts.windowedBy(TimeWindows.ofSizeWithNoGrace(DAY))
            .aggregate(() -> "0 0", Totals::add, Materialized.as("daily"))
            .toStream((window, total) -> window.key())
            .to("daily-totals");
        builder.table("rates", Materialized.<String, String>as(Stores.persistentVersionedKeyValueStore("rates", DAY)));

        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        streams.setGlobalStateRestoreListener(new RestorePrinter());
        streams.start();
    }

    // A payment is "SEQUENCE AMOUNT" or "SEQUENCE close", and a total is "SEQUENCE SUM". Processing is at least once, so a
    // payment whose sequence number is not new is ignored.
    static String add(String account, String payment, String total) {
        String[] next = payment.split(" ");
        String[] last = total.split(" ");
        if (Long.parseLong(next[0]) <= Long.parseLong(last[0])) {
            return total;
        }
        return next[1].equals("close") ? null : next[0] + " " + (Long.parseLong(last[1]) + Long.parseLong(next[1]));
    }

    static class RestorePrinter implements StateRestoreListener {
        @Override
        public void onRestoreStart(TopicPartition changelog, String store, long start, long end) {}

        @Override
        public void onBatchRestored(TopicPartition changelog, String store, long end, long records) {}

        @Override
        public void onRestoreEnd(TopicPartition changelog, String store, long records) {
            System.out.println("restored " + store + " " + records);
        }
    }
}
