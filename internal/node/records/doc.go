// Package records reads the records of a topic for the HTTP API: as pages, one by one, as an export
// and as a live stream. It is a client of Kafka's API (ListOffsets and Fetch) without a group or a
// session, so its user's ACLs and all storage tiers apply as for a consumer.
//
// A [Range] has the offsets that remain to be read, and is what a cursor encodes: the node keeps
// nothing between requests. Reading ends by position, never by waiting for a record, because the
// last offset may be a marker or compacted. Memory does not grow with the number of partitions: a
// page keeps only the records that may still end up on it.
//
// Start reading at page.go; scan.go walks over one partition in both directions. each.go
// reads a range for an export.
package records
