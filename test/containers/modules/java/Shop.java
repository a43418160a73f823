package shop;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.testcontainers.service.connection.ServiceConnection;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.kafka.core.KafkaTemplate;
import org.testcontainers.containers.Network;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Spring Boot finds the broker through its service connection; see docker_modules_test.go. */
@Configuration
@EnableAutoConfiguration
public class Shop {
  @Bean
  @ServiceConnection
  KafkaContainer kafka() {
    var image = DockerImageName.parse("chronik-test:8.0.0").asCompatibleSubstituteFor("apache/kafka");
    return new KafkaContainer(image).withNetwork(Network.newNetwork()).withNetworkAliases("kafka");
  }

  @SuppressWarnings("unchecked")
  public static void main(String[] args) throws Exception {
    try (var context = SpringApplication.run(Shop.class)) {
      context.getBean(KafkaTemplate.class).send("orders", "first").get();
      System.out.println("written");
      System.in.read();
    }
  }
}
