import java.util.Map;
import org.apache.kafka.common.errors.PolicyViolationException;
import org.apache.kafka.server.policy.AlterConfigPolicy;
import org.apache.kafka.server.policy.CreateTopicPolicy;

/** Refuses settings as managed clusters do. The end of a topic's name chooses which. */
public class Limits implements CreateTopicPolicy, AlterConfigPolicy {
    public void configure(Map<String, ?> configs) {}

    public void close() {}

    public void validate(CreateTopicPolicy.RequestMetadata request) {
        check(request.topic(), request.configs());
    }

    public void validate(AlterConfigPolicy.RequestMetadata request) {
        check(request.resource().name(), request.configs());
    }

    private void check(String topic, Map<String, String> configs) {
        if (topic.endsWith(".finite") && "-1".equals(configs.get("retention.ms"))) {
            throw new PolicyViolationException("nothing is kept for ever");
        }
        if (topic.endsWith(".capped") && Integer.parseInt(configs.getOrDefault("max.message.bytes", "0")) > 8_000_000) {
            throw new PolicyViolationException("max.message.bytes may be 8000000 at most");
        }
        if (topic.endsWith(".fixed") && configs.containsKey("cleanup.policy")) {
            throw new PolicyViolationException("cleanup.policy is ours to choose");
        }
    }
}
