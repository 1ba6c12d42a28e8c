// Creates the user of a secured load, with the same ACLs on any broker: AddUser ADDRESS ADMIN_PROPERTIES USER.
// The password is read from standard input.

import java.io.FileReader;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.resource.*;

public class AddUser {
    public static void main(String[] arguments) throws Exception {
        var settings = new Properties();
        try (var file = new FileReader(arguments[1])) {
            settings.load(file);
        }
        settings.put("bootstrap.servers", arguments[0]);
        String user = arguments[2], password = new String(System.in.readAllBytes());
        var allow = new AccessControlEntry("User:" + user, "*", AclOperation.ALL, AclPermissionType.ALLOW);
        var topics = new ResourcePattern(ResourceType.TOPIC, "peers-", PatternType.PREFIXED);
        var groups = new ResourcePattern(ResourceType.GROUP, "*", PatternType.LITERAL);
        var scram = new ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096);
        try (var admin = Admin.create(settings)) {
            admin.alterUserScramCredentials(List.of(new UserScramCredentialUpsertion(user, scram, password))).all().get();
            admin.createAcls(List.of(new AclBinding(topics, allow), new AclBinding(groups, allow))).all().get();
        }
        // Other brokers apply the change a moment after the response.
        Thread.sleep(1000);
    }
}
