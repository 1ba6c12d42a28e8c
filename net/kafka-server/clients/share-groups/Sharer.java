// A member of a share group, `Sharer GROUP TOPIC ADDRESS`, behind a line protocol. "take" gives records as
// VALUE:DELIVERIES; "accept", "release", "reject" and "renew" say that of all that it has, and give the values for which
// the broker has confirmed it.

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Scanner;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

public class Sharer {
    public static void main(String[] arguments) {
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[2], "group.id", arguments[0],
            "share.acknowledgement.mode", "explicit", "share.acquire.mode", "record_limit", "max.poll.records", 20);
        try (var member = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            member.subscribe(List.of(arguments[1]));
            List<ConsumerRecord<String, String>> held = new ArrayList<>();
            for (Scanner in = new Scanner(System.in); in.hasNext(); ) {
                String asked = in.next();
                List<String> told = new ArrayList<>();
                if (asked.equals("take")) {
                    held.clear();
                    member.poll(Duration.ofMillis(200)).forEach(held::add);
                    held.forEach(one -> told.add(one.value() + ":" + one.deliveryCount().orElseThrow()));
                } else {
                    held.forEach(one -> member.acknowledge(one, AcknowledgeType.valueOf(asked.toUpperCase(Locale.ROOT))));
                    member.commitSync(Duration.ofSeconds(20)).forEach((partition, failed) -> held.stream()
                        .filter(one -> failed.isEmpty() && one.partition() == partition.partition())
                        .forEach(one -> told.add(one.value())));
                }
                System.out.println(String.join(" ", told));
            }
        }
    }
}
