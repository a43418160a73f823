// Package clientapi has the routes that show what Kafka clients do: their traffic, who writes and
// reads each topic, and the metrics that clients send. Each response merges the reports of all
// nodes.
package clientapi
