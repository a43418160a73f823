// Package queue measures share groups with Kafka's ShareConsumerPerformance (`make queue-rate`), on
// three nodes of chronik and three of Apache Kafka in alternating rounds. Both have their default
// durability: chronik syncs an acknowledgement before its answer, Apache Kafka does not. Start
// reading at rate_test.go.
package queue
