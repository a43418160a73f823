// Package data compares records with Apache Kafka (make oracle): keys 0, 1, 2, 21, 22 and 23, at
// every version, with valid and invalid input and fetch sessions. Start reading at data.go.
package data
