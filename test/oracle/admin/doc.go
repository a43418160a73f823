// Package admin compares topics, configuration and the cluster with Apache Kafka (make oracle):
// keys 3, 18, 19, 20, 32, 33, 37, 44, 60 and 75, at every version, with valid and invalid input.
// Start reading at admin.go.
package admin
