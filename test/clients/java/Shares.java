import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.*;

/** Shares BOOTSTRAP PREFIX does what a user of KafkaShareConsumer does. It prints "ok NAME" or "not ok NAME: REASON" per step. */
public class Shares {
    static final Duration PATIENCE = Duration.ofMinutes(2);
    static final String EXPLICIT = "share.acknowledgement.mode=explicit";
    static String bootstrap, prefix;
    static String queue; // the topic and the group of the current step
    static Admin admin;
    static int failed;

    interface Body { void run() throws Exception; }

    public static void main(String[] args) {
        bootstrap = args[0];
        prefix = args[1];
        admin = Admin.create(properties());
        step("implicit", Shares::implicit);
        step("explicit", Shares::explicit);
        step("renew", Shares::renew);
        step("record_limit", Shares::recordLimit);
        step("read_committed", Shares::readCommitted);
        stepOnTopic("compacted", Shares::compacted);
        System.exit(failed);
    }

    static void implicit() throws Exception {
        produce("a", "b");
        try (var c = consumer()) {
            poll(c, "a#1", "b#1");
            produce("c");
            poll(c, "c#1");
            commit(c);
            var group = admin.describeShareGroups(List.of(queue)).all().get().get(queue);
            equal(group.groupState(), GroupState.STABLE);
            equal(group.members().iterator().next().assignment().topicPartitions(), Set.of(new TopicPartition(queue, 0)));
        }
        stored(3, 0);
    }

    static void explicit() throws Exception {
        produce("a", "b", "c");
        try (var c = consumer(EXPLICIT)) {
            acknowledge(c, poll(c, "a#1", "b#1", "c#1"), AcknowledgeType.ACCEPT, AcknowledgeType.RELEASE, AcknowledgeType.REJECT);
            stored(1, 1);
            poll(c, "b#2"); // closing releases it
        }
        try (var c = consumer(EXPLICIT)) {
            acknowledge(c, poll(c, "b#3"), AcknowledgeType.ACCEPT);
        }
        stored(3, 0);
    }

    static void renew() throws Exception {
        produce("a", "b");
        try (var c = consumer(EXPLICIT)) {
            acknowledge(c, poll(c, "a#1", "b#1"), AcknowledgeType.RENEW, AcknowledgeType.ACCEPT);
            equal(c.acquisitionLockTimeoutMs(), Optional.of(60_000));
            c.acknowledge(poll(c, "a#1").get(0), AcknowledgeType.RENEW); // the next poll sends it
            acknowledge(c, poll(c, "a#1"), AcknowledgeType.ACCEPT);
        }
        stored(2, 0);
    }

    static void recordLimit() throws Exception {
        produce("a", "b", "c", "d", "e");
        String[] settings = {"share.acquire.mode=record_limit", "max.poll.records=2"};
        try (var first = consumer(settings); var second = consumer(settings)) {
            // One call each: every call asks for a fetch, and a second fetch would lock the records that
            // the other consumer expects.
            poll(first, PATIENCE, "a#1", "b#1");
            poll(second, PATIENCE, "c#1", "d#1");
            poll(first, "e#1");
            commit(first);
            commit(second);
        }
        stored(5, 0);
    }

    static void readCommitted() throws Exception {
        configure("share.isolation.level", "read_committed");
        try (var p = producer("transactional.id=" + queue)) {
            p.initTransactions();
            for (String value : List.of("aborted", "committed")) {
                p.beginTransaction();
                p.send(new ProducerRecord<>(queue, value));
                p.flush();
                if (value.equals("aborted")) p.abortTransaction();
                else p.commitTransaction();
            }
        }
        try (var c = consumer()) {
            poll(c, "committed#1");
            commit(c);
        }
    }

