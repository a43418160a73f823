package transit

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/cursor"
	"chronik/internal/remote/bucket"
)

// Frame types, beside those of package replication; see format-transit.md. Numbers
// are little-endian.
const (
	frameDecline   byte = 64 // follower to leader
	frameReference byte = 65 // leader to follower
)

const (
	listedFrameSize = 1 + 4 + 4
	listedSpanSize  = 4 + 4
	// rangeMax is above the largest object, which has a single frame of the largest size.
	rangeMax = 256 << 20
	// reasonMax limits the text of a Decline frame, in bytes.
	reasonMax = 1000
)

// reference tells a follower where its parcel is: in a range of an object, which ends with the
// listing of the parcel's frames.
type reference struct {
	offset, length uint32
	listing        uint32 // its position in the range
	crc            uint32 // of the range
	millis         uint32 // the time limit of the download
	name           string // the object's key, without the cluster's prefix
}

func (m *reference) appendTo(b []byte) []byte {
	for _, n := range []uint32{m.offset, m.length, m.listing, m.crc, m.millis} {
		b = binary.LittleEndian.AppendUint32(b, n)
	}
	return append(b, m.name...)
}

func decodeReference(b []byte) (*reference, error) {
	c := cursor.LittleEndian(b)
	m := &reference{offset: c.Uint32(), length: c.Uint32(), listing: c.Uint32(), crc: c.Uint32(), millis: c.Uint32()}
	m.name = string(c.Rest())
	if c.Err() != nil || m.length > rangeMax || m.listing >= m.length || bucket.CheckKey(m.name) != nil {
		return nil, fmt.Errorf("invalid Reference frame of %d bytes", len(b))
	}
	return m, nil
}

// list appends the listing of a parcel to the object, and returns the reference to the parcel.
func (o *object) list(p *parcel, name string) *reference {
	b := o.content
	from, listing := min(p.from, len(b)), len(b)
	for _, f := range p.frames {
		b = binary.LittleEndian.AppendUint32(append(b, f.typ), uint32(len(f.head)))
		b = binary.LittleEndian.AppendUint32(append(b, f.head...), uint32(len(f.spans)))
		for _, s := range f.spans {
			b = binary.LittleEndian.AppendUint32(b, uint32(s.position)-uint32(from))
			b = binary.LittleEndian.AppendUint32(b, uint32(s.length))
		}
	}
	o.content = b
	return &reference{
		offset: uint32(from), length: uint32(len(b) - from), listing: uint32(listing - from),
		crc: crc32c.Sum(b[from:]), name: name,
	}
}

var errDamaged = errors.New("the object does not have the bytes that the leader has written")

// frames checks the downloaded range of a reference, and returns its frames, which point into it.
func (m *reference) frames(content []byte) (frames []frame, err error) {
	if crc32c.Sum(content) != m.crc {
		return nil, errDamaged
	}
	c := cursor.LittleEndian(content[m.listing:])
	for c.Len() > 0 && c.Err() == nil {
		f := frame{typ: c.Uint8()}
		f.head = c.Bytes(c.Count(uint64(c.Uint32()), 1))
		f.spans = make([]span, c.Count(uint64(c.Uint32()), listedSpanSize))
		for i := range f.spans {
			position, length := c.Uint32(), c.Uint32()
			f.spans[i], f.bytes = span{int32(position), int32(length)}, f.bytes+int(length)
			c.Require(uint64(position)+uint64(length) <= uint64(m.listing) && f.bytes <= rangeMax)
		}
		frames = append(frames, f)
	}
	if c.Err() != nil {
		return nil, errDamaged
	}
	return frames, nil
}

// decline asks the leader to send frames instead of references for a time.
type decline struct {
	pause  time.Duration
	reason string
}

func (m decline) appendTo(b []byte) []byte {
	b = binary.LittleEndian.AppendUint64(b, uint64(m.pause.Milliseconds()))
	return append(b, m.reason[:min(len(m.reason), reasonMax)]...)
}

func decodeDecline(b []byte) (decline, error) {
	c := cursor.LittleEndian(b)
	millis := c.Int64()
	if c.Err() != nil || millis < 0 || millis > forever.Milliseconds() || c.Len() > reasonMax {
		return decline{}, fmt.Errorf("invalid Decline frame of %d bytes", len(b))
	}
	return decline{time.Duration(millis) * time.Millisecond, string(c.Rest())}, nil
}

// forever is the pause of a follower without a bucket.
const forever = 100 * 365 * 24 * time.Hour
