package telemetry

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// fixture is a receiver with its clock and one client.
type fixture struct {
	*Receiver
	clock.System
	t       testing.TB
	now     time.Time
	configs Configs
	client  Client
	id      InstanceID
}

func (f *fixture) Now() time.Time { return f.now }

func newFixture(t testing.TB) *fixture {
	f := &fixture{
		t: t, now: time.Unix(1e9, 0), id: InstanceID{1}, configs: Configs{"all": {"metrics": "*", "interval.ms": "1000"}},
		client: Client{Principal: "User:a", ID: "shop-1", SoftwareName: "java", SoftwareVersion: "4", Host: "10.0.0.1", Port: 7},
	}
	f.Receiver = New(Options{
		Configs: func() Configs { return f.configs }, MaxBytes: 1 << 20,
		Codecs: new(record.Codecs), Clock: f, Logger: slog.New(slog.DiscardHandler),
	})
	return f
}

func (f *fixture) subscribe(want error) Terms {
	f.t.Helper()
	terms, err := f.Subscribe(f.client, f.id)
	if !errors.Is(err, want) {
		f.t.Fatalf("subscribe: %v, want %v", err, want)
	}
	return terms
}

// try pushes after a pause. p.Subscription is relative to the right ID.
func (f *fixture) try(pause time.Duration, p Push) error {
	f.now = f.now.Add(pause)
	p.Instance, p.Subscription = f.id, p.Subscription+f.terms(f.client, f.id).ID
	return f.Push(f.t.Context(), f.client, p)
}

func (f *fixture) push(pause time.Duration, p Push, want error) {
	f.t.Helper()
	if err := f.try(pause, p); !errors.Is(err, want) {
		f.t.Fatalf("push: %v, want %v", err, want)
	}
}

func (f *fixture) send(metrics ...[]byte) {
	f.t.Helper()
	f.push(time.Second, Push{Metrics: slices.Concat(metrics...)}, nil)
}

func (f *fixture) has(want ...string) {
	f.t.Helper()
	var got []string
	for _, r := range f.Reports() {
		for _, s := range r.Series {
			got = append(got, fmt.Sprint(strings.TrimPrefix(s.Name, namePrefix), s.Labels.Pairs(), s.Value))
		}
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		f.t.Fatalf("series %q, want %q", got, want)
	}
}

func TestMatching(t *testing.T) {
	for match, want := range map[string]bool{
		"": true, "client_id=shop-.*": true, "client_id=shop": false, "client_id=shop|x": false, "client_id=x,client_id=shop-1": true,
		"client_id=(?!test).*": true, "client_id=(?!shop).*": false, `client_id=\p{javaLowerCase}.*`: false,
		"client_software_name = java, client_software_version=4": true, "client_software_name=java,client_source_port=8": false,
		`client_source_address=10\..*,client_source_port=7`: true, "client_instance_id=AQA+": true,
	} {
		f := newFixture(t)
		f.configs = Configs{"s": {"metrics": "a", "match": match}}
		if asked, kept := len(f.subscribe(nil).Prefixes) > 0, f.Stats().Instances > 0; asked != want || kept != want {
			t.Errorf("%q: asked %v, kept %v", match, asked, kept)
		}
	}
}

func TestChangeOfSubscriptions(t *testing.T) {
	f := newFixture(t)
	first := f.subscribe(nil)
	if other := newFixture(t).subscribe(nil); other.ID != first.ID {
		t.Errorf("two nodes have the IDs %d and %d", first.ID, other.ID)
	}
	f.send(delta("a", 1), delta("z", 1))
	f.configs = Configs{"1": {"metrics": "b,a", "interval.ms": "500"}, "2": {"metrics": "b,c"}, "3": {"metrics": "*", "match": "client_id=x"}}
	if err := f.Push(t.Context(), f.client, Push{Instance: f.id, Subscription: first.ID}); !errors.Is(err, kafka.ErrUnknownSubscriptionID) {
		t.Fatal(err)
	}
	if terms := f.subscribe(nil); fmt.Sprint(terms.Prefixes, terms.Interval) != "[a b c] 500ms" {
		t.Errorf("%+v", terms)
	}
	f.send(delta("a", 1), gauge("y", 1))
	f.has("a_total[] 2")
	f.configs = nil
	f.push(0, Push{Subscription: 1}, kafka.ErrUnknownSubscriptionID)
	if s := f.Stats(); s.Instances != 0 || s.Series != 0 || s.Dropped[Unrequested] != 1 {
		t.Errorf("%+v", s)
	}
}

