// Package queue implements `chronik queue`, which lists the dead letters of a share group and sends
// their records back.
//
// The only state is a position in the dead-letter topic: the offsets of a consumer group without
// members. A retry commits it in the transaction that has the records, and fences any other retry
// of the group before it reads the position.
//
// Start reading at queue.go, then retry.go.
package queue
