// Package rangeread reads ranges of partitions with single Fetch requests, without a consumer or a
// fetch session. Unlike a consumer, the caller knows its position among offsets without records.
//
// [Request.Send] fetches once, and [Batches] walks a result. The caller chooses the leader, and
// decides when to retry.
package rangeread
