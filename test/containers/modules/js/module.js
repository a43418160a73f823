// module.js IMAGE starts the Kafka module, as docker_modules_test.go describes.
"use strict";

const { once } = require("node:events");
const { KafkaContainer } = require("@testcontainers/kafka");
const { Kafka } = require("kafkajs");
const { Network } = require("testcontainers");

/** @param {string} image */
async function main(image) {
  const network = await new Network().start();
  const kafka = await new KafkaContainer(image).withNetwork(network).withNetworkAliases("kafka").start();
  const producer = new Kafka({ brokers: [`${kafka.getHost()}:${kafka.getMappedPort(9093)}`] }).producer();
  await producer.connect();
  await producer.send({ topic: "orders", messages: [{ value: "first" }] });
  await producer.disconnect();
  console.log("written");
  await once(process.stdin.resume(), "end");
  await kafka.stop();
  await network.stop();
}

void main(process.argv[2]);
