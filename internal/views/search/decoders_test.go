package search

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"

	"chronik/internal/base/record"
	display "chronik/internal/base/record/decoder"
)

// Whatever a list shows for a binary key, value or header finds it, without and with an index.
func TestShownNumbersAreFound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOrdered(t, RegistryEmpty)
		random := rand.New(rand.NewPCG(1, 2))
		b := record.NewBuilder()
		shown := map[string]display.Name{
			"0": display.Int32, "65": display.Int64, "-77": display.Int64, "12.5": display.Float64,
			"123e4567-e89b-42d3-a456-426614174000": display.UUID,
		}
		shown["700000000"], shown["-123456"] = display.Int32, display.Int32 // too large for a guess
		for bits := 10; bits < 63; bits++ {
			shown[fmt.Sprint(1<<bits+random.Int64N(1<<bits))] = display.Int64
		}
		for text, name := range shown {
			data, _ := name.Encode(text)
			b.Add(1, data, data, record.Header{Key: "h", Value: data})
		}
		b.Add(1, []byte{1, 2}, nil)
		o.logs[0].append(b, &o.codecs)
		for range 2 {
			for text := range shown {
				for _, field := range []string{"key=", "value=", "header.h="} {
					o.find(field+text, 1)
				}
			}
			o.find("65", 1)
			o.find("NOT key=65", len(shown))
			o.find("key=258", 0)
			o.find(`key="01 02"`, 1)
			for query, name := range map[string]display.Name{"key=258": display.Int16, `key="01 02"`: display.Hex} {
				if res := o.within(Search{Query: query, Since: NoTime, Limit: 9, Decoders: Decoders{Key: name}}); len(res.Records) != 1 {
					t.Errorf("%s as %s: %d records", query, name, len(res.Records))
				}
			}
			o.index()
			o.wantIndexed()
		}
	})
}

func TestRangeOfBinaryNumbersGetsHint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOrdered(t, RegistryEmpty)
		for query, want := range map[string]int{"key:>5": 1, "key:47*": 1, "key:47": 0, "amount:>5": 0, "value:>5": 0, "time*": 0} {
			res := o.within(Search{Query: query, Since: NoTime, Limit: 9, Decoders: Decoders{Key: display.Int64}})
			if len(res.Hints) != want {
				t.Errorf("%s: hints %q, want %d", query, res.Hints, want)
			}
		}
	})
}

// The index has the bytes of a key that could be a number, so it must not rule the key out.
func TestChosenSchemaOverridesTheIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOrdered(t, RegistryEmpty)
		o.registry.register(1, orderSchema("id"))
		b := record.NewBuilder()
		b.Add(1, framed(1, 10001), nil)
		o.logs[0].append(b, &o.codecs)
		o.index()
		o.wantIndexed()
		o.find("key.id=10001", 0)
		if res := o.within(Search{Query: "key.id=10001", Since: NoTime, Limit: 9, Decoders: Decoders{Key: display.Registry}}); len(res.Records) != 1 {
			t.Errorf("%d records", len(res.Records))
		}
	})
}
