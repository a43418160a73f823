// Package transactions compares the transaction APIs with Apache Kafka. Start reading at
// transactions.go; known.go lists the differences.
package transactions
