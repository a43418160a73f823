package telemetry

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"

	"chronik/internal/base/kafka"
)

func nested(number protowire.Number, parts ...[]byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), slices.Concat(parts...))
}

// metric returns a MetricsData with one value; several can be concatenated. The labels are
// attributes of the resource, too.
func metric(name string, kind protowire.Number, options []byte, value float64, labels []string) []byte {
	point := protowire.AppendFixed64(protowire.AppendTag(nil, 4, protowire.Fixed64Type), math.Float64bits(value))
	var resource []byte
	for pair := range slices.Chunk(labels, 2) {
		attribute := append(nested(1, []byte(pair[0])), nested(2, nested(1, []byte(pair[1])))...)
		point, resource = append(point, nested(7, attribute)...), append(resource, nested(1, attribute)...)
	}
	return nested(1, nested(1, resource), nested(2, nested(2, nested(kind, nested(1, point), options), nested(1, []byte(name)))))
}

func gauge(name string, value float64, labels ...string) []byte {
	return metric(name, 5, nil, value, labels)
}

func delta(name string, value float64, labels ...string) []byte {
	return metric(name, 7, []byte{2 << 3, 1, 3 << 3, 1}, value, labels)
}

func TestSums(t *testing.T) {
	f := newFixture(t)
	cumulative, upDown := metric("c", 7, []byte{2 << 3, 2, 3 << 3, 1}, 5, nil), metric("u", 7, []byte{2 << 3, 1}, -1, nil)
	f.send(cumulative, upDown, delta("d", 2, "k", "1"), delta("d", 7, "k", "2"), gauge("g", 1), gauge("gone", 1), delta("x", math.MaxFloat64))
	f.send(cumulative, upDown, delta("d", 3, "k", "1"), gauge("g", 4), delta("x", math.MaxFloat64))
	f.has("c_total[] 5", "d_total[k 1] 5", "d_total[k 2] 7", "g[] 4", "u[] -2")
}

func awkward() []byte {
	return slices.Concat(
		gauge("org.apache.kafka.a.b", 1), gauge("a-b", 2), gauge("a_b", 3, "empty", ""),
		gauge("info", 1, "principal", "User:admin", "__name__", "up", "1", "x"), gauge("n.total", 1), delta("n", 2),
		gauge("t\xff", 1, "k", "\xff"), gauge("t\xfe", 2, "k", "\xfe"),
		gauge("", 1), gauge("x", 1, "a.b", "1", "a_b", "2"), gauge("x", 1, "", "1"), gauge("x", math.Inf(1)), delta("x", -1),
		gauge("nan", math.NaN()), metric("histogram", 9, nil, 1, nil),
	)
}

func TestNamesAndLabels(t *testing.T) {
	f := newFixture(t)
	f.send(awkward(), gauge(strings.Repeat("x", nameMaxBytes+1), 1), gauge("x", 1, "k", strings.Repeat("x", valueMaxBytes+1)),
		gauge("x", 1, strings.Split("a1b1c1d1e1f1g1h1i1j1k1l1m1n1o1p1q1", "")...))
	f.has("a_b[] 1", "info_value[attribute_1 x attribute___name__ up attribute_principal User:admin] 1", "n_total[] 2", "n_total_value[] 1", "t_[k ?] 1")
	if got := f.Stats().Dropped; got != [drops]int64{Invalid: 8, Duplicate: 3, Unsupported: 1} {
		t.Errorf("dropped %v", got)
	}
}

var validName = regexp.MustCompile(`^[a-zA-Z]\w*$`)

// checkPush pushes any bytes, and checks the invariants of the package.
func checkPush(t *testing.T, data []byte) (accepted bool) {
	f := newFixture(t)
	f.send(awkward())
	err := f.try(time.Second, Push{Metrics: data})
	if err != nil && !errors.Is(err, kafka.ErrInvalidRecord) && len(data) <= 1<<20 {
		t.Fatalf("%x: %v", data, err)
	}
	seen := map[string]bool{}
	check := func(name string, labels []string, value float64) {
		byName := map[string]string{}
		for pair := range slices.Chunk(labels, 2) {
			if !validName.MatchString(pair[0]) || byName[pair[0]] != "" || pair[1] == "" || !utf8.ValidString(pair[1]) {
				t.Fatalf("%x: labels %q", data, labels)
			}
			byName[pair[0]] = pair[1]
		}
		key := fmt.Sprintf("%s%q", name, byName)
		if seen[key] || !validName.MatchString(name) || !strings.HasPrefix(name, "kafka_client_") || math.IsNaN(value) || math.IsInf(value, 0) {
			t.Fatalf("%x: %s %v", data, key, value)
		}
		seen[key] = true
	}
	r := f.Reports()[0]
	check(InfoName, r.InfoLabels(), 1)
	for _, s := range r.Series {
		check(s.Name, r.Labels(s.Labels), s.Value)
	}
	return err == nil
}

func TestMutatedPushes(t *testing.T) {
	random, outcomes := rand.New(rand.NewPCG(7, 14)), map[bool]int{}
	for range 3000 {
		data := awkward()
		for range 1 + random.IntN(4) {
			data[random.IntN(len(data))] = byte(random.Uint32())
		}
		if random.IntN(8) == 0 {
			data = data[:random.IntN(len(data))]
		}
		outcomes[checkPush(t, data)]++
	}
	if outcomes[true] < 100 || outcomes[false] < 100 {
		t.Errorf("accepted: %v", outcomes)
	}
}

func FuzzPush(f *testing.F) {
	f.Add(awkward())
	f.Add(delta("n", 1, "topic", "orders"))
	f.Fuzz(func(t *testing.T, data []byte) { checkPush(t, data) })
}
