// Package kafka has the types that all layers share: offsets, epochs and IDs, which are easily
// confused as plain numbers, and Kafka's protocol errors with their codes.
//
// It imports nothing of chronik. Start reading at ids.go, then errors.go.
package kafka
