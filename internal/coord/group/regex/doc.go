// Package regex matches topic names with the regular expressions of KIP-848 subscriptions (RE2, as
// in Kafka 4).
//
// Owner of state: [Cache], which belongs to one group machine and has no locks.
//
// Invariants: a pattern has to match the whole name; internal topics match only if the pattern has
// their literal name; results are sorted, and equal for equal topics.
//
// Start reading at regex.go.
package regex
