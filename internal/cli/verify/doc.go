// Package verify tests a Kafka-compatible cluster while faults are injected. It writes numbered
// records with acks=all, reads the topic back, and reports each acknowledged record that is lost,
// duplicated, out of order or changed. `chronik verify` (command.go) and `make chaos` use it.
//
// A [History] holds the acknowledgements. Record contents are a function of partition and number,
// so that a history of 8 bytes per record is enough to check everything. Start reading at
// check.go, then writer.go.
package verify
