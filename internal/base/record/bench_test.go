package record

import (
	"fmt"
	"math/rand/v2"
	"testing"
)

func BenchmarkValidate(b *testing.B) {
	for _, s := range []struct{ n, size int }{{1, 1024}, {100, 1024}, {870, 1024}, {8700, 100}} {
		for _, codec := range codecs {
			if codec != None && s.n != 870 {
				continue
			}
			b.Run(fmt.Sprintf("%s/%dx%d", codec, s.n, s.size), func(b *testing.B) {
				c, l := new(Codecs), limits()
				batch := batchOf(b, codec, s.n, s.size)
				b.SetBytes(int64(s.n * s.size))
				b.ReportAllocs()
				for b.Loop() {
					if _, err := c.Validate(batch, l); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}

// BenchmarkValidateJSON has records that compress as those of applications do, in batches of the
// sizes that Java's producer and franz-go send by default.
func BenchmarkValidateJSON(b *testing.B) {
	for _, records := range []int{100, 2500} {
		for _, codec := range codecs {
			b.Run(fmt.Sprintf("%s/%d", codec, records), func(b *testing.B) {
				c := new(Codecs)
				rng := rand.New(rand.NewPCG(1, 2))
				builder := NewBuilder()
				builder.Codec = codec
				for i := range records {
					builder.Add(1000, nil, fmt.Appendf(nil, `{"id":%d,"user":"u-%d","state":"shipped","currency":"EUR",`+
						`"lines":[{"article":"%x","price":%.2f}],"trace":"%x%x","to":{"city":"Lisbon","street":"%d Harbour Road"}}`,
						i, rng.IntN(1e5), rng.Uint32(), 100*rng.Float64(), rng.Uint64(), rng.Uint64(), rng.IntN(999)))
				}
				batch, err := builder.AppendTo(nil, c)
				if err != nil {
					b.Fatal(err)
				}
				l := limits()
				b.ReportAllocs()
				for b.Loop() {
					if _, err := c.Validate(batch, l); err != nil {
						b.Fatal(err)
					}
				}
				b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*records), "ns/record")
			})
		}
	}
}
