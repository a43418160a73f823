// Package assign has the server-side assignors of consumer groups (KIP-848): pure functions that
// compute the next target assignment from the members, their subscriptions and racks, and the
// current target assignment. They behave as `uniform` and `range` of Kafka 4. [Share] is the
// assignor of share groups.
//
// Owner of state: none. Inputs are not modified; outputs may share slices with them.
//
// Invariants: in a consumer group, every partition of a subscribed topic has exactly one owner,
// which subscribes to the topic; equal inputs lead to equal outputs. [Uniform] prefers balance to
// local racks, and local racks to few moves.
//
// Start reading at assign.go, then uniform.go.
package assign
