// A Flink job, `Copy PROPERTIES`. It copies a topic through the exactly-once Kafka sink. The properties that start with
// `execution.` are Flink's, and name the checkpoint to restore.

import java.io.FileReader;
import java.util.Properties;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.sink.TransactionNamingStrategy;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

public class Copy {
    public static void main(String[] arguments) throws Exception {
        Properties settings = new Properties();
        settings.load(new FileReader(arguments[0]));
        Configuration flink = new Configuration();
        settings.stringPropertyNames().stream()
            .filter(key -> key.startsWith("execution."))
            .forEach(key -> flink.setString(key, settings.getProperty(key)));
        for (String listener : new String[] {"rest.bind-address", "jobmanager.bind-host", "taskmanager.bind-host"}) {
            flink.setString(listener, "127.0.0.1");
        }
        String naming = settings.getProperty("naming");
        KafkaSource<String> source = KafkaSource.<String>builder()
            .setProperties(settings)
            .setTopics(naming + "-in")
            .setValueOnlyDeserializer(new SimpleStringSchema())
            .build();
        KafkaSink<String> sink = KafkaSink.<String>builder()
            .setKafkaProducerConfig(settings)
            // Flink's default of an hour is above the limit, as it is on Kafka.
            .setProperty("transaction.timeout.ms", "900000")
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
            .setTransactionalIdPrefix(naming)
            .setTransactionNamingStrategy(TransactionNamingStrategy.valueOf(naming))
            .setRecordSerializer(KafkaRecordSerializationSchema.builder()
                .setTopic(naming + "-out")
                .setValueSerializationSchema(new SimpleStringSchema())
                .build())
            .build();
        StreamExecutionEnvironment job = StreamExecutionEnvironment.createLocalEnvironment(2, flink).enableCheckpointing(500);
        job.fromSource(source, WatermarkStrategy.noWatermarks(), "source").uid("source").sinkTo(sink).uid("sink");
        job.execute();
    }
}
