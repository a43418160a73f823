// Package format defines the objects of tiered partitions in the bucket: segment objects with
// record batches, and manifests that list them (format-archive.md); and packs with
// the newest batches of many partitions, for a second region (format-pack.md).
//
//   - An object is written once and never changes. Each attempt to write one has a new key.
//   - [Writer] produces a segment object as a stream, verifies every batch, and keeps one read of
//     the log in memory.
//   - [Open] reads the sections that follow an object's batches. [Segment.Check] verifies batches
//     that were read. Both assume that any byte may be damaged.
//   - A manifest's ID is the hash of its content, so the metadata that name it also authenticate
//     it.
//   - [PackWriter] builds a pack in memory, [OpenPack] reads one.
//   - [Eraser] leaves erased records out of both kinds of objects, and keeps each batch's header.
//
// The package does no more than read and write: packages tier and publish decide what is uploaded
// and deleted. Start reading at manifest.go, then segment.go, writer.go and pack.go.
package format
