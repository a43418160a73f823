package serde

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/record"
	"chronik/internal/coord/schemas/schema"
)

type registryFunc func(ID) (*schema.Source, error)

func (f registryFunc) Schema(_ context.Context, id ID) (*schema.Source, error) { return f(id) }

// The cases are those of Confluent's deserializers.
func TestUnframe(t *testing.T) {
	const value, guid, null = "\x00\x00\x00\x00\x07\x00ab", "\x010123456789abcdef", "null"
	const inPrefix, inHeader = "7 \x00 ab", "30313233-3435-3637-3839-616263646566 \x02\x04 " + value
	for _, tc := range []struct {
		headers []string
		want    string // ID, indexes and message
	}{
		{nil, inPrefix},
		{[]string{null}, inPrefix},
		{[]string{guid + "\x02\x04"}, inHeader},
		{[]string{"junk", guid + "\x02\x04", null}, inHeader},
		{[]string{"\x00\x00\x00\x00\x09\x02\x04"}, "9 \x02\x04 " + value},
		{[]string{""}, ""},
		{[]string{guid[:16]}, ""},
		{[]string{"\x00\x00\x00\x09"}, ""},
		{[]string{guid, "\x02" + guid[1:]}, ""},
	} {
		r := record.Record{Value: []byte(value), Headers: []record.Header{{Key: Key.Header(), Value: []byte(guid)}}}
		for _, text := range tc.headers {
			h := record.Header{Key: Value.Header()}
			if text != null {
				h.Value = []byte(text)
			}
			r.Headers = append(r.Headers, h)
		}
		check := func(f Frame, ok bool) {
			got := ""
			if indexes, message := f.Message(); ok {
				got = f.ID.String() + " " + string(indexes) + " " + string(message)
			}
			if got != tc.want || ok && f.MaybeNumber() != (got == inPrefix) {
				t.Errorf("headers %q: got %q, want %q; may be a number: %v", tc.headers, got, tc.want, f.MaybeNumber())
			}
		}
		check(Unframe(&r, Value))
		b := record.NewBuilder()
		b.Add(0, nil, r.Value, r.Headers...)
		batch := record.Batch(b.Build())
		var v record.View
		if c := batch.Cursor(batch.Records()); !c.Next() || !c.View(&v) {
			t.Fatal("the batch has no record")
		}
		check(UnframeView(&v, Value))
	}
}

func TestCacheRemembersOnlyAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		requests, away := 0, errors.New("away")
		c := NewCodec(registryFunc(func(id ID) (*schema.Source, error) {
			requests++
			time.Sleep(time.Second)
			return &schema.Source{Text: []string{`"int"`, "", "", "?"}[id.Number]}, []error{nil, ErrNotFound, away, nil}[id.Number]
		}), clock.System{}, time.Minute)
		for number, tc := range []struct {
			err        error
			now, later int
		}{{nil, 1, 1}, {ErrNotFound, 1, 2}, {away, 3, 4}, {ErrUnreadable, 1, 2}} {
			requests = 0
			get := func() {
				if _, err := c.Get(t.Context(), ID{Number: uint32(number)}); !errors.Is(err, tc.err) {
					t.Errorf("%v, want %v", err, tc.err)
				}
			}
			var group sync.WaitGroup
			for range 3 {
				group.Go(get)
			}
			group.Wait()
			now := requests
			time.Sleep(time.Minute)
			if get(); now != tc.now || requests != tc.later {
				t.Errorf("%v: %d requests, then %d; want %d, %d", tc.err, now, requests, tc.now, tc.later)
			}
		}
	})
}

func TestCacheBoundsTexts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		large := &schema.Source{Text: strings.Repeat(" ", schema.TextBytesMax)}
		c := NewCache(registryFunc(func(ID) (*schema.Source, error) { return large, nil }),
			func(*schema.Source) (int, error) { return 0, nil }, clock.System{}, 0)
		for i := range uint32(100) {
			_, err := c.Get(t.Context(), ID{Number: i})
			if _, first := c.Peek(ID{}); err != nil || first != nil {
				t.Fatalf("after %d schemas: %v; the one in use: %v", i, err, first)
			}
		}
		if want := CacheTextBytesMax / schema.TextBytesMax; c.Len() != want {
			t.Errorf("%d schemas, want %d", c.Len(), want)
		}
	})
}

func TestCanonicalTextStaysWithinTheLimit(t *testing.T) {
	text := `{"type":"int","p":[` + strings.Repeat("1e6,", schema.TextBytesMax/9) + `0]}`
	if _, err := Parse(&schema.Source{Text: text}); !errors.Is(err, schema.ErrLimit) {
		t.Errorf("got %v, want a limit", err)
	}
}
