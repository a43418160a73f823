import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Writes a record to the container of the Testcontainers guide, and reads it back. */
class RoundTrip {
  public static void main(String[] args) throws Exception {
    try (var chronik = new ChronikContainer("chronik")) {
      chronik.start();
      Map<String, Object> config = Map.of("bootstrap.servers", chronik.bootstrap());
      try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
          var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
        var written = producer.send(new ProducerRecord<>("orders", "first")).get();
        var partition = new TopicPartition("orders", written.partition());
        consumer.assign(List.of(partition));
        consumer.seek(partition, written.offset());
        consumer.poll(Duration.ofMinutes(2)).forEach(r -> System.out.println("read " + r.value()));
      }
    }
  }
}
