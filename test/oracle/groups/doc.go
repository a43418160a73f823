// Package groups compares groups with Apache Kafka (make oracle): classic groups (groups.go: keys 8
// to 16, 42 and 47, at every version, with valid and invalid input and waiting members), and groups
// of KIP-848 (next.go: keys 68 and 69, and the other keys for such groups; next_migration.go:
// migrations between the protocols; next_limits.go: configured limits). Start reading at groups.go.
package groups