func TestProtocol(t *testing.T) {
	f, early := newFixture(t), kafka.ErrThrottlingQuotaExceeded
	f.subscribe(nil)
	f.subscribe(early)
	f.push(0, Push{}, nil)
	f.push(999*time.Millisecond, Push{}, early)
	f.push(time.Millisecond, Push{Codec: 5}, kafka.ErrUnsupportedCompressionType)
	f.subscribe(nil)
	f.push(0, Push{Metrics: make([]byte, 1<<20+1)}, kafka.ErrTelemetryTooLarge)
	f.subscribe(early)
	f.push(time.Second, Push{Metrics: append(gauge("b", 1), 0x0a)}, kafka.ErrInvalidRecord)
	f.has()
	f.push(0, Push{Terminating: true, Metrics: gauge("a", 1)}, nil)
	f.push(time.Second, Push{}, kafka.ErrInvalidRequest)
	f.client.Principal = "User:b" // with the same instance ID
	f.send(gauge("a", 2))
	f.has("a[] 1", "a[] 2")
	f.id = InstanceID{}
	f.push(0, Push{}, kafka.ErrInvalidRequest)
	if f.subscribe(nil).Instance.IsZero() {
		t.Error("a new client has no ID")
	}
}

func TestCompression(t *testing.T) {
	for codec := record.Gzip; codec <= record.Zstd; codec++ {
		f := newFixture(t)
		packed := func(data []byte) Push {
			out, err := f.opts.Codecs.Compress(nil, codec, data)
			if err != nil {
				t.Fatal(err)
			}
			return Push{Codec: codec, Metrics: out}
		}
		f.push(0, packed(gauge("a", 1)), nil)
		f.push(time.Second, packed(make([]byte, 1<<20+1)), kafka.ErrTelemetryTooLarge)
		f.push(time.Second, Push{Codec: codec, Metrics: []byte("not compressed")}, kafka.ErrInvalidRecord)
		f.has("a[] 1")
	}
}

func TestLimitsAndExpiry(t *testing.T) {
	f := newFixture(t)
	f.instancesMax, f.seriesMax = 2, 6 // 5 for one user; each instance has InfoName, too
	f.send(gauge("a", 1), gauge("b", 1))
	f.id[0]++
	f.subscribe(nil) // never pushes, and is replaced
	f.id[0]++
	f.send(gauge("e", 1, "k", "v"), gauge("c", 1, "long", strings.Repeat("x", valueMaxBytes)), gauge("d", 1))
	f.has("a[] 1", "b[] 1", "d[] 1")
	f.id[0]++
	f.push(0, Push{}, kafka.ErrThrottlingQuotaExceeded)
	if s := f.Stats(); s.Series != 5 || s.Dropped[OverLimit] != 2 || s.Refused[TooManyClients] != 1 {
		t.Errorf("%+v", s)
	}
	f.push(lingerMin, Push{Metrics: gauge("f", 1)}, nil)
	f.has("d[] 1", "f[] 1")
	for range 2 {
		f.push(lingerMin-time.Second, Push{Metrics: []byte{0}}, kafka.ErrInvalidRecord)
	}
	f.has()

	f.seriesMax = seriesMax
	var many []byte
	for i := range instanceSeriesMax + 10 {
		many = append(many, gauge(fmt.Sprint(i), 1)...)
	}
	if f.send(many); f.Stats().Series != instanceSeriesMax || f.Reports()[0].Dropped != 11 {
		t.Errorf("%+v", f.Stats())
	}
}

func TestUserLeavesRoomForOthers(t *testing.T) {
	f := newFixture(t)
	f.instancesMax, f.seriesMax = 8, 80
	var many []byte
	for i := range f.seriesMax {
		many = append(many, gauge(fmt.Sprint(i), 1)...)
	}
	// flood returns the number of the user's series after pushes of too many clients.
	flood := func(principal string) (series int) {
		f.client.Principal, f.now = principal, f.now.Add(time.Second)
		for f.id[1] = 0; f.id[1] < 10; f.id[1]++ {
			_ = f.try(0, Push{Metrics: many})
		}
		for _, r := range f.Reports() {
			if r.Principal == principal {
				series += len(r.Series)
			}
		}
		return series
	}
	if a, b := flood("User:a"), flood("User:b"); a != 59 || b != 14 { // and InfoName
		t.Errorf("the users begin with %d and %d series", a, b)
	}
	for range 10 {
		flood("User:a")
		flood("User:b")
	}
	if a, b := flood("User:a"), flood("User:b"); a-b > 4 || f.Stats().Series > f.seriesMax {
		t.Errorf("the users end with %d and %d series", a, b)
	}
	if f.now = f.now.Add(2 * lingerMin); f.Stats().Series != 0 || len(f.mu.users) != 0 {
		t.Errorf("after the expiry: %v", f.mu.users)
	}
}
