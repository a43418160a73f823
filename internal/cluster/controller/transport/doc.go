// Package transport carries the calls between the controllers of a cluster, over package peer. It
// decides nothing: what arrives goes to a [Receiver], the controller, or to a [Greeter], package
// formation.
//
//   - Raft messages may be lost, repeated and reordered (transport.go). Large ones, such as
//     snapshots, travel in parts (parts.go).
//   - A [Command] is forwarded to the leader, which returns an [Answer] (forward.go). Package
//     decide converts commands to and from their messages.
//   - Hello and Form go to an address, because the nodes have no metadata yet (greet.go).
//
// Raft names a node by its [RaftID], and package peer by its broker ID. routes.go maps one to the
// other and to an address, and finds the other nodes again if all addresses have changed.
// leftovers.go decides between a broker's configured and registered addresses.
package transport
