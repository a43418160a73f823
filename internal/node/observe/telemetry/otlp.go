package telemetry

import (
	"iter"
	"math"
	"slices"
	"strconv"

	"google.golang.org/protobuf/encoding/protowire"
)

// A push is a MetricsData message of OpenTelemetry (OTLP). This file decodes it by hand, because
// generated code would allocate for all that a client sends before any limit applies, and would
// register its types at every start of the binary. Only the few fields below are needed.

// A tag is the number of a field with its wire type. As in other decoders of Protocol Buffers, a
// field of an unexpected type is an unknown field.
const (
	varint    = uint64(protowire.VarintType)
	fixed64   = uint64(protowire.Fixed64Type)
	delimited = uint64(protowire.BytesType)
)

// The tags of OpenTelemetry's metrics.proto and common.proto, named by message and field.
const (
	dataResourceMetrics     = 1<<3 | delimited
	resourceMetricsResource = 1<<3 | delimited
	resourceMetricsScopes   = 2<<3 | delimited
	resourceAttributes      = 1<<3 | delimited
	scopeMetrics            = 2<<3 | delimited

	metricName  = 1<<3 | delimited
	metricGauge = 5<<3 | delimited
	metricSum   = 7<<3 | delimited

	gaugeOrSumPoints = 1<<3 | delimited
	sumTemporality   = 2<<3 | varint
	sumMonotonic     = 3<<3 | varint

	pointDouble     = 4<<3 | fixed64
	pointInt        = 6<<3 | fixed64
	pointAttributes = 7<<3 | delimited
	pointFlags      = 8<<3 | varint

	attributeKey   = 1<<3 | delimited
	attributeValue = 2<<3 | delimited
	valueString    = 1<<3 | delimited
	valueBool      = 2<<3 | varint
	valueInt       = 3<<3 | varint
	valueDouble    = 4<<3 | fixed64
)

const (
	temporalityDelta = 1
	flagNoValue      = 1
)

// decoder reads the gauges and sums of one push.
type decoder struct {
	terms    Terms
	resource Labels   // labels of the first resource that has any; Java repeats them for each metric
	series   []Series // sorted and distinct after decode
	dropped  [drops]int64
	err      error
}

type field struct {
	tag, number uint64
	bytes       []byte
}

// fields yields the fields of a message. It stops once any message of the push has turned out to be
// malformed.
func (d *decoder) fields(message []byte) iter.Seq[field] {
	return func(yield func(field) bool) {
		for rest := message; len(rest) > 0 && d.err == nil; {
			number, kind, n := protowire.ConsumeTag(rest)
			if d.err = protowire.ParseError(n); d.err != nil {
				return
			}
			rest = rest[n:]
			f := field{tag: protowire.EncodeTag(number, kind)}
			switch kind {
			case protowire.VarintType:
				f.number, n = protowire.ConsumeVarint(rest)
			case protowire.Fixed64Type:
				f.number, n = protowire.ConsumeFixed64(rest)
			case protowire.BytesType:
				f.bytes, n = protowire.ConsumeBytes(rest)
			default:
				n = protowire.ConsumeFieldValue(number, kind, rest)
			}
			if d.err = protowire.ParseError(n); d.err != nil || !yield(f) {
				return
			}
			rest = rest[n:]
		}
	}
}

// each yields the contents of the fields that have the given tag.
func (d *decoder) each(message []byte, tag uint64) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for f := range d.fields(message) {
			if f.tag == tag && !yield(f.bytes) {
				return
			}
		}
	}
}

func (d *decoder) decode(data []byte) error {
	for metrics := range d.each(data, dataResourceMetrics) {
		for f := range d.fields(metrics) {
			switch {
			case f.tag == resourceMetricsResource && d.resource == "":
				d.resource, _ = d.labels(f.bytes, resourceAttributes) // no series depends on these labels
			case f.tag == resourceMetricsScopes:
				for metric := range d.each(f.bytes, scopeMetrics) {
					d.metric(metric)
				}
			}
		}
	}
	all := len(d.series)
	slices.SortStableFunc(d.series, compareSeries)
	d.series = slices.CompactFunc(d.series, func(a, b Series) bool { return compareSeries(a, b) == 0 })
	d.dropped[Duplicate] += int64(all - len(d.series))
	return d.err
}

func (d *decoder) metric(message []byte) {
	var s Series
	var data field
	for f := range d.fields(message) {
		switch f.tag {
		case metricName:
			s.Metric = validText(string(f.bytes))
		case metricGauge, metricSum:
			data, s.sum = f, f.tag == metricSum
		}
	}
	if data.tag == 0 {
		d.dropped[Unsupported]++
		return
	}
	counter := false
	for f := range d.fields(data.bytes) {
		switch f.tag {
		case sumTemporality:
			s.delta = s.sum && f.number == temporalityDelta
		case sumMonotonic:
			counter = s.sum && f.number != 0
		}
	}
	s.Name = seriesName(s.Metric, counter)
	requested := d.terms.asksFor(s.Metric)
	for point := range d.each(data.bytes, gaugeOrSumPoints) {
		switch {
		case !requested:
			d.dropped[Unrequested]++
		case s.Metric == "" || len(s.Metric) > nameMaxBytes:
			d.dropped[Invalid]++
		case len(d.series) == instanceSeriesMax:
			d.dropped[OverLimit]++
		default:
			d.point(s, point)
		}
	}
}

func (d *decoder) point(s Series, message []byte) {
	for f := range d.fields(message) {
		switch {
		case f.tag == pointDouble:
			s.Value = math.Float64frombits(f.number)
		case f.tag == pointInt:
			s.Value = float64(int64(f.number))
		case f.tag == pointFlags && f.number&flagNoValue != 0:
			return
		}
	}
	if math.IsNaN(s.Value) { // Java sends NaN as the average of no samples
		return
	}
	var ok bool
	if s.Labels, ok = d.labels(message, pointAttributes); !ok || s.Counter() && s.Value < 0 {
		d.dropped[Invalid]++
		return
	}
	d.series = append(d.series, s)
}

func (d *decoder) labels(message []byte, tag uint64) (_ Labels, ok bool) {
	var set labelSet
	for attribute := range d.each(message, tag) {
		var name, value string
		for f := range d.fields(attribute) {
			switch f.tag {
			case attributeKey:
				name = string(f.bytes)
			case attributeValue:
				value = d.text(f.bytes)
			}
		}
		set.add(name, value)
	}
	return set.labels()
}

// text returns the value of an attribute; "" for lists and bytes.
func (d *decoder) text(message []byte) (text string) {
	for f := range d.fields(message) {
		switch f.tag {
		case valueString:
			text = string(f.bytes)
		case valueBool:
			text = strconv.FormatBool(f.number != 0)
		case valueInt:
			text = strconv.FormatInt(int64(f.number), 10)
		case valueDouble:
			text = strconv.FormatFloat(math.Float64frombits(f.number), 'g', -1, 64)
		}
	}
	return text
}
