// Package format writes a history to a cluster with tiered storage and reads it back, while nodes
// are killed and the object store fails. Then it compares the rate of consumers with that of plain
// downloads, and the latency of producers with that of a topic without tiered storage.
//
// `make archive` runs it. Start reading at archive_test.go.
package archive
