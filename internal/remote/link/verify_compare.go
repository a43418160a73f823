package link

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// comparison is one pass over a range of a partition in both clusters.
type comparison struct {
	*Compared
	here, there *cursor
	keys        *lastValues // nil if both sides must have the same records
	sum         hash.Hash
	markers     int64
	mine, their []byte // see appendRecord
}

// difference is the first difference of two partitions.
type difference struct {
	at  kafka.Offset
	how string
}

func (d *difference) Error() string { return fmt.Sprintf("offset %d: %s", d.at, d.how) }

// compare completes r. The records below known were found equal before.
func compare(ctx context.Context, here, there *side, r *Compared, known kafka.Offset, again depth) (err error) {
	whole := *r
	if again != everything {
		r.From = min(max(r.From, known), r.To)
	}
	if again == nothing {
		whole = *r
	}
	if r.Compacted {
		// If the states were equal before and the new records are equal, the states still are. But
		// a gap on both sides may hide a tombstone for a value that only one side still has.
		if r.From > whole.From {
			if c := newComparison(here, there, r); c.run(ctx) == nil && r.Records+c.markers == int64(r.To-r.From) {
				return nil
			}
		}
		// A side that removes a tombstone during the pass can make equal states look different.
		for range 2 {
			*r = whole
			if err = compareKeys(ctx, here, there, r); !errors.As(err, new(*difference)) {
				break
			}
		}
	} else {
		err = newComparison(here, there, r).run(ctx)
	}
	if d, ok := errors.AsType[*difference](err); ok {
		r.Difference, r.Hash, err = d.Error(), "", nil
	}
	return err
}

func newComparison(here, there *side, r *Compared) *comparison {
	at := func(s *side) *cursor {
		return &cursor{side: s, name: Name{r.Topic, r.Partition}, from: r.From, to: r.To, compacted: r.Compacted}
	}
	return &comparison{Compared: r, here: at(here), there: at(there), sum: sha256.New()}
}

func (c *comparison) run(ctx context.Context) error {
	here, there := c.here, c.there
	err := errors.Join(here.advance(ctx), there.advance(ctx))
	for err == nil && (here.ok || there.ok) {
		first, other := here, there
		if !here.ok || there.ok && there.Offset < here.Offset {
			first, other = there, here
		}
		switch {
		case other.ok && other.Offset == first.Offset:
			if err = c.both(); err == nil {
				err = cmp.Or(here.advance(ctx), there.advance(ctx))
			}
			continue
		case first.Offset < other.from: // retention has passed the cursor
			first.from = other.from
		case c.keys == nil:
			return &difference{first.Offset, "only " + first.side.name + " has a record"}
		}
		if c.keys != nil && first.batch.Committed() {
			c.keys.add(&first.View, first == here, first == there, first.Offset < other.from)
		}
		err = first.advance(ctx)
	}
	c.From = min(max(here.from, there.from), c.To)
	c.Hash = hex.EncodeToString(c.sum.Sum(nil))
	return err
}

// both compares two records with the same offset.
func (c *comparison) both() error {
	here, there := c.here, c.there
	c.mine, c.their = appendRecord(c.mine[:0], here), appendRecord(c.their[:0], there)
	if !bytes.Equal(c.mine, c.their) {
		return &difference{here.Offset, describe(here, there)}
	}
	c.sum.Write(c.mine)
	if here.batch.Control() {
		c.markers++
		return nil
	}
	if c.Records++; here.batch.Committed() {
		if c.Committed++; c.keys != nil {
			c.keys.add(&here.View, true, true, false)
		}
	}
	return nil
}

// appendRecord appends all fields of a record that a consumer can see.
func appendRecord(dst []byte, c *cursor) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(c.Offset))
	dst = binary.BigEndian.AppendUint64(dst, uint64(c.Timestamp))
	return appendContent(append(dst, c.kind()[0]), &c.View)
}

func appendContent(dst []byte, v *record.View) []byte {
	dst = appendField(appendField(dst, v.Key), v.Value)
	for name, value := range v.Headers() {
		dst = appendField(appendField(dst, name), value)
	}
	return binary.AppendVarint(dst, -2) // no field has this length
}

func appendField(dst, field []byte) []byte {
	if field == nil {
		return binary.AppendVarint(dst, -1)
	}
	return append(binary.AppendVarint(dst, int64(len(field))), field...)
}

func (c *cursor) kind() string {
	switch {
	case c.batch.Control():
		return "marker"
	case c.batch.Aborted:
		return "aborted record"
	}
	return "committed record"
}

// describe says how two records differ. It shows no content, which may be confidential.
func describe(here, there *cursor) string {
	switch {
	case here.kind() != there.kind():
		return fmt.Sprintf("%s here, %s at the source", here.kind(), there.kind())
	case !bytes.Equal(appendField(nil, here.Key), appendField(nil, there.Key)):
		return "the keys differ"
	case !bytes.Equal(appendField(nil, here.Value), appendField(nil, there.Value)):
		return fmt.Sprintf("the values differ: %d bytes here, %d at the source", len(here.Value), len(there.Value))
	case here.Timestamp != there.Timestamp:
		return fmt.Sprintf("the timestamp is %d here, and %d at the source", here.Timestamp, there.Timestamp)
	}
	return "the headers differ"
}
