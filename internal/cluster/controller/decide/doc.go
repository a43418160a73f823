// Package decide is the pure half of the controller: it turns commands into metadata records, and
// heartbeats into commands. It does no I/O and reads no clock; time and image are arguments. Data
// files in testdata drive its tests.
//
//   - [State.Decide] takes an image and a command, and returns the records that the command leads
//     to, or the error that refuses the command. It changes nothing. commands.go has a row for
//     each command, with its decision and its encoding between nodes.
//   - [Liveness] follows the brokers' heartbeats. It returns the commands that fence, unfence and
//     move the leaderships of brokers, and commands that balance leaders and replicas.
//
// README.md lists who is elected, and when. All changes of a partition go through
// partitionChange, which derives the eligible leader replicas (KIP-966) and the leader epoch.
// invariants.go asserts what holds after each such change.
//
// Start reading at decide.go, then partition.go and election.go.
package decide
