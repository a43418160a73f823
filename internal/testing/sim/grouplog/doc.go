// Package grouplog checks __consumer_offsets record by record, for the simulation and for tests
// with real processes. Only the log of a group's coordinator has the owners of all partitions in
// their order.
//
// It checks invariants 15 and 16 as far as the log alone shows them: generations and member epochs
// do not decrease, a partition has one owner in a generation, and under KIP-848 no member receives
// a partition that another member has or still has to revoke. [Log.Record] returns each committed
// offset with the state of the group, so that the caller can check which client sent it. Groups
// commit offsets of one topic each; for other topics than [Log.Topic] only the owners are checked.
// All of this also holds when a group with members migrates to the other protocol.
//
// Owner of state: the caller's goroutine. The package follows Kafka's schemas and shares no code
// with package group.
package grouplog
