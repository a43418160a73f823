// java Relay BOOTSTRAP obeys the commands on standard input; see dedup_test.go.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class Relay {
    static String bootstrap;
    static KafkaProducer<String, String> producer;

    public static void main(String[] args) throws Exception {
        bootstrap = args[0];
        var in = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = in.readLine()) != null; ) {
            try {
                System.out.println("ok " + String.join(" ", run(List.of(line.split(" ")))));
            } catch (Exception e) {
                System.out.println("error " + e.toString().replace('\n', ' '));
            }
        }
    }

    static List<String> run(List<String> words) throws Exception {
        switch (words.getFirst()) {
            case "open" -> open(words.get(1), words.get(2), words.get(3));
            case "send" -> { return send(words.get(1), words.subList(2, words.size())); }
            case "begin" -> producer.beginTransaction();
            case "commit" -> producer.commitTransaction();
            case "abort" -> producer.abortTransaction();
            case "close" -> producer.close(Duration.ZERO);
            case "consume" -> { return consume(words.get(1), words.get(2), Integer.parseInt(words.get(3))); }
            default -> throw new IllegalArgumentException(words.getFirst());
        }
        return List.of();
    }

    static void open(String mode, String codec, String name) {
        var config = new HashMap<String, Object>(
            Map.of("bootstrap.servers", bootstrap, "compression.type", codec, "enable.idempotence", !mode.equals("plain")));
        if (mode.equals("transactional")) {
            config.put("transactional.id", name);
        }
        producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        if (mode.equals("transactional")) {
            producer.initTransactions();
        }
    }

    static List<String> send(String topic, List<String> ids) throws Exception {
        var sent = new ArrayList<Future<RecordMetadata>>();
        for (var id : ids) {
            var record = new ProducerRecord<>(topic, "key", id + " ".repeat(100));
            record.headers().add("id", id.getBytes());
            sent.add(producer.send(record));
        }
        producer.flush();
        var offsets = new ArrayList<String>();
        for (var future : sent) {
            offsets.add(Long.toString(future.get().offset()));
        }
        return offsets;
    }

    static List<String> consume(String topic, String group, int count) {
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap, "group.id", group, "auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            var values = new ArrayList<String>();
            while (values.size() < count) {
                consumer.poll(Duration.ofSeconds(1)).forEach(record -> values.add(record.value().trim()));
            }
            consumer.commitSync();
            return values;
        }
    }
}
