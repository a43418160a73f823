// Package streams runs frameworks that are built on transactions against three nodes (`make
// streams`): Kafka Streams, Kafka Connect and Flink. Each of them processes a stream of numbered
// records exactly once while nodes and its own processes are killed. Start reading at
// harness_test.go.
package streams
