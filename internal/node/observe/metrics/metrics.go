package metrics

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"

	"chronik/internal/base/contain"
)

// Collector adds the metrics of one feature to a scrape. It must not wait for long.
type Collector func(Samples)

// Describe implements [prometheus.Collector]. It describes no metrics in advance, because labels
// change with topics and connections.
func (c Collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements [prometheus.Collector]. The library calls it in a goroutine of its own.
func (c Collector) Collect(out chan<- prometheus.Metric) {
	if err := contain.Run(func() { c(Samples{out: out}) }); err != nil {
		out <- prometheus.NewInvalidMetric(prometheus.NewInvalidDesc(err), err)
	}
}

// Samples receives the samples of one scrape. Labels are name, value, name, value, and so on.
type Samples struct {
	out     chan<- prometheus.Metric
	streams *[]stream // nil if the format of the response cannot be streamed
}

// Truth returns the value of a gauge that is 1 while a condition holds, else 0.
func Truth(is bool) int64 {
	if is {
		return 1
	}
	return 0
}

// Foreign adds a counter or a gauge whose name is not chronik's own, such as a client's metric.
func (s Samples) Foreign(counter bool, name, help string, value float64, labels []string) {
	kind := prometheus.GaugeValue
	if counter {
		kind = prometheus.CounterValue
	}
	s.simple(kind, name, help, value, labels)
}

// Gauge adds a value that can rise and fall.
func (s Samples) Gauge(name, help string, value int64, labels ...string) {
	s.simple(prometheus.GaugeValue, name, help, float64(value), labels)
}

// Fraction is a gauge whose value is not an integer, such as seconds.
func (s Samples) Fraction(name, help string, value float64, labels ...string) {
	s.simple(prometheus.GaugeValue, name, help, value, labels)
}

// Counter adds a value that only rises.
func (s Samples) Counter(name, help string, value int64, labels ...string) {
	s.simple(prometheus.CounterValue, name, help, float64(value), labels)
}

// Seconds is a counter of time.
func (s Samples) Seconds(name, help string, value time.Duration, labels ...string) {
	s.simple(prometheus.CounterValue, name, help, value.Seconds(), labels)
}

func (s Samples) simple(kind prometheus.ValueType, name, help string, value float64, labels []string) {
	desc, values := describe(name, help, labels)
	m, err := prometheus.NewConstMetric(desc, kind, value, values...)
	s.send(desc, m, err)
}

// Histogram adds a histogram: bucket i counts values up to bounds[i], without the values of lower
// buckets; the last bucket has no bound.
func (s Samples) Histogram(name, help string, bounds []float64, buckets []int64, sum float64, labels ...string) {
	cumulative := make(map[float64]uint64, len(bounds))
	var count uint64
	for i, n := range buckets {
		count += uint64(n)
		if i < len(bounds) {
			cumulative[bounds[i]] = count
		}
	}
	desc, values := describe(name, help, labels)
	m, err := prometheus.NewConstHistogram(desc, count, sum, cumulative, values...)
	s.send(desc, m, err)
}

func (s Samples) send(desc *prometheus.Desc, m prometheus.Metric, err error) {
	if err != nil {
		m = prometheus.NewInvalidMetric(desc, err)
	}
	s.out <- m
}

func describe(name, help string, labels []string) (desc *prometheus.Desc, values []string) {
	var names []string
	for pair := range slices.Chunk(labels, 2) {
		names, values = append(names, pair[0]), append(values, labelValue(pair[1]))
	}
	return prometheus.NewDesc(name, help, names, nil), values
}

// labelMax is the length in bytes above which the value of a label is shortened. A group ID can
// have 32 KiB, and occurs in two series for each of its partitions.
const labelMax = 512

// labelValue turns a name that a client chose, which may contain any bytes, into the value of a
// label. Different names have different values: a byte that is not UTF-8 becomes U+FFFD and the
// byte in hexadecimal, as do the bytes of U+FFFD itself, and the end of a long name becomes U+FFFD,
// a tilde and a hash.
func labelValue(name string) string {
	if len(name) <= labelMax && !strings.ContainsRune(name, utf8.RuneError) {
		return name
	}
	var value []byte
	for rest := name; rest != ""; {
		if len(value) >= labelMax {
			hash := sha256.Sum256([]byte(name))
			return fmt.Sprintf("%s%c~%x", value, utf8.RuneError, hash[:16])
		}
		r, size := utf8.DecodeRuneInString(rest)
		if r == utf8.RuneError {
			value, size = fmt.Appendf(value, "%c%02X", r, rest[0]), 1
		} else {
			value = append(value, rest[:size]...)
		}
		rest = rest[size:]
	}
	return string(value)
}
