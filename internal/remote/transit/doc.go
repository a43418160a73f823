// Package transit sends records from leaders to followers in other racks through the bucket,
// because clouds charge for traffic between zones but not for traffic with their object store.
//
// The bucket replaces the network, not the disks. Package replication puts the partitions of a
// topic with chronik.replication.via=bucket on connections of their own, and [Relay] wraps both
// ends of such a connection. Replication writes and reads the same frames as on any other.
//
// # The path of a batch
//
// The leader's end (sender.go) adds each frame to the open object, which all connections of the
// node share (object.go). After 250 ms or 8 MiB the object is uploaded (upload.go), and each
// follower gets a reference to its parcel: the frames of its connection in that object. The
// follower's end (receiver.go) downloads the parcel, checks it, and returns its frames.
// Acknowledgements and high watermarks take the network.
//
// # Invariants
//
//   - The frames of a connection arrive in order, whichever way each takes. Only high watermarks
//     overtake other frames.
//   - An object is never the only copy of a record. If an upload fails, the leader sends the
//     frames themselves. If a download fails, the follower reconnects, asks for frames, and follows
//     again from its log end. So any node may delete any object (clean.go): a mistake costs only
//     traffic, and the bucket needs no proof of ownership.
//   - A frame waits at most 2.5 s for its upload and its download together.
//   - A node without traffic makes no requests, once the objects are deleted.
//
// Relay.mu guards the objects and the queues of all senders, and is not held over I/O. Start
// reading at relay.go. The formats are in format-transit.md.
package transit
