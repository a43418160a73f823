import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;
import org.testcontainers.containers.GenericContainer;
import org.testcontainers.containers.Network;
import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Modules MODULE IMAGE starts a module, as docker_modules_test.go describes. */
@SuppressWarnings("deprecation")
class Modules {
  public static void main(String[] args) throws Exception {
    var apache = DockerImageName.parse(args[1]).asCompatibleSubstituteFor("apache/kafka");
    var confluent = DockerImageName.parse(args[1]).asCompatibleSubstituteFor("confluentinc/cp-kafka");
    switch (args[0]) {
      case "apache" -> serve(new KafkaContainer(apache), 9092);
      case "listener" -> serve(new KafkaContainer(apache).withListener("kafka:19092"), 9092);
      case "confluent" -> serve(new ConfluentKafkaContainer(confluent), 9092);
      case "zookeeper" -> serve(new org.testcontainers.containers.KafkaContainer(confluent), 9093);
      case "kraft" -> serve(new org.testcontainers.containers.KafkaContainer(confluent).withKraft(), 9093);
      case "recipe" -> serve(new ChronikKafkaContainer(args[1]), 9092);
      case "measure" -> measure(apache, Integer.parseInt(args[2]));
      default -> throw new IllegalArgumentException(args[0]);
    }
  }

  static void serve(GenericContainer<?> kafka, int port) throws Exception {
    try (var network = Network.newNetwork(); kafka) {
      kafka.withNetwork(network).withNetworkAliases("kafka").start();
      produce(kafka.getHost() + ":" + kafka.getMappedPort(port));
      System.out.println("written");
      System.in.read();
    }
  }

  /** Prints the time from start() to the first acknowledged record. A first round loads the classes. */
  static void measure(DockerImageName image, int rounds) throws Exception {
    for (int round = 0; round <= rounds; round++) {
      try (var kafka = new KafkaContainer(image)) {
        long began = System.nanoTime();
        kafka.start();
        long acknowledged = produce(kafka.getBootstrapServers());
        if (round > 0) System.out.println("milliseconds " + (acknowledged - began) / 1_000_000);
      }
    }
  }

  /** Returns the time of the acknowledgement. */
  static long produce(String bootstrap) throws Exception {
    Map<String, Object> config = Map.of("bootstrap.servers", bootstrap);
    try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
      producer.send(new ProducerRecord<>("orders", "first")).get();
      return System.nanoTime();
    }
  }
}
