// Package cluster implements `chronik cluster`: the state of nodes, elections, moves of replicas,
// drains, removals and upgrades. The nodes own all state, so a command can be interrupted and run
// again. moves.go prints plans and progress; `chronik topic alter` uses move.go. Start reading at
// cluster.go.
package cluster
