package telemetry

import (
	"cmp"
	"math"
	"slices"
	"strings"
)

const (
	namePrefix = "kafka_client_"
	// InfoName is the series that describes an instance. No metric of a client gets this name.
	InfoName = namePrefix + "info"

	nameMaxBytes  = 256 // maximum length of a metric's or a label's name
	valueMaxBytes = 512 // maximum length of a label's value
	labelsMax     = 16  // maximum labels per series
	// A series counts against the limits once for every weightBytes of its name and labels.
	weightBytes = 512
)

// Series is one value of an instance.
type Series struct {
	Name   string // the name in Prometheus
	Metric string // the name that the client uses
	Labels Labels
	Value  float64
	sum    bool
	delta  bool // the client sends increments, not totals
}

// Counter reports whether the series is a counter, and not a gauge.
func (s *Series) Counter() bool { return strings.HasSuffix(s.Name, "_total") }

func compareSeries(a, b Series) int {
	return cmp.Or(strings.Compare(a.Name, b.Name), cmp.Compare(a.Labels, b.Labels))
}

// Labels are names and values in one string, sorted by name.
type Labels string

const separator = "\xff" // this byte never occurs in UTF-8

// Pairs returns name, value, name, value, and so on.
func (l Labels) Pairs() []string {
	if l == "" {
		return nil
	}
	return strings.Split(string(l), separator)
}

// Map returns the values by name.
func (l Labels) Map() map[string]string {
	m := map[string]string{}
	for pair := range slices.Chunk(l.Pairs(), 2) {
		m[pair[0]] = pair[1]
	}
	return m
}

// labelSet collects the attributes of one metric value as pairs of label name and value.
type labelSet struct {
	pairs   [][2]string
	invalid bool
}

func (l *labelSet) add(name, value string) {
	switch {
	case value == "": // Prometheus treats an empty label as absent
	case name == "" || len(name) > nameMaxBytes || len(value) > valueMaxBytes || len(l.pairs) == labelsMax:
		l.invalid = true
	default:
		l.pairs = append(l.pairs, [2]string{labelName(name), validText(value)})
	}
}

func (l *labelSet) labels() (_ Labels, ok bool) {
	if l.invalid {
		return "", false
	}
	slices.SortFunc(l.pairs, func(a, b [2]string) int { return strings.Compare(a[0], b[0]) })
	flat := make([]string, 0, 2*labelsMax)
	for i, pair := range l.pairs {
		if i > 0 && pair[0] == l.pairs[i-1][0] {
			return "", false
		}
		flat = append(flat, pair[:]...)
	}
	return Labels(strings.Join(flat, separator)), true
}

func validText(s string) string { return strings.ToValidUTF8(s, "?") }

// reservedLabels are the label names that the node or Prometheus sets, and that clients therefore
// cannot use.
var reservedLabels = []string{
	"client_id", "client_instance_id", "principal", "client_software_name", "client_software_version", "client_source_address",
	"job", "instance", "namespace", "le", "quantile",
}

func labelName(attribute string) string {
	name := identifier(attribute)
	if name[0] == '_' || name[0] <= '9' || slices.Contains(reservedLabels, name) {
		return "attribute_" + name
	}
	return name
}

// seriesName returns a name that ends in _total if and only if the metric is a counter, so that two
// clients cannot give one name two types.
func seriesName(metric string, counter bool) string {
	name := namePrefix + identifier(strings.TrimPrefix(metric, "org.apache.kafka."))
	switch total := strings.HasSuffix(name, "_total"); {
	case counter && !total:
		return name + "_total"
	case !counter && total, name == InfoName:
		return name + "_value"
	}
	return name
}

func identifier(s string) string {
	return strings.Map(func(r rune) rune {
		if 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' {
			return r
		}
		return '_'
	}, s)
}

// budget counts how many more metric series one client instance may store.
type budget struct {
	left, used  int
	sharedBytes int // size of the labels that a scrape adds to each series
}

func (b *budget) take(s Series) bool {
	weight := 1 + (b.sharedBytes+len(s.Name)+len(s.Labels))/weightBytes
	if weight > b.left {
		return false
	}
	b.left, b.used = b.left-weight, b.used+weight
	return true
}

// merge returns the metric series of a client instance after the decoded push is applied to its old
// ones. A gauge that is missing from the push is dropped. A missing sum is kept if there is room,
// because franz-go omits sums that have not changed.
func (d *decoder) merge(old []Series, room *budget) (merged []Series) {
	for _, s := range d.series {
		if i, found := slices.BinarySearchFunc(old, s, compareSeries); found && s.delta {
			s.Value += old[i].Value
		}
		switch {
		case math.IsInf(s.Value, 0):
			d.dropped[Invalid]++
		case room.take(s):
			merged = append(merged, s)
		default:
			d.dropped[OverLimit]++
		}
	}
	for _, s := range old {
		if _, found := slices.BinarySearchFunc(d.series, s, compareSeries); !found && s.sum && d.terms.asksFor(s.Metric) && room.take(s) {
			merged = append(merged, s)
		}
	}
	slices.SortFunc(merged, compareSeries)
	return merged
}
