// Package stretch finds the stretches of a partition that have records of a time range, so that an
// export downloads only those.
//
// Timestamps are in no order: a backfill appends last year's records today. The log's index has the
// highest timestamp so far, which says where a range begins, but not where it ends. The lowest one
// is not even in a batch's header. So the leader reads the records themselves, and remembers the
// lowest and highest timestamp of each span that it has read. Nothing is stored, and appends cost
// nothing more. If far more records follow than a client would read by itself, the leader leaves
// them to the client, as Kafka does.
//
// A client asks in a tagged field of ListOffsets (message.go). A leader works on a [Question] for a
// moment, and says how far it came (finder.go). Kafka and earlier releases ignore the field. The
// client then reads the rest unaided, as [export.Times] describes.
//
// State: the [Finder] owns the spans (bounds.go). Start reading at message.go.
package stretch
