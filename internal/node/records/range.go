package records

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"math"
	"slices"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/kafka"
)

const (
	// Open marks a start or end of a [Span] that is not fixed yet. The bound is later resolved from
	// the range's times, or else from the partition's start or end.
	Open kafka.Offset = -1
	// AtEnd makes a span start at the partition's end, as of the first read; see ends.go.
	AtEnd kafka.Offset = -2
	// NoTime means that a range has no time limit on that side.
	NoTime int64 = -1
)

// Range is the part of a topic that remains to be read. It shrinks as records are read.
type Range struct {
	Newest bool // read backwards
	All    bool // partitions that are added later belong to the range
	// Since and Until are milliseconds since 1970. As in Kafka, each stands for the first offset of
	// a partition with that timestamp or a later one.
	Since, Until int64
	Spans        []Span // sorted by partition
}

// Span is the offsets [From, To) of a partition.
type Span struct {
	Partition int32
	From, To  kafka.Offset
}

// grow adds the partitions that were created since the range was made.
func (g *Range) grow(partitions int32) {
	for p := int32(len(g.Spans)); g.All && !g.Newest && p < partitions; p++ {
		g.Spans = append(g.Spans, Span{p, Open, Open})
	}
}

// Endless reports whether a range is read forwards and has no end.
func (g *Range) Endless() bool { return !g.Newest && g.open() }

func (g *Range) open() bool {
	return g.Until == NoTime && !slices.ContainsFunc(g.Spans, func(s Span) bool { return s.To != Open })
}

// listedTimes returns the times whose offsets enclose the range. Leaders list no offsets for times
// before 1970, so those widen it.
func (g *Range) listedTimes() (since, until int64) {
	since = max(g.Since, NoTime)
	if g.Until < NoTime {
		return since, 0
	}
	return since, g.Until
}

// The flags in the encoded form of a [Range], which a client sends back to get the next page.
const (
	flagNewest = 1 << iota
	flagAll
)

// Cursor encodes the range: a checksum of the topic's ID and of the rest, then varints with the
// flags, the times, and the fields of each span. A cursor grants nothing, so it is not signed.
func (g *Range) Cursor(topic kafka.TopicID) string {
	var flags int64
	if g.Newest {
		flags |= flagNewest
	}
	if g.All {
		flags |= flagAll
	}
	b := make([]byte, 4, 32+8*len(g.Spans))
	add := func(x, y, z int64) { b = binary.AppendVarint(binary.AppendVarint(binary.AppendVarint(b, x), y), z) }
	since, until := g.listedTimes()
	add(flags, since, until)
	previous := int32(-1)
	for _, s := range g.Spans {
		add(int64(s.Partition-previous), int64(s.From), int64(s.To))
		previous = s.Partition
	}
	binary.BigEndian.PutUint32(b, checksum(topic, b[4:]))
	return base64.RawURLEncoding.EncodeToString(b)
}

func checksum(topic kafka.TopicID, b []byte) uint32 { return crc32c.Sum(append(topic[:], b...)) }

var errCursor = errors.New("it is incomplete, or belongs to another topic or to a deleted one with the same name; " +
	"start again without it")

// ParseCursor decodes a cursor of a topic with the given number of partitions.
func ParseCursor(text string, topic kafka.TopicID, partitions int32) (*Range, error) {
	b, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || len(b) < 4 || binary.BigEndian.Uint32(b) != checksum(topic, b[4:]) {
		return nil, errCursor
	}
	var n []int64
	for b = b[4:]; len(b) > 0; {
		v, size := binary.Varint(b)
		if size <= 0 || v < int64(AtEnd) {
			return nil, errCursor
		}
		n, b = append(n, v), b[size:]
	}
	if len(n) < 6 || len(n)%3 != 0 || n[0]&^(flagNewest|flagAll) != 0 || n[1] < NoTime || n[2] < NoTime {
		return nil, errCursor
	}
	g := &Range{Newest: n[0]&flagNewest != 0, All: n[0]&flagAll != 0, Since: n[1], Until: n[2]}
	p := int64(-1)
	for n = n[3:]; len(n) > 0; n = n[3:] {
		p += min(n[0], math.MaxInt32)
		if n[0] < 1 || g.All && n[0] != 1 || p >= int64(partitions) || n[2] < int64(Open) {
			return nil, errCursor
		}
		g.Spans = append(g.Spans, Span{int32(p), kafka.Offset(n[1]), kafka.Offset(n[2])})
	}
	return g, nil
}
