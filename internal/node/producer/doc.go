// Package producer is the node's internal producer. It writes records from HTTP clients, and dead
// letters, to the partitions' leaders.
//
// A [Producer] is an idempotent Kafka producer inside the node. It sends Produce requests with
// acks=all in the client's name, so that the leaders apply the client's ACLs and the topic's
// validation. It repeats a batch until a leader acknowledges it; leaders recognize the repetition
// by the producer ID, so a failover duplicates nothing. If the time runs out after a batch may have
// been appended, the result of its records is "unknown".
//
// The only state is a pool of producer IDs. Each call of [Producer.Produce] has an ID to itself,
// with a new epoch: its sequence numbers begin at 0, and a delayed batch of an earlier call is
// never mistaken for one of its batches.
//
// Start reading at producer.go. delivery.go has the retries, and encoder.go the schemas.
// `chronik produce` shares partitioner.go and key_sample.go, which place keys.
package producer
