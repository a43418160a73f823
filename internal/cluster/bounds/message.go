package bounds

import (
	"encoding/binary"

	"chronik/internal/base/cursor"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/peer"
)

// The calls between Finders; see internal/cluster/peer/format-peer.md.
var (
	boundsRPC = peer.RPC[[]kafka.TopicPartition, []Bounds]{
		Method: peer.PartitionBounds, Malformed: kafka.ErrInvalidRequest,
		Request:  listOf(appendPartition, (*cursor.Cursor).TopicPartition),
		Response: listOf(appendBounds, readBounds),
	}
	logBoundsRPC = peer.RPC[[]kafka.TopicPartition, []Bounds]{
		Method: peer.LogBounds, Malformed: kafka.ErrInvalidRequest,
		Request: boundsRPC.Request, Response: boundsRPC.Response,
	}
	skippedRPC = peer.RPC[[]Span, []int64]{
		Method: peer.SkippedOffsets, Malformed: kafka.ErrInvalidRequest,
		Request:  listOf(appendSpan, readSpan),
		Response: listOf(appendInt64[int64], (*cursor.Cursor).Int64),
	}
	timesRPC = peer.RPC[[]Span, []int64]{
		Method: peer.FirstTimes, Malformed: kafka.ErrInvalidRequest,
		Request: skippedRPC.Request, Response: skippedRPC.Response,
	}
	headsRPC = peer.RPC[[]Span, []Head]{
		Method: peer.SpanHeads, Malformed: kafka.ErrInvalidRequest,
		Request: skippedRPC.Request, Response: listOf(appendHead, readHead),
	}
	epochEndsRPC = peer.RPC[[]EpochQuery, []kafka.Offset]{
		Method: peer.EpochEnds, Malformed: kafka.ErrInvalidRequest,
		Request:  listOf(appendEpochQuery, readEpochQuery),
		Response: listOf(appendInt64[kafka.Offset], (*cursor.Cursor).Offset),
	}
	transactionsRPC = peer.RPC[[]kafka.TopicPartition, *Transactions]{
		Method: peer.OpenTransactions, Malformed: kafka.ErrInvalidRequest,
		Request:  boundsRPC.Request,
		Response: peer.JSON[Transactions](),
	}
)

// listOf returns a codec for a list whose items follow each other without a count.
func listOf[T any](appendItem func([]byte, T) []byte, readItem func(*cursor.Cursor) T) peer.Codec[[]T] {
	encode := func(items []T) (b []byte) {
		for _, item := range items {
			b = appendItem(b, item)
		}
		return b
	}
	return peer.Binary(encode, func(b []byte) (items []T, err error) {
		c := cursor.LittleEndian(b)
		for c.Len() > 0 {
			items = append(items, readItem(&c))
		}
		return items, c.Err()
	})
}

func appendInt64[T ~int64](b []byte, v T) []byte {
	return binary.LittleEndian.AppendUint64(b, uint64(v))
}

func appendPartition(b []byte, id kafka.TopicPartition) []byte {
	return binary.LittleEndian.AppendUint32(append(b, id.Topic[:]...), uint32(id.Partition))
}

func appendBounds(b []byte, v Bounds) []byte { return appendInt64(appendInt64(b, v.Start), v.End) }

func readBounds(c *cursor.Cursor) Bounds { return Bounds{Start: c.Offset(), End: c.Offset()} }

func appendSpan(b []byte, s Span) []byte {
	return appendInt64(appendInt64(appendPartition(b, s.ID), s.From), s.To)
}

func readSpan(c *cursor.Cursor) Span {
	return Span{ID: c.TopicPartition(), From: c.Offset(), To: c.Offset()}
}

func appendEpochQuery(b []byte, q EpochQuery) []byte {
	b = binary.LittleEndian.AppendUint32(appendPartition(b, q.ID), uint32(q.Earlier))
	return binary.LittleEndian.AppendUint32(b, uint32(q.Current))
}

func readEpochQuery(c *cursor.Cursor) EpochQuery {
	return EpochQuery{ID: c.TopicPartition(), Earlier: c.LeaderEpoch(), Current: c.LeaderEpoch()}
}

// The flags of a Head.
const (
	roughFlag = 1 << iota
	unstableFlag
)

func appendHead(b []byte, h Head) []byte {
	var flags int64
	if h.Rough {
		flags |= roughFlag
	}
	if h.Unstable {
		flags |= unstableFlag
	}
	return appendInt64(appendInt64(appendInt64(b, h.Skipped), h.Millis), flags)
}

func readHead(c *cursor.Cursor) Head {
	h := Head{Skipped: c.Int64(), Millis: c.Int64()}
	flags := c.Int64()
	h.Rough = flags&roughFlag != 0
	h.Unstable = flags&unstableFlag != 0
	return h
}
