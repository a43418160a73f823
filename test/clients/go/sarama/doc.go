// Command sarama does what a sarama user does, for each broker version that sarama supports: sarama
// BOOTSTRAP PREFIX.
package main
