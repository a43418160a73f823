// Package clients contains tests that run real Kafka clients against the real binary. Each program
// in python/, java/, js/ and go/ does what a user of that client does and prints a line per step;
// the test turns the lines into subtests and then checks what the broker has stored. Each
// program also reads the topic PREFIX-compacted, whose records are listed in $COMPACTED. It has
// the gaps of compaction and of an erasure.
//
// CHRONIK_TEST_BROKER=host:port runs them against any Kafka-compatible broker.
package clients
