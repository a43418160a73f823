package index

import (
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"

	"chronik/internal/base/record"
	"chronik/internal/views/search/text"
)

func sample(r *rand.Rand, i int) []byte {
	levels := []string{"info", "info", "info", "warn", "error"}
	words := []string{"payment", "order", "accepted", "rejected", "timeout", "while", "connecting", "to", "gateway", "retry", "customer", "shipped"}
	return fmt.Appendf(nil, `{"time":"2026-12-24T%02d:%02d:%02d.%03dZ","level":"%s","customer":%d,"order":"o-%d","amount":%d.%02d,"region":"eu-%d","message":"%s %s %s %s %s after %d ms"}`,
		i/3600000%24, i/60000%60, i/1000%60, i%1000, levels[r.IntN(5)], r.IntN(100000), 10000000+i, r.IntN(500), r.IntN(100), r.IntN(4),
		words[r.IntN(12)], words[r.IntN(12)], words[r.IntN(12)], words[r.IntN(12)], words[r.IntN(12)], r.IntN(2000))
}

// cpuTime is the processor time of the process in nanoseconds, which other programs hardly change.
func cpuTime() int64 {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return u.Utime.Nano() + u.Stime.Nano()
}

func BenchmarkFilter(b *testing.B) {
	r := rand.New(rand.NewPCG(1, 2))
	var all []record.View
	for i := range 20000 {
		all = append(all, record.View{Key: fmt.Appendf(nil, "%d", i%1000), Value: sample(r, i)})
	}
	var s text.Splitter
	f, blocks, n := new(Filter), 1, 0
	start := cpuTime()
	for b.Loop() {
		s.Split(&all[n%len(all)])
		f.Add(&s)
		if f.full() {
			*f = Filter{}
			blocks++
		}
		n++
	}
	b.ReportMetric(float64(cpuTime()-start)/float64(n), "cpu-ns/op")
	b.ReportMetric(float64(n)/float64(blocks), "records/block")
}
