import java.io.PrintStream;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Map;
import org.springframework.amqp.rabbit.connection.CachingConnectionFactory;
import org.springframework.amqp.rabbit.core.RabbitTemplate;
import org.springframework.amqp.support.converter.DefaultJackson2JavaTypeMapper;
import org.springframework.amqp.support.converter.Jackson2JsonMessageConverter;

/** Prints one message of the queue q as Spring AMQP converts it. Its argument is the URL of RabbitMQ. */
public class SpringReader {
    public record Order(String city, int total) {}

    public static void main(String[] args) {
        var types = new DefaultJackson2JavaTypeMapper();
        types.setIdClassMapping(Map.of("order", Order.class));
        var converter = new Jackson2JsonMessageConverter();
        converter.setJavaTypeMapper(types);

        var connections = new CachingConnectionFactory(URI.create(args[0]));
        try {
            var message = new RabbitTemplate(connections).receive("q");
            var properties = message.getMessageProperties();
            Order order = (Order) converter.fromMessage(message);
            Integer version = properties.getHeader("v");
            List<?> tags = properties.getHeader("tags");
            new PrintStream(System.out, true, StandardCharsets.UTF_8)
                .printf("%s %d %s %s %s%n", order, version, tags, properties.getReplyTo(), properties.getCorrelationId());
        } finally {
            connections.destroy();
        }
    }
}
