// The start offsets of a share group, `ShareOffsets GROUP TOPIC ADDRESS`, behind a line protocol. "set OFFSET…" sets them, in
// the order of the partitions, and "get" gives them.

import java.util.HashMap;
import java.util.Map;
import java.util.Scanner;
import java.util.TreeMap;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ListShareGroupOffsetsSpec;
import org.apache.kafka.common.TopicPartition;

public class ShareOffsets {
    public static void main(String[] arguments) throws Exception {
        String group = arguments[0];
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", arguments[2]))) {
            for (Scanner in = new Scanner(System.in); in.hasNextLine(); ) {
                String[] request = in.nextLine().split(" ");
                Map<Integer, String> response = new TreeMap<>();
                if (request[0].equals("set")) {
                    Map<TopicPartition, Long> offsets = new HashMap<>();
                    for (int at = 1; at < request.length; at++) {
                        offsets.put(new TopicPartition(arguments[1], at - 1), Long.valueOf(request[at]));
                    }
                    admin.alterShareGroupOffsets(group, offsets).all().get();
                } else {
                    admin.listShareGroupOffsets(Map.of(group, new ListShareGroupOffsetsSpec())).all().get().get(group)
                        .forEach((partition, info) -> response.put(partition.partition(), "" + info.startOffset()));
                }
                System.out.println(String.join(" ", response.values()));
            }
        }
    }
}
