// Package retry lists the dead letters of a share group and sends their records back, for
// `chronik queue` and for /v1. Like package admin, it only sends Kafka requests, so the ACLs of its
// user apply.
//
// The only state is a position in the dead-letter topic: the offsets of a consumer group without
// members. A retry commits it in the transaction that has the records, and fences any other retry
// of the group before it reads the position.
//
// Start reading at letters.go, then retry.go.
package retry
