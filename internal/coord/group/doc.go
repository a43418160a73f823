// Package group coordinates consumer groups: the classic protocol (JoinGroup, SyncGroup, Heartbeat,
// LeaveGroup; KIP-62, 345, 394, 429, 814), the consumer protocol (ConsumerGroupHeartbeat; KIP-848,
// 1082, 1251), migration between the two while a group is in use, and committed offsets. It is a
// state machine on package coordinator, with Kafka's record formats in __consumer_offsets
// (format-consumer-offsets.md).
//
// It also coordinates share groups (KIP-932), whose durable state is in package sharestore, and
// streams groups (KIP-1071), whose assignments package streams computes.
//
// Owner of state: each partition of __consumer_offsets has a [Machine] with the groups whose IDs
// hash to it, owned by its shard. Handlers use [Service], which finds a group's partition, creates
// the topic on first use, and follows the metadata to run the shards of the partitions that this
// node leads.
//
// Invariants, which invariants.go asserts where a single step can break them:
//
//   - A classic member owns its assignment only in the generation for which the leader computed it,
//     and in those that follow only to withhold or return partitions.
//   - A partition of a consumer group gets a new owner only when the previous owner has confirmed
//     its revocation or was removed.
//   - Clients only receive committed state.
//   - Members are ordered (classic members by when they joined, others by ID), so that equal inputs
//     lead to equal groups.
//   - An operation is refused before it changes anything. There is no undo.
//
// Differences from Kafka that clients can observe: a second JoinGroup or SyncGroup of a member
// answers the member's first request with REBALANCE_IN_PROGRESS instead of leaving it unanswered; a
// static consumer that joins again with its own member ID does not get UNRELEASED_INSTANCE_ID;
// regular expressions are resolved in the heartbeat that sets them, and again in the next heartbeat
// after topics change, not up to ten seconds later; a static member of a classic group that
// returns with other topics leads to a rebalance (resubscribe.go); a group with librdkafka's
// cooperative-sticky assignor can be upgraded (migrate_owners.go).
//
// The consumer protocol relies on clients in one case: a consumer that has reported a partition as
// not owned must not take it later because of an earlier response.
//
// Start reading at machine.go. The classic protocol is in join.go, rebalance.go and leave.go.
// members.go has the members, epochs, sessions and replay of the other three protocols, which begin
// in consumer_heartbeat.go, share_heartbeat.go and streams_heartbeat.go. Consumer groups continue
// in consumer_target.go (the target assignment), consumer_reconcile.go (the steps of a member
// towards its target), consumer_classic.go (their classic members) and migrate.go.
// withhold.go takes partitions away for a pause, and for a reset of a running group (reset.go,
// recall.go, last_moves.go).
// departure.go tells a group whose consumers have failed from one whose consumers have finished.
// ledger.go explains how limits, expiry, scrapes and backups cope with many abandoned groups.
package group
