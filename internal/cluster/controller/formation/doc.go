// Package formation determines which cluster a node belongs to, before Raft starts: the one on its
// disk, one that it finds and joins, or a new one that it forms with the other voters. One list of
// voters never leads to two clusters.
//
// Start reading at [Bootstrap]. An empty node sends rounds of Hello to the configured addresses
// (rounds.go). If all voters are empty, the lowest one sends them the formation: the cluster's ID,
// level, voters and first user (form.go, first_user.go). An empty node without configured
// addresses listens for callers instead (alone.go). The package reaches other nodes through package
// transport, and the disk through a [Log].
//
// The tests that form whole clusters need running controllers, and are in package controller
// (formation*_test.go). decision-forming-a-cluster.md has the reasons.
package formation
