package transit

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/record"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/replication"
)

// batch returns a batch of n bytes, as far as this package can tell. Batches with the same offset
// and size have the same header.
func batch(offset, n int, fill byte) []byte {
	b := bytes.Repeat([]byte{fill}, n)
	clear(b[:record.HeaderSize])
	binary.BigEndian.PutUint64(b, uint64(offset))
	binary.BigEndian.PutUint32(b[8:], uint32(n-record.LogOverhead))
	b[16] = 2
	return b
}

// The types of two frames of package replication.
const typeAppend, typeMove = 18, 21

// appendOf returns an Append frame.
func appendOf(session byte, batches ...[]byte) peer.Frame {
	head := make([]byte, 36)
	head[0] = session
	return peer.Frame{Type: typeAppend, Body: append(head, bytes.Join(batches, nil)...)}
}

func parcelOf(o *object, frames ...peer.Frame) *parcel {
	p := &parcel{object: o, runs: map[replication.Run]int{}, from: math.MaxInt}
	for _, f := range frames {
		p.add(f.Type, replication.LoadOf(f))
	}
	return p
}

func wantFrames(t *testing.T, o *object, m *reference, want ...peer.Frame) {
	t.Helper()
	m, err := decodeReference(m.appendTo(nil))
	if err != nil {
		t.Fatal(err)
	}
	content := o.content[m.offset:][:m.length]
	frames, err := m.frames(content)
	if err != nil || len(frames) != len(want) {
		t.Fatalf("%d frames, want %d: %v", len(frames), len(want), err)
	}
	for i, f := range frames {
		if f.typ != want[i].Type || !bytes.Equal(f.appendBody(nil, content), want[i].Body) {
			t.Errorf("frame %d differs", i)
		}
	}
}

func TestBatchesAreUploadedOnce(t *testing.T) {
	a, b, c, other := batch(0, 100, 'a'), batch(1, 200, 'b'), batch(2, 300, 'c'), batch(0, 400, 'o')
	o := &object{places: map[batchKey]int32{}}
	first := parcelOf(o, appendOf(1, a), appendOf(2, other), appendOf(1, b, c))
	second := parcelOf(o, appendOf(7, b), appendOf(7, c))
	size := o.size()
	if len(o.content) != 1000 {
		t.Errorf("the object has %d bytes of batches", len(o.content))
	}
	m1, m2 := o.list(first, "n"), o.list(second, "n")
	if len(o.content) != size || m2.offset != 500 {
		t.Errorf("the object has %d bytes, %d were expected; the second range begins at %d", len(o.content), size, m2.offset)
	}
	wantFrames(t, o, m1, appendOf(1, a, b, c), appendOf(2, other))
	wantFrames(t, o, m2, appendOf(7, b, c))
}

func TestEqualHeadersAreNotEqualBatches(t *testing.T) {
	frames := []peer.Frame{appendOf(1, batch(0, 100, 'a')), appendOf(2, batch(0, 100, 'b')), appendOf(3, batch(0, 100, 'a'))}
	o := &object{places: map[batchKey]int32{}}
	wantFrames(t, o, o.list(parcelOf(o, frames...), "n"), frames...)
}

func TestFramesThatAreNotJoined(t *testing.T) {
	later := appendOf(1, batch(1, 100, 'b'))
	later.Body[28] = 1
	for name, frames := range map[string][]peer.Frame{
		"another frame is between them": {appendOf(1, batch(0, 100, 'a')), {Type: typeMove, Body: []byte("move")}, appendOf(1, batch(1, 100, 'b'))},
		"the log start has moved":       {appendOf(1, batch(0, 100, 'a')), later},
		"they are too large":            {appendOf(1, batch(0, joinedMax-99, 'a')), appendOf(1, batch(1, 100, 'b'))},
	} {
		t.Run(name, func(t *testing.T) {
			o := &object{places: map[batchKey]int32{}}
			wantFrames(t, o, o.list(parcelOf(o, frames...), "n"), frames...)
		})
	}
}

func TestDamageIsFound(t *testing.T) {
	o := &object{places: map[batchKey]int32{}}
	m := o.list(parcelOf(o, appendOf(1, batch(0, 100, 'a')), appendOf(2, batch(1, 100, 'b'))), "n")
	rng := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		content := bytes.Clone(o.content)
		content[rng.IntN(len(content))] ^= 1 << rng.IntN(8)
		if _, err := m.frames(content); err == nil {
			t.Fatal("a changed object was accepted")
		}
		forged := *m // even with a matching checksum, a listing points only into its range
		forged.crc = crc32c.Sum(content)
		frames, _ := forged.frames(content)
		for _, f := range frames {
			f.appendBody(nil, content[:m.listing:m.listing])
		}
	}
}

func TestFormats(t *testing.T) {
	o := &object{content: []byte("xyz")}
	p := &parcel{from: 1, frames: []frame{{typ: 18, head: []byte("h"), spans: []span{{1, 2}}}}}
	m := o.list(p, "n")
	m.crc, m.millis = 0xaabbccdd, 2000
	for name, c := range map[string]struct {
		got  []byte
		want string
	}{
		"object":       {o.content, "78797a" + "12" + "01000000" + "68" + "01000000" + "00000000" + "02000000"},
		"64 Decline":   {decline{time.Second, "no"}.appendTo(nil), "e803000000000000" + "6e6f"},
		"65 Reference": {m.appendTo(nil), "01000000" + "14000000" + "02000000" + "ddccbbaa" + "d0070000" + "6e"},
	} {
		if got := hex.EncodeToString(c.got); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
	for _, name := range []string{"", "../other"} {
		m.name = name
		if _, err := decodeReference(m.appendTo(nil)); err == nil {
			t.Errorf("the name %q was accepted", name)
		}
	}
}
