// `ShareStart ADDRESS [OFFSET]` sets and prints the start offset of a share group in partition 0 of streams-in.

import java.util.Map;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ListShareGroupOffsetsSpec;
import org.apache.kafka.common.TopicPartition;

public class ShareStart {
    public static void main(String[] arguments) throws Exception {
        var partition = new TopicPartition("streams-in", 0);
        try (var admin = Admin.create(Map.<String, Object>of("bootstrap.servers", arguments[0]))) {
            if (arguments.length > 1) {
                admin.alterShareGroupOffsets("workers", Map.of(partition, Long.parseLong(arguments[1]))).all().get();
            }
            var offsets = admin.listShareGroupOffsets(Map.of("workers", new ListShareGroupOffsetsSpec())).all().get();
            System.out.println(offsets.get("workers").get(partition).startOffset());
        }
    }
}
