// Package source is the client of the Kafka cluster that a link copies. It reads topics, records,
// groups, ACLs and settings from any release since Kafka 0.11, and names the permission or request
// that is missing when it cannot. It knows nothing of this cluster. Start reading at client.go.
package source
