package orders;

import static org.junit.jupiter.api.Assertions.assertEquals;

import io.quarkus.test.junit.QuarkusTest;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;
import org.eclipse.microprofile.config.ConfigProvider;
import org.junit.jupiter.api.Test;

/** Dev Services start the broker, and create the topic of application.properties. */
@QuarkusTest
class DevServicesTest {
  @Test
  void orderIsAcknowledged() throws Exception {
    String bootstrap = ConfigProvider.getConfig().getValue("kafka.bootstrap.servers", String.class);
    Map<String, Object> config = Map.of("bootstrap.servers", bootstrap);
    try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
      assertEquals(0, producer.send(new ProducerRecord<>("orders", "first")).get().offset());
      assertEquals(3, producer.partitionsFor("orders").size());
    }
  }
}
