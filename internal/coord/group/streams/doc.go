// Package streams has the decisions of a streams group (KIP-1071), without records, timers or I/O.
// Package group owns the state.
//
// A Kafka Streams application is a [Topology] of subtopologies. A subtopology has one [Task] for
// each partition of its input topics. Each thread of the application is a member of the group; the
// threads of one process share a state directory.
//
// Invariants:
//
//   - A task is active on one member at most.
//   - A process has one copy of a task at most, active or standby.
//   - Equal inputs lead to equal results.
//
// Start reading at layout.go (partition counts and internal topics), then assign.go (the target
// assignment) and reconcile.go (the steps of a member towards its target).
package streams