    static void compacted() {
        var want = List.of(System.getenv("COMPACTED").split(" "));
        var got = new ArrayList<String>();
        try (var c = consumer()) {
            for (long end = System.nanoTime() + PATIENCE.toNanos(); got.size() < want.size() && System.nanoTime() < end; )
                c.poll(Duration.ofMillis(200)).forEach(r -> got.add(r.key() + ":" + r.serializedValueSize()));
            equal(got, want);
            commit(c);
        }
    }

    static void step(String name, Body body) {
        stepOnTopic(name, () -> {
            admin.createTopics(List.of(new NewTopic(queue, 1, (short) 1))).all().get();
            body.run();
        });
    }

    /** Runs a step whose topic exists, or is created by its body. */
    static void stepOnTopic(String name, Body body) {
        try {
            queue = prefix + "-" + name;
            configure("share.auto.offset.reset", "earliest");
            configure("share.record.lock.duration.ms", "60000");
            body.run();
            System.out.println("ok " + name);
        } catch (Throwable e) {
            failed++;
            var at = Arrays.stream(e.getStackTrace()).filter(f -> f.getClassName().equals("Shares")).toList();
            System.out.println(("not ok " + name + ": " + e + " " + at).replace('\n', ' '));
        }
    }

    static void equal(Object got, Object want) {
        if (!want.equals(got)) throw new AssertionError(got + ", want " + want);
    }

    static void configure(String key, String value) throws Exception {
        var set = new AlterConfigOp(new ConfigEntry(key, value), AlterConfigOp.OpType.SET);
        admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, queue), List.of(set))).all().get();
    }

    static Properties properties(String... settings) {
        var p = new Properties();
        p.put("bootstrap.servers", bootstrap);
        for (String setting : settings) p.put(setting.split("=")[0], setting.split("=")[1]);
        return p;
    }

    static Producer<String, String> producer(String... settings) {
        return new KafkaProducer<>(properties(settings), new StringSerializer(), new StringSerializer());
    }

    /** Appends one compressed batch. */
    static void produce(String... values) {
        try (var p = producer("linger.ms=60000", "compression.type=gzip")) {
            for (String value : values) p.send(new ProducerRecord<>(queue, value));
        }
    }

    static ShareConsumer<String, String> consumer(String... settings) {
        var p = properties(settings);
        p.put("group.id", queue);
        var c = new KafkaShareConsumer<>(p, new StringDeserializer(), new StringDeserializer());
        c.subscribe(List.of(queue));
        return c;
    }

    /** Returns the next records, which must be the wanted ones: VALUE#DELIVERY. */
    static List<ConsumerRecord<String, String>> poll(ShareConsumer<String, String> c, String... want) {
        return poll(c, Duration.ofMillis(200), want);
    }

    /** Likewise, with calls that wait for that time. */
    static List<ConsumerRecord<String, String>> poll(ShareConsumer<String, String> c, Duration each, String... want) {
        List<ConsumerRecord<String, String>> records = new ArrayList<>();
        for (long end = System.nanoTime() + PATIENCE.toNanos(); records.isEmpty() && System.nanoTime() < end; )
            c.poll(each).forEach(records::add);
        equal(records.stream().map(r -> r.value() + "#" + r.deliveryCount().orElseThrow()).toList(), List.of(want));
        return records;
    }

    static void acknowledge(ShareConsumer<String, String> c, List<ConsumerRecord<String, String>> records, AcknowledgeType... types) {
        for (int i = 0; i < types.length; i++) c.acknowledge(records.get(i), types[i]);
        commit(c);
    }

    static void commit(ShareConsumer<String, String> c) {
        equal(List.copyOf(c.commitSync(PATIENCE).values()), List.of(Optional.empty()));
    }

    static void stored(long start, long lag) throws Exception {
        var all = admin.listShareGroupOffsets(Map.of(queue, new ListShareGroupOffsetsSpec())).all().get();
        var info = all.get(queue).get(new TopicPartition(queue, 0));
        equal(List.of(info.startOffset(), info.lag()), List.of(start, Optional.of(lag)));
    }
}
