import java.util.List;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;

/** WordCount BOOTSTRAP STATE_DIR [KEY VALUE]...: counts the words of "lines" exactly once and writes each new count to "counts". */
public class WordCount {
    public static void main(String[] args) {
        Properties p = new Properties();
        p.put("application.id", "wordcount");
        p.put("bootstrap.servers", args[0]);
        p.put("state.dir", args[1]);
        p.put("processing.guarantee", "exactly_once_v2");
        p.put("statestore.cache.max.bytes", 0); // write every count, not only the last before a commit
        p.put("repartition.purge.interval.ms", 1000);
        for (int i = 2; i < args.length; i += 2) p.put(args[i], args[i + 1]);
        if (!"streams".equals(p.get("group.protocol"))) { // a streams group has these on the broker
            p.putIfAbsent("session.timeout.ms", 6000);
            p.putIfAbsent("heartbeat.interval.ms", 1000);
        }
        StreamsBuilder b = new StreamsBuilder();
        b.stream("lines", Consumed.with(Serdes.String(), Serdes.String()))
            .flatMapValues(line -> List.of(line.split(" ")))
            .groupBy((key, word) -> word, Grouped.with("words", Serdes.String(), Serdes.String()))
            .count(Materialized.as("counts"))
            .toStream()
            .to("counts", Produced.with(Serdes.String(), Serdes.Long()));
        KafkaStreams streams = new KafkaStreams(b.build(), p);
        streams.setStateListener((now, before) -> {
            System.err.println("state " + now);
            if (now == KafkaStreams.State.ERROR) Runtime.getRuntime().halt(1);
        });
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        streams.start();
    }
}
