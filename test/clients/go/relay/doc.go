// Relay obeys the commands on standard input with sarama or kafka-go; see dedup_test.go.
//
//	relay LIBRARY BOOTSTRAP
package main
