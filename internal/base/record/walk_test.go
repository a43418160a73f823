package record

import (
	"bytes"
	"errors"
	"io"
	"math"
	"math/rand/v2"
	"reflect"
	"testing"

	"chronik/internal/base/kafka"
)

// randomBatch returns a batch whose lengths and deltas take one to three bytes or more. Some of its
// records are larger than a stream's window.
func randomBatch(t testing.TB, rng *rand.Rand, c *Codecs, codec Codec) Batch {
	t.Helper()
	field := func() []byte {
		switch kind := rng.IntN(400); {
		case kind == 0:
			return bytes.Repeat([]byte{byte(rng.Uint32())}, rng.IntN(2*streamWindow))
		case kind < 80:
			return nil
		}
		return bytes.Repeat([]byte{byte(rng.IntN(4))}, rng.IntN(1<<rng.IntN(9)))
	}
	b := NewBuilder()
	b.Codec = codec
	for range 1 + rng.IntN(1<<rng.IntN(10)) {
		var headers []Header
		for rng.IntN(4) == 0 {
			headers = append(headers, Header{string(field()), field()})
		}
		b.Add(rng.Int64N(1<<rng.IntN(41)), field(), field(), headers...)
	}
	batch, err := b.AppendTo(nil, c)
	if err != nil {
		t.Fatal(err)
	}
	return batch
}

// mutilate returns a copy of data with one change.
func mutilate(rng *rand.Rand, data []byte) []byte {
	data = bytes.Clone(data)
	if len(data) == 0 {
		return data
	}
	at := rng.IntN(len(data))
	switch rng.IntN(6) {
	case 0:
		return data[:at]
	case 1:
		return append(data, byte(rng.IntN(3)))
	case 2:
		return append(data[:at], data[at+1:]...)
	case 3:
		data[at] ^= 1 << rng.IntN(8)
	default:
		data[at] = []byte{0, 1, 2, 0x7f, 0x80, 0xff}[rng.IntN(6)]
	}
	return data
}

// pieces is a reader that returns at most size bytes at a time.
type pieces struct {
	io.Reader
	size int
}

func (p pieces) Read(b []byte) (int, error) { return p.Reader.Read(b[:min(len(b), p.size)]) }

func streamOf(data []byte, size int) *stream {
	return &stream{r: pieces{bytes.NewReader(data), size}, buf: make([]byte, streamWindow)}
}

// walkFields is the plain walk: it reads every record field by field.
func (w *walker) walkFields(s *stream) error {
	w.max = NoTimestamp
	for i := range w.count {
		if err := w.walkCrossing(s, i); err != nil {
			return err
		}
	}
	if s.more() {
		return kafka.ErrInvalidRecord
	}
	return nil
}

// The result of a walk does not depend on where the windows end, whether the records are valid or
// not.
func TestWalksAgree(t *testing.T) {
	type result struct {
		malformed bool
		max       int64
		verdict   error
		inspected []string
	}
	var malformed, refused, accepted int
	for seed := range uint64(1500) {
		rng := rand.New(rand.NewPCG(seed, 0))
		b := randomBatch(t, rng, nil, None)
		data := b.Records()
		for range rng.IntN(3) {
			data = mutilate(rng, data)
		}
		rules := walker{sizeMax: math.MaxInt32, count: b.Count(), base: b.BaseTimestamp(), needKeys: rng.IntN(4) == 0, high: 1 << (36 + rng.IntN(20))}
		if rng.IntN(10) == 0 {
			rules.count += rng.Int32N(3) - 1
		}
		inspects := rng.IntN(2) == 0
		run := func(walk func(*walker) error) result {
			w := rules
			inspector := &exempting{exempt: Exempt{prefixes("\x01"), prefixes("\x02\x02")}}
			if inspects {
				w.inspector = inspector
			}
			if err := walk(&w); err != nil {
				if !errors.Is(err, kafka.ErrInvalidRecord) {
					t.Fatalf("seed %d: %v, want INVALID_RECORD", seed, err)
				}
				return result{malformed: true}
			}
			return result{max: w.max, verdict: w.verdict(), inspected: inspector.values}
		}
		want := run(func(w *walker) error { return w.walkFields(streamOf(data, streamWindow)) })
		if got := run(func(w *walker) error { return w.walk(data) }); !reflect.DeepEqual(got, want) {
			t.Fatalf("seed %d, uncompressed: got %.40v, want %.40v", seed, got, want)
		}
		for _, size := range []int{1 + rng.IntN(16), 1 + rng.IntN(1000), streamWindow} {
			if got := run(func(w *walker) error { return w.walkStream(streamOf(data, size)) }); !reflect.DeepEqual(got, want) {
				t.Fatalf("seed %d, in pieces of %d bytes: got %.40v, want %.40v", seed, size, got, want)
			}
		}
		switch {
		case want.malformed:
			malformed++
		case want.verdict != nil:
			refused++
		default:
			accepted++
		}
	}
	if min(malformed, refused, accepted) < 100 {
		t.Errorf("too few cases of a kind: %d malformed, %d refused, %d accepted", malformed, refused, accepted)
	}
}
