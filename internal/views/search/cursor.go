package search

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/cursor"
	"chronik/internal/base/kafka"
)

// A cursor has the offsets that a search has left in each partition. So the next page neither
// repeats nor skips a record, whatever is written meanwhile, and the node keeps nothing.
//
// It is a checksum, followed by the two times, and for each topic its ID and the ranges, which end
// with the partition -1. Numbers are varints. A cursor grants nothing, so it is not signed.

// ErrCursor is returned for a cursor that does not continue the search.
var ErrCursor = errors.New("it is incomplete, or belongs to another query, order or topic; start again without it")

func (r *running) checksum(content []byte) uint32 {
	return crc32c.Sum(fmt.Appendf(slices.Clip(content), "%t %s", r.Oldest, r.Query))
}

// rest returns the range of a partition that is neither searched nor in the result.
func (r *running) rest(p *partition) Part {
	rest := p.left
	switch {
	case p.dropped < 0:
	case r.Oldest:
		rest.From = p.dropped
	default:
		rest.To = p.dropped + 1
	}
	return rest
}

func (r *running) cursor() string {
	b := binary.AppendVarint(make([]byte, 4), r.Since)
	b = binary.AppendVarint(b, r.Until)
	parts := r.parts
	for _, t := range r.Topics {
		var ranges []byte
		for _, p := range parts[:t.Partitions] {
			if rest := r.rest(p); rest.To < 0 || rest.From < rest.To {
				ranges = binary.AppendVarint(ranges, int64(rest.Partition))
				ranges = binary.AppendVarint(ranges, int64(rest.From))
				ranges = binary.AppendVarint(ranges, int64(rest.To))
			}
		}
		parts = parts[t.Partitions:]
		if ranges != nil {
			b = append(b, t.ID[:]...)
			b = binary.AppendVarint(append(b, ranges...), -1)
		}
	}
	binary.BigEndian.PutUint32(b, r.checksum(b[4:]))
	return base64.RawURLEncoding.EncodeToString(b)
}

// resume limits a search to the ranges of its cursor, if it has one.
func (r *running) resume() error {
	if r.Cursor == "" {
		return nil
	}
	b, err := base64.RawURLEncoding.DecodeString(r.Cursor)
	if err != nil || len(b) < 4 || binary.BigEndian.Uint32(b) != r.checksum(b[4:]) {
		return ErrCursor
	}
	unnamed := map[kafka.TopicPartition]*partition{}
	for _, p := range r.parts {
		unnamed[p.left.id()] = p
	}
	c := cursor.BigEndian(b[4:])
	r.Since = c.Varint()
	r.Until = c.Varint()
	for c.Len() > 0 {
		topic := kafka.TopicID(c.ID())
		for index := c.Varint(); index >= 0; index = c.Varint() {
			id := kafka.TopicPartition{Topic: topic, Partition: int32(index)}
			p := unnamed[id]
			from, to := kafka.Offset(c.Varint()), kafka.Offset(c.Varint())
			if p == nil || c.Err() != nil || min(from, to) < -1 {
				return ErrCursor
			}
			p.from, p.to = from, to
			p.left.From, p.left.To = from, to
			delete(unnamed, id)
		}
	}
	if c.Err() != nil {
		return ErrCursor
	}
	for _, p := range unnamed {
		p.left.From, p.left.To = 0, 0
		p.from, p.to = 0, 0
		p.done = true
	}
	return nil
}
