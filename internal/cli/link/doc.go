// Package link is `chronik link`: migration from another Kafka cluster with the same offsets. The
// commands call /v1/links; the nodes connect to the source. Start reading at link.go.
package link
