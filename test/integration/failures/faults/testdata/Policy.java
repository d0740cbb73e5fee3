import java.util.Map;
import org.apache.kafka.common.errors.PolicyViolationException;
import org.apache.kafka.server.policy.CreateTopicPolicy;

/** Refuses what managed clusters refuse. */
public class Policy implements CreateTopicPolicy {
    public void configure(Map<String, ?> configs) {}

    public void close() {}

    public void validate(RequestMetadata topic) {
        if (topic.configs().keySet().stream().anyMatch(key -> key.startsWith("segment."))) {
            throw new PolicyViolationException("segments are ours to choose");
        }
        if ("-1".equals(topic.configs().get("retention.ms"))) {
            throw new PolicyViolationException("nothing is kept for ever");
        }
        if (topic.topic().endsWith(".typo")) {
            throw new PolicyViolationException("no team owns this name");
        }
    }
}
