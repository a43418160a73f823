import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Produces ten records, and consumes until there is input. The argument is the broker. */
public class Telemetry {
    public static void main(String[] args) throws Exception {
        Map<String, Object> writer = Map.of("bootstrap.servers", args[0], "client.id", "writer");
        Map<String, Object> reader = Map.of("bootstrap.servers", args[0], "client.id", "reader", "group.id", "billing");
        try (var producer = new KafkaProducer<>(writer, new StringSerializer(), new StringSerializer());
             var consumer = new KafkaConsumer<>(reader, new StringDeserializer(), new StringDeserializer())) {
            for (int i = 0; i < 10; i++) {
                producer.send(new ProducerRecord<>("orders", "v")).get();
                Thread.sleep(100); // the count spans several pushes
            }
            consumer.subscribe(List.of("orders"));
            while (System.in.available() == 0) {
                consumer.poll(Duration.ofMillis(100));
            }
        }
    }
}
