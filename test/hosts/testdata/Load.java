import java.io.FileOutputStream;
import java.io.PrintStream;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Load BOOTSTRAP TOPIC GROUP ACKS JOURNAL: the load of clients_test.go, with Kafka's client. */
public class Load {
    static PrintStream journal;

    public static void main(String[] args) throws Exception {
        journal = new PrintStream(new FileOutputStream(args[4], true));
        new Thread(() -> consume(args[0], args[1], args[2])).start();
        Map<String, Object> settings = Map.of("bootstrap.servers", args[0], "acks", args[3]);
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        while (true) {
            String sent = Long.toString(System.currentTimeMillis());
            for (int partition : List.of(0, 1, 2)) {
                producer.send(new ProducerRecord<>(args[1], partition, sent, "x".repeat(2000)), (stored, error) -> {
                    if (error != null) {
                        error.printStackTrace();
                    }
                    note(error == null ? "acked" : "failed", partition, stored.offset(), sent);
                });
            }
            Thread.sleep(100);
        }
    }

    static void consume(String bootstrap, String topic, String group) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "group.id", group);
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
        while (true) {
            for (var record : consumer.poll(Duration.ofSeconds(1))) {
                note("read", record.partition(), record.offset(), record.key());
            }
        }
    }

    static void note(String kind, int partition, long offset, String sent) {
        journal.println(kind + " " + partition + " " + offset + " " + sent + " " + System.currentTimeMillis());
    }
}
