package record

import (
	"bytes"
	"errors"
	"math"
	"math/rand/v2"
	"testing"

	"chronik/internal/base/kafka"
)

// searchRecords is the plain search, which decodes whole records.
func searchRecords(c *Codecs, b Batch, millis int64, from kafka.Offset) (kafka.TimestampOffset, bool, error) {
	for r, err := range c.Records(b, 0) {
		if err != nil {
			return kafka.TimestampOffset{}, false, err
		}
		if r.Timestamp >= millis && r.Offset >= from {
			return kafka.TimestampOffset{Timestamp: r.Timestamp, Offset: r.Offset, LeaderEpoch: b.LeaderEpoch()}, true, nil
		}
	}
	return kafka.TimestampOffset{}, false, nil
}

// withRecords returns a batch with the header of b and these uncompressed records.
func withRecords(t *testing.T, c *Codecs, b Batch, codec Codec, records []byte) Batch {
	t.Helper()
	out, err := c.Compress(bytes.Clone(b[:HeaderSize]), codec, records)
	if err != nil {
		t.Fatal(err)
	}
	return change(out, func(b Batch) { b[offAttributes+1] |= byte(codec) })
}

// Search finds what the plain search finds. It skips keys, values and headers, so it may get past a
// mutilated record at which the plain search fails.
func TestSearchAgreesWithRecords(t *testing.T) {
	var c Codecs
	var hits, misses, failures int
	for seed := range uint64(1000) {
		rng := rand.New(rand.NewPCG(seed, 0))
		b := randomBatch(t, rng, nil, None)
		b.SetBaseOffset(kafka.Offset(rng.IntN(1000)))
		if rng.IntN(10) == 0 {
			b.SetMaxTimestamp(LogAppendTime, rng.Int64N(1<<40))
		}
		records := b.Records()
		if rng.IntN(2) == 0 {
			records = mutilate(rng, records)
		}
		b = withRecords(t, &c, b, codecs[rng.IntN(len(codecs))], records)
		for _, millis := range []int64{0, rng.Int64N(1 << rng.IntN(41)), b.MaxTimestamp(), b.MaxTimestamp() + 1} {
			from := b.BaseOffset() + kafka.Offset(rng.Int32N(2*b.Count())-b.Count())
			want, wantOK, wantErr := searchRecords(&c, b, millis, from)
			got, ok, err := c.Search(b, millis, from)
			switch {
			case wantErr != nil && errors.Is(err, kafka.ErrInvalidRecord):
				failures++
			case err != nil, wantErr == nil && (got != want || ok != wantOK):
				t.Fatalf("seed %d, %s, time %d from offset %d: got %v, %v, %v; want %v, %v, %v",
					seed, b.Codec(), millis, from, got, ok, err, want, wantOK, wantErr)
			case ok:
				hits++
			default:
				misses++
			}
		}
	}
	if min(hits, misses, failures) < 100 {
		t.Errorf("too few cases of a kind: %d hits, %d misses, %d failures", hits, misses, failures)
	}
}

func TestNewest(t *testing.T) {
	c := new(Codecs)
	for _, codec := range codecs {
		for want, timestamps := range map[int][]int64{1: {5, 9, 3, 9}, 0: {math.MaxInt64, 7}, -1: {NoTimestamp}} {
			b := NewBuilder()
			b.Codec, b.BaseOffset = codec, 100
			for _, timestamp := range timestamps {
				b.Add(timestamp, nil, nil)
			}
			batch, err := b.AppendTo(nil, c)
			if err != nil {
				t.Fatal(err)
			}
			got, ok, err := c.Newest(batch)
			if err != nil || ok != (want >= 0) || ok && (int(got.Offset) != 100+want || got.Timestamp != timestamps[want]) {
				t.Errorf("%s, timestamps %v: %+v, %v, %v", codec, timestamps, got, ok, err)
			}
		}
	}
}

// A search must not conclude that a batch has no match unless it has seen all records.
func TestSearchOfIncompleteBatches(t *testing.T) {
	var c Codecs
	plain := batchOf(t, None, 3, 20)
	for _, codec := range codecs {
		whole := withRecords(t, &c, plain, codec, plain.Records())
		broken := []Batch{change(whole, put32(offCount, 2)), change(whole, put32(offCount, 4))}
		for n := range len(plain.Records()) {
			broken = append(broken, withRecords(t, &c, plain, codec, plain.Records()[:n]))
		}
		broken = append(broken, change(whole[:len(whole)-1], func(Batch) {}))
		for i, b := range broken {
			if _, ok, err := c.Search(b, math.MaxInt64, 0); ok || !errors.Is(err, kafka.ErrInvalidRecord) {
				t.Errorf("%s, case %d: found is %v, error %v; want INVALID_RECORD", codec, i, ok, err)
			}
		}
	}
}
