package records

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/node/http/api"
)

// smallNode returns a source of readers that share a node with a memory limit of 128 MiB.
func (c *cluster) smallNode() func() *Reader {
	c.codecs = record.NewCodecs(128 << 20)
	first := c.reader()
	first.o.Memory = 128 << 20
	return func() *Reader { return first.Service.Reader(first.topic) }
}

// waysToRead each read up to want records from the start of a topic, and return how many they got.
var waysToRead = map[string]func(ctx context.Context, r *Reader, g *Range, want int) (int, error){
	"page": readPage,
	"page, newest first": func(ctx context.Context, r *Reader, g *Range, want int) (int, error) {
		g.Newest = true
		return readPage(ctx, r, g, want)
	},
	"each": func(ctx context.Context, r *Reader, g *Range, _ int) (got int, err error) {
		err = r.Each(ctx, g, func(int32, *record.View) bool { got++; return true })
		return got, err
	},
	"one": func(ctx context.Context, r *Reader, g *Range, want int) (got int, err error) {
		defer r.Release()
		for i := 0; i < want && err == nil; i++ {
			err = r.One(ctx, int32(i%len(g.Spans)), kafka.Offset(i/len(g.Spans)), func(*record.View) { got++ })
		}
		return got, err
	},
	"stream": func(ctx context.Context, r *Reader, g *Range, want int) (got int, err error) {
		err = r.Follow(ctx, g, 0, func(e *api.RecordsEvent, _ string) error {
			if got += len(e.Records); got >= want {
				return errEnough
			}
			return nil
		})
		if err == errEnough {
			err = nil
		}
		return got, err
	},
}

var errEnough = errors.New("the test has all records")

func readPage(ctx context.Context, r *Reader, g *Range, _ int) (int, error) {
	defer r.Release()
	page, err := r.Page(ctx, g, roomy)
	if err != nil {
		return 0, err
	}
	if text := page.Partitions[0].Error; text != "" {
		err = errors.New(text)
	}
	return len(page.Records), err
}

func TestLargeRecordsTakeTurns(t *testing.T) {
	for name, read := range waysToRead {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 2)
			reader := c.smallNode()
			for p := range int32(2) {
				c.add(p, record.Snappy, 0, 10, 1)
				c.add(p, record.Snappy, 0, 3<<20, 2, 3)
			}
			slow, cutting := reader(), reader()
			if err := slow.One(t.Context(), 0, 1, func(*record.View) {}); err != nil {
				t.Fatal(err)
			}
			cutting.Cut = 100
			if got, err := read(t.Context(), cutting, c.whole(false), 6); got != 6 || err != nil {
				t.Errorf("%s with cut: %d records, %v", name, got, err)
			}
			began := time.Now()
			time.AfterFunc(time.Minute, slow.Release)
			if got, err := read(t.Context(), reader(), c.whole(false), 6); got != 6 || err != nil || time.Since(began) < time.Minute {
				t.Errorf("%s: %d records after %v, %v; want 6 after the slow reader", name, got, time.Since(began), err)
			}
			if slow.turns.Used() != 0 {
				t.Errorf("%s keeps the turn", name)
			}
			time.Sleep(time.Minute)
		})
	}
}

func TestRecordTooLargeForTheNode(t *testing.T) {
	manyHeaders := record.NewBuilder()
	manyHeaders.Add(2, nil, nil, make([]record.Header, 400_000)...)
	for name, read := range waysToRead {
		synctest.Test(t, func(t *testing.T) {
			for _, headers := range []bool{false, true} {
				c := newCluster(t, 1)
				reader := c.smallNode()
				if headers {
					c.logs[0].append(manyHeaders.Build())
				} else {
					c.add(0, record.Snappy, 0, 9<<20, 2)
				}
				if got, err := read(t.Context(), reader(), c.whole(false), 1); got != 0 || err == nil || !strings.Contains(err.Error(), "the 8 MiB") {
					t.Errorf("%s, headers %v: %d records, %v", name, headers, got, err)
				}
				cutting, inPlace := reader(), reader()
				cutting.Cut, inPlace.InPlace = 100, true
				if got, err := read(t.Context(), cutting, c.whole(false), 1); got != 1 || err != nil {
					t.Errorf("%s with cut: %d records, %v", name, got, err)
				}
				if err := inPlace.One(t.Context(), 0, 0, func(*record.View) {}); err != nil {
					t.Errorf("without a copy: %v", err)
				}
			}
		})
	}
}
