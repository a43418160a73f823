package httpapi

import (
	"crypto/sha256"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

func (s *Server) newMetrics() http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		collector(s.collect),
	)
	info := prometheus.NewGauge(prometheus.GaugeOpts{Name: "chronik_info", Help: "The version of the node; the value is 1.",
		ConstLabels: prometheus.Labels{"version": s.opts.Version}})
	info.Set(1)
	registry.MustRegister(info)
	// An invalid sample is left out, logged and counted in promhttp_metric_handler_errors_total.
	return promhttp.HandlerFor(registry, promhttp.HandlerOpts{
		MaxRequestsInFlight: 4, ErrorHandling: promhttp.ContinueOnError, Registry: registry,
		ErrorLog: slog.NewLogLogger(s.opts.Logger.Handler(), slog.LevelWarn),
	})
}

func (s *Server) getMetrics(w http.ResponseWriter, r *http.Request) { s.metrics().ServeHTTP(w, r) }

// collector describes no metrics in advance: labels change with topics and connections.
type collector func(samples)

func (c collector) Describe(chan<- *prometheus.Desc) {}

func (c collector) Collect(out chan<- prometheus.Metric) { c(samples{out}) }

// samples receives the samples of one scrape. Labels are name, value, name, value, and so on.
type samples struct{ out chan<- prometheus.Metric }

func (s samples) gauge(name, help string, value int64, labels ...string) {
	s.simple(prometheus.GaugeValue, name, help, float64(value), labels)
}

// fraction is a gauge whose value is not an integer, such as seconds.
func (s samples) fraction(name, help string, value float64, labels ...string) {
	s.simple(prometheus.GaugeValue, name, help, value, labels)
}

func (s samples) counter(name, help string, value int64, labels ...string) {
	s.simple(prometheus.CounterValue, name, help, float64(value), labels)
}

// seconds is a counter of time.
func (s samples) seconds(name, help string, value time.Duration) {
	s.simple(prometheus.CounterValue, name, help, value.Seconds(), nil)
}

func (s samples) simple(kind prometheus.ValueType, name, help string, value float64, labels []string) {
	desc, values := describe(name, help, labels)
	m, err := prometheus.NewConstMetric(desc, kind, value, values...)
	s.send(desc, m, err)
}

// histogram adds a histogram: bucket i counts values up to bounds[i], without the values of lower
// buckets; the last bucket has no bound.
func (s samples) histogram(name, help string, bounds []float64, buckets []int64, sum float64, labels ...string) {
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

func (s samples) send(desc *prometheus.Desc, m prometheus.Metric, err error) {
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
