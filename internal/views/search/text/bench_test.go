package text

import (
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"

	"chronik/internal/base/record"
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

func BenchmarkSplit(b *testing.B) {
	r := rand.New(rand.NewPCG(1, 2))
	var all []record.View
	size := 0
	for i := range 10000 {
		v := sample(r, i)
		size += len(v)
		all = append(all, record.View{Key: fmt.Appendf(nil, "%d", i%1000), Value: v})
	}
	b.Log(size/len(all), string(all[0].Value))
	var s Splitter
	start := cpuTime()
	n := 0
	for b.Loop() {
		s.Split(&all[n%len(all)])
		n++
	}
	b.ReportMetric(float64(cpuTime()-start)/float64(n), "cpu-ns/op")
}

// BenchmarkReference does work that does not change, because the speed of the machine does.
func BenchmarkReference(b *testing.B) {
	data := sample(rand.New(rand.NewPCG(1, 2)), 1)
	start, n, sum := cpuTime(), 0, 0
	for b.Loop() {
		for _, c := range data {
			sum = sum*31 + int(c)
		}
		n++
	}
	b.ReportMetric(float64(cpuTime()-start)/float64(n), "cpu-ns/op")
}
