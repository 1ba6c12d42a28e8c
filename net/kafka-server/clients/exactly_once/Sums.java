// A Kafka Streams application, `Sums PROPERTIES`. It writes the running sum of each key, with exactly_once_v2.

import java.io.FileReader;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;

public class Sums {
    public static void main(String[] arguments) throws Exception {
        Properties settings = new Properties();
        settings.load(new FileReader(arguments[0]));
        settings.put("application.id", "sums");
        settings.put("processing.guarantee", "exactly_once_v2");
        settings.put("statestore.cache.max.bytes", 0);
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream("streams-in")
            .repartition()
            .groupByKey()
            .reduce((sum, next) -> Long.toString(Long.parseLong(sum) + Long.parseLong(next)))
            .toStream()
            .to("streams-out");
        new KafkaStreams(builder.build(), settings).start();
    }
}
