package validate

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/record"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/schema"
)

// everywhere is a registry in which each ID is in each subject.
type everywhere struct {
	schema schemas.Schema
	delay  time.Duration
	rounds []time.Time
}

func (r *everywhere) Resolve(subject string) string         { return subject }
func (r *everywhere) Belongs(string, int32) bool            { return true }
func (r *everywhere) BelongsGUID(string, schemas.GUID) bool { return true }

func (r *everywhere) Peek(string, int32, schemas.GUID) (schemas.Version, bool) {
	return schemas.Version{Schema: &r.schema}, true
}

func (r *everywhere) Source(v schemas.Version) (*schema.Source, error) {
	return &schema.Source{Type: v.Type, Text: v.Text}, nil
}

func (r *everywhere) CatchUp(ctx context.Context) error {
	r.rounds = append(r.rounds, time.Now())
	clock.Sleep(ctx, clock.System{}, r.delay)
	return ctx.Err()
}

func validatorOf(r Registry) *Validator { return New(r, clock.System{}, slog.New(slog.DiscardHandler)) }

// However many producers send unknown IDs, the rounds are spaced, and each producer gets a round
// that began after its request.
func TestRoundsAreSpaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &everywhere{delay: time.Millisecond}
		v, start := validatorOf(r), time.Now()
		var producers sync.WaitGroup
		for i := range 100 {
			producers.Go(func() {
				time.Sleep(time.Duration(i) * 100 * time.Microsecond)
				for time.Since(start) < time.Second {
					received := time.Now()
					if err := v.CatchUp(t.Context(), received); err != nil || time.Since(received) < r.delay {
						t.Errorf("error %v after %v, which is less than a round", err, time.Since(received))
						return
					}
				}
			})
		}
		producers.Wait()
		if most := int(time.Second/roundPause) + 3; len(r.rounds) > most {
			t.Errorf("%d rounds in a second, want at most %d", len(r.rounds), most)
		}
	})
}

// The requests that wait in a connection fail together, not one after the other.
func TestSilentRegistry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v, received := validatorOf(&everywhere{delay: time.Hour}), time.Now()
		time.Sleep(time.Millisecond)
		for range 5 {
			if v.CatchUp(t.Context(), received) == nil {
				t.Fatal("caught up with a silent registry")
			}
		}
		if waited := time.Since(received); waited >= 2*roundMax {
			t.Errorf("waited for %v", waited)
		}
	})
}

// counting counts the records that are not exempt.
type counting struct {
	*Batch
	calls int
}

func (c *counting) Inspect(key, value []byte, headers record.RawHeaders) (*record.Exempt, error) {
	c.calls++
	return c.Batch.Inspect(key, value, headers)
}

// inspect returns the number of calls for 1000 records that repeat the given ones.
func inspect(b *Batch, records ...record.Record) (calls int, err error) {
	builder, c := record.NewBuilder(), &counting{Batch: b}
	for i := range 1000 {
		r := records[i%len(records)]
		builder.Add(0, r.Key, r.Value, r.Headers...)
	}
	_, err = new(record.Codecs).Validate(builder.Build(), &record.Limits{
		MaxBatchBytes: math.MaxInt32, Codec: record.KeepCodec, TimestampType: record.LogAppendTime, Inspector: c,
	})
	return c.calls, err
}

// except is a registry without one subject.
type except struct {
	*everywhere
	subject string
}

func (r except) Belongs(subject string, _ int32) bool            { return subject != r.subject }
func (r except) BelongsGUID(subject string, _ schemas.GUID) bool { return subject != r.subject }

func TestEachIDIsInspectedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const text = `syntax = "proto3"; message A {} message B {} message C {}`
		v := validatorOf(except{&everywhere{schema: schemas.Schema{GUID: schemas.GUID{1}, Type: schema.Protobuf, Text: text}}, "C"})
		trace := record.Header{Key: "trace", Value: []byte("1")}
		prefixed := func(indexes string) record.Record {
			return record.Record{Value: []byte("\x00\x00\x00\x00\x01" + indexes + "abc"), Headers: []record.Header{trace}}
		}
		inHeader := func(indexes string) record.Record {
			id := record.Header{Key: "__value_schema_id", Value: []byte("\x010123456789abcdef" + indexes)}
			return record.Record{Value: []byte("abc"), Headers: []record.Header{trace, id}}
		}
		const a, b, c = "\x00", "\x02\x02", "\x02\x04"
		for strategy, want := range map[config.SubjectStrategy]int{config.TopicName: 3, config.RecordName: 4, config.TopicRecordName: 4} {
			batch := v.Begin("t", &config.Validation{Value: config.SchemaRule{Check: config.CheckID, Strategy: strategy}}, 0)
			if calls, err := inspect(batch, prefixed(a), inHeader(a), prefixed(b), inHeader(b)); calls != want || err != nil {
				t.Errorf("strategy %d: %d calls, want %d; error %v", strategy, calls, want, err)
			}
			batch.End()
		}
		for _, frame := range []func(string) record.Record{prefixed, inHeader} {
			batch := v.Begin("t", &config.Validation{Value: config.SchemaRule{Check: config.CheckID, Strategy: config.RecordName}}, 0)
			if _, err := inspect(batch, frame(b), frame(c)); !strings.Contains(fmt.Sprint(err), "number 1: the value has") {
				t.Errorf("a message without a subject after one with the same ID: %v", err)
			}
			batch.End()
		}
	})
}

// The index 1 is Paid from Go, and Refunded from Java.
func TestRecordNameOfAMessageAfterAMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const text = `syntax = "proto3"; message E { map<string, string> m = 1; message Paid { string id = 1; } message Refunded { int32 n = 1; } }`
		const paid, refunded = "\x0a\x01x", "\x08\x07"
		for _, tc := range []struct {
			unregistered, payload string
			passes                bool
		}{{"E.Refunded", paid, true}, {"E.Paid", paid, false}, {"E.Paid", refunded, true}, {"E.Refunded", refunded, false}} {
			v := validatorOf(except{&everywhere{schema: schemas.Schema{GUID: schemas.GUID{1}, Type: schema.Protobuf, Text: text}}, tc.unregistered})
			batch := v.Begin("t", &config.Validation{Value: config.SchemaRule{Check: config.CheckPayload, Strategy: config.RecordName}}, 0)
			if _, err := inspect(batch, record.Record{Value: []byte("\x00\x00\x00\x00\x01\x04\x00\x02" + tc.payload)}); (err == nil) != tc.passes {
				t.Errorf("%q without the subject %s: %v", tc.payload, tc.unregistered, err)
			}
			batch.End()
		}
	})
}
