// Package sharestore keeps the durable state of share groups (queues): which records of each
// partition are finished. Package share changes that state on the partition's leader, but the state
// is stored by the group's coordinator, in __consumer_offsets, which may be on another node.
//
// A [Table] has the states of one group. It is a part of the coordinator's state machine (package
// group), whose shard owns it. A [Store] carries the calls between leaders and coordinators. The
// records and the calls are described in format-share-state.md.
//
// Invariants:
//
//   - A state has one writer: the leader that loaded it last. A reset, a deletion or a copy fences
//     that leader, too.
//   - Every stored state is a valid share.State.
//   - The metadata list a shard for a topic before any client learns that one of the shard's groups
//     reads the topic; see [Store.List].
package sharestore
