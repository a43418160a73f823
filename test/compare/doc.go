// Package compare measures chronik beside Apache Kafka (`make compare`), and prints the tables of
// docs/reference/benchmarks.md. It asserts no time, but each round checks that its work was done.
//
// TestEveryday runs what applications do on one node of each product, in alternating rounds.
// TestPartitions measures and plots throughput by the number of partitions, in the same way.
// TestSustained runs one of its rows with a page cache that is full.
// TestThreeNodes runs a few everyday workloads with three replicas.
// TestOperations measures what happens rarely and takes long, with new brokers for each round.
// TestFirstStart measures the start on an empty directory.
//
// Both products keep their default durability: chronik fsyncs before it acknowledges, and Apache
// Kafka does not. Some rows have a third system, which is the same Kafka broker with fsync turned
// on for a round. product_test.go has the settings that differ from the defaults, and why.
//
// The suite needs Linux. Start reading at everyday_test.go and rounds_test.go.
package compare
