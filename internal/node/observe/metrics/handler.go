package metrics

import (
	"bufio"
	"compress/gzip"
	"fmt"
	"io"
	"iter"
	"log/slog"
	"net/http"
	"strconv"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"chronik/internal/base/chans"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
)

const scrapesMax = 4 // at the same time

// Handler serves the metrics of collect, of the Go runtime and of the process. It compresses them
// while codecs, which may be nil, has the memory for that.
func Handler(version string, logger *slog.Logger, codecs *record.Codecs, collect Collector) http.Handler {
	info := prometheus.NewGauge(prometheus.GaugeOpts{Name: "chronik_info", Help: "The version of the node; the value is 1.",
		ConstLabels: prometheus.Labels{"version": version}})
	info.Set(1)
	shared := prometheus.NewRegistry()
	shared.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), info)
	// An invalid sample is left out, logged and counted in promhttp_metric_handler_errors_total.
	options := promhttp.HandlerOpts{
		ErrorHandling: promhttp.ContinueOnError, Registry: shared, DisableCompression: true,
		ErrorLog: slog.NewLogLogger(logger.Handler(), slog.LevelWarn),
	}
	scrapes := make(chans.Semaphore, scrapesMax)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !scrapes.TryAcquire() {
			http.Error(w, fmt.Sprintf("Limit of concurrent requests reached (%d), try again later.", scrapesMax), http.StatusServiceUnavailable)
			return
		}
		defer scrapes.Release()
		// Text is several times cheaper for many series, so a client gets it if it accepts both.
		accepted := r.Header.Get("Accept")
		streamed := !strings.Contains(accepted, "protobuf") || strings.Contains(accepted, "text/plain")
		if streamed && strings.Contains(accepted, "protobuf") {
			r = r.Clone(r.Context())
			r.Header.Set("Accept", "text/plain")
		}
		var streams []stream
		registry := prometheus.NewRegistry()
		registry.MustRegister(Collector(func(out Samples) {
			if streamed {
				out.streams = &streams
			}
			shared.Collect(out.out)
			diskSamples(out)
			collect(out)
		}))
		if acceptsGzip(r) {
			if done, ok := codecs.TryStream(); ok { // monitoring must not wait for a busy node
				defer done()
				w.Header().Set("Content-Encoding", "gzip")
				z, _ := gzip.NewWriterLevel(w, gzip.BestSpeed) // fails only for an invalid level
				defer z.Close()
				w = compressed{w, z}
			}
		}
		promhttp.HandlerFor(registry, options).ServeHTTP(abandonable{w}, r)
		text := bufio.NewWriterSize(w, 32<<10)
		for _, s := range streams {
			s.writeTo(text)
		}
		_ = text.Flush() // fails only if the client is gone
	})
}

func acceptsGzip(r *http.Request) bool {
	for offer := range strings.SplitSeq(strings.ReplaceAll(r.Header.Get("Accept-Encoding"), " ", ""), ",") {
		name, quality, weighted := strings.Cut(offer, ";q=")
		if name == "gzip" {
			return !weighted || strings.Trim(quality, "0.") != ""
		}
	}
	return false
}

type compressed struct {
	http.ResponseWriter
	body io.Writer
}

func (c compressed) Write(b []byte) (int, error) { return c.body.Write(b) }

// abandonable drops what a client no longer reads, as after its timeout. Prometheus's library would
// log each remaining metric, and count it as invalid.
type abandonable struct{ http.ResponseWriter }

func (a abandonable) Write(b []byte) (int, error) {
	_, _ = a.ResponseWriter.Write(b) // fails only if the client is gone
	return len(b), nil
}

// Series yields the values of a metric with the values of their labels. No two may be alike. It
// may reuse the slice.
type Series = iter.Seq2[int64, []string]

// Concat returns the series of several parts of one metric.
func Concat(parts ...Series) Series {
	return func(yield func(int64, []string) bool) {
		for _, part := range parts {
			for value, labels := range part {
				if !yield(value, labels) {
					return
				}
			}
		}
	}
}

// Gauges adds all series of a large gauge. Prometheus's library holds a whole scrape in memory, at
// about 1 KB for each series, so these bypass it and are written as they are yielded. That happens
// after the Collector has returned. labels are the names of the labels, sorted.
func (s Samples) Gauges(name, help string, series Series, labels ...string) {
	s.addStream(stream{prometheus.GaugeValue, name, help, labels, series})
}

// Counters is like Gauges, for a counter.
func (s Samples) Counters(name, help string, series Series, labels ...string) {
	s.addStream(stream{prometheus.CounterValue, name, help, labels, series})
}

func (s Samples) addStream(added stream) {
	if s.streams != nil {
		*s.streams = append(*s.streams, added)
		return
	}
	desc := prometheus.NewDesc(added.name, added.help, added.labels, nil)
	for value, values := range added.series {
		m, err := prometheus.NewConstMetric(desc, added.kind, float64(value), lists.Map(values, labelValue)...)
		s.send(desc, m, err)
	}
}

type stream struct {
	kind       prometheus.ValueType
	name, help string
	labels     []string
	series     Series
}

var labelEscapes = strings.NewReplacer(`\`, `\\`, "\n", `\n`, `"`, `\"`)

// writeTo writes Prometheus's text format.
func (s stream) writeTo(w io.Writer) {
	kind := strings.ToLower(s.kind.ToDTO().String())
	line := fmt.Appendf(nil, "# HELP %s %s\n# TYPE %[1]s %[3]s\n", s.name, s.help, kind)
	for value, values := range s.series {
		line = append(line, s.name...)
		line = append(line, '{')
		for i, label := range s.labels {
			if i > 0 {
				line = append(line, ',')
			}
			line = append(line, label...)
			line = append(line, `="`...)
			line = append(line, labelEscapes.Replace(labelValue(values[i]))...)
			line = append(line, '"')
		}
		line = strconv.AppendFloat(append(line, "} "...), float64(value), 'g', -1, 64)
		line = append(line, '\n')
		if _, err := w.Write(line); err != nil {
			return
		}
		line = line[:0]
	}
}
