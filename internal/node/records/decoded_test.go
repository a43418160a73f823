package records

import (
	"context"
	"encoding/binary"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/schema"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/node/http/api"
)

// nullsRegistry has one schema, in which an item takes no bytes, but 100 as JSON.
type nullsRegistry struct{}

func (nullsRegistry) CatchUp(context.Context) error                 { return nil }
func (nullsRegistry) Meaning(string, serde.ID) (schemas.GUID, bool) { return schemas.GUID{1}, true }

func (nullsRegistry) Schema(context.Context, serde.ID) (*schema.Source, error) {
	return &schema.Source{Type: schema.Avro, Text: `{"type":"array","items":{"type":"record","name":"Item","fields":` +
		`[{"name":"` + strings.Repeat("n", 90) + `","type":"null"}]}}`}, nil
}

// waysToDecode each return the records of a topic that has four.
var waysToDecode = map[string]func(ctx context.Context, r *Reader, g *Range) ([]api.Record, error){
	"page": func(ctx context.Context, r *Reader, g *Range) ([]api.Record, error) {
		page, err := r.Page(ctx, g, Limits{Records: 10, Bytes: 16 << 20})
		if err != nil {
			return nil, err
		}
		return page.Records, nil
	},
	"each": func(ctx context.Context, r *Reader, g *Range) (all []api.Record, err error) {
		err = r.Each(ctx, g, func(p int32, v *record.View) bool {
			described, ok := r.Describe(ctx, p, v)
			if ok {
				all = append(all, described)
			}
			return ok
		})
		return all, err
	},
	"one": func(ctx context.Context, r *Reader, _ *Range) (all []api.Record, err error) {
		all = make([]api.Record, 4)
		for i := 0; i < len(all) && err == nil; i++ {
			p := int32(i / 2)
			err = r.One(ctx, p, kafka.Offset(i%2), func(v *record.View) { all[i], _ = r.Describe(ctx, p, v) })
		}
		return all, err
	},
	"stream": func(ctx context.Context, r *Reader, g *Range) (all []api.Record, _ error) {
		_ = r.Follow(ctx, g, 0, func(e *api.RecordsEvent, _ string) error {
			if all = append(all, e.Records...); len(all) >= 4 {
				return errEnough
			}
			return nil
		})
		return all, nil
	},
}

func TestRecordsThatDecodeLargeTakeTurns(t *testing.T) {
	for name, read := range waysToDecode {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 2)
			for _, l := range c.logs {
				b := record.NewBuilder()
				for _, items := range []int64{1, 15_000} {
					b.Add(items, nil, append(binary.AppendVarint([]byte{0, 0, 0, 0, 1}, items), 0))
				}
				l.append(b.Build())
			}
			s := New(Options{Codecs: c.codecs, Clock: clock.System{}, Memory: 128 << 20,
				Registry: nullsRegistry{}, HasRegistry: func() bool { return true }})
			slow, cutting, whole := s.Reader(c.reader().topic), s.Reader(c.reader().topic), s.Reader(c.reader().topic)
			describe := func(v *record.View) { slow.Describe(t.Context(), 0, v) }
			if err := slow.One(t.Context(), 0, 1, describe); err != nil {
				t.Fatal(err)
			}
			began := time.Now()
			time.AfterFunc(time.Minute, slow.Release)
			cutting.Cut = 100
			got, err := read(t.Context(), cutting, c.whole(false))
			if len(got) != 4 || time.Since(began) >= time.Minute {
				t.Errorf("%s with cut: %d records after %v, %v", name, len(got), time.Since(began), err)
			}
			got, err = read(t.Context(), whole, c.whole(false))
			items := 0
			for _, r := range got {
				items += strings.Count(string(r.ValueJSON), "null")
			}
			if len(got) != 4 || items != 2*15_001 || err != nil || time.Since(began) < time.Minute {
				t.Errorf("%s: %d records with %d items after %v, %v", name, len(got), items, time.Since(began), err)
			}
			time.Sleep(time.Minute)
		})
	}
}
