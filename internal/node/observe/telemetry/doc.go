// Package telemetry receives the metrics that Kafka clients measure themselves (KIP-714).
//
// Subscriptions are configuration in the cluster's metadata. A client asks any node what to send,
// and then pushes it to one node at an interval. Each node's [Receiver] keeps the latest values of
// its clients in memory. It has no goroutine, and no state for a client that no subscription
// matches.
//
// Clients choose all that they send, so the receiver keeps these invariants for a scrape:
//
//   - The name of every series begins with kafka_client_, and decides the type of the series.
//   - The series of an instance differ, and have valid labels and finite values.
//   - An instance belongs to one principal: the same ID of another principal is another instance.
//
// Start reading at receiver.go. otlp.go decodes a push, and series.go names and adds up its values.
package telemetry
