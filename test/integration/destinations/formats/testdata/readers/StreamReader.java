package readers;

import java.util.HashSet;
import java.util.Set;
import java.util.function.Consumer;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.messaging.Message;

/** A consumer of Spring Cloud Stream that prints a line of JSON for each delivery. */
@SpringBootApplication
public class StreamReader {
  public record Order(Integer total) {}

  @Bean
  Consumer<Message<Order>> orders() {
    Set<String> inbox = new HashSet<>();
    return message -> {
      byte[] header = message.getHeaders().get("eventId", byte[].class);
      String eventId = header == null ? "missing" : new String(header);
      boolean duplicate = !inbox.add(eventId);
      System.out.println("{\"id\": \"%s\", \"eventId\": \"%s\", \"duplicate\": %s, \"total\": %s}"
          .formatted(message.getHeaders().get("id"), eventId, duplicate, message.getPayload().total()));
    };
  }

  public static void main(String[] args) {
    SpringApplication.run(StreamReader.class, args);
  }
}
