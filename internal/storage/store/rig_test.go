package store

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/testing/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// The times and rates of package reclaim that the tests rely on.
const (
	spaceInterval   = time.Second
	shortenInterval = 10 * time.Second
	askAfter        = 15 * time.Second
	reliefPatience  = time.Minute
	cleanRecheck    = 15 * time.Second
	cleanRetry      = 10 * time.Minute
	eraseHeadsAfter = 5 * time.Minute
	busyRate        = 16 << 10
)

var background = context.Background()

func testConfig() *config.Config {
	c := *config.Default()
	c.WALFileBytes, c.WALMaxBytes = 64<<10, 64<<20
	c.WALReferenceMinBytes = 8 << 10
	c.CheckpointBytes = 256 << 10
	c.FreeSpaceReserveBytes = 0
	c.Topic.SegmentBytes = 64 << 10
	return &c
}

// openStore opens a store whose topics have the default configuration.
func openStore(t testing.TB, fs vfs.FS, change func(*testOptions)) *Store {
	t.Helper()
	s := openUnconfigured(t, fs, change)
	for _, p := range s.Partitions() {
		p.reconfigure(s.o.Config.Topic)
	}
	return s
}

func openUnconfigured(t testing.TB, fs vfs.FS, change func(*testOptions)) *Store {
	t.Helper()
	o := testOptions{Options: Options{FS: fs, Dir: "data", NodeID: 1, Config: testConfig(), Fatal: func(err error) {}}}
	if change != nil {
		change(&o)
	}
	s, err := o.open()
	if err != nil {
		t.Fatal(err)
	}
	return s
}

type testOptions struct {
	Options
	NoBackground bool // Run is not called
	Unregistered bool // ForgetCrash is not called
}

// open opens a store, which runs until it is closed.
func (o testOptions) open() (*Store, error) {
	s, err := Open(background, o.Options)
	if err == nil {
		for _, p := range s.Partitions() {
			p.AllowDeletions()
		}
	}
	if err == nil && !o.Unregistered {
		s.ForgetCrash()
	}
	if err == nil && !o.NoBackground {
		go s.Run(background)
	}
	return s, err
}

func id(n int) kafka.TopicPartition {
	return kafka.TopicPartition{Topic: kafka.TopicID{byte(n), 1}, Partition: int32(n)}
}

func create(t testing.TB, s *Store, n int) *Partition {
	t.Helper()
	p, err := s.CreatePartition(id(n), s.o.Config.Topic)
	if err != nil {
		t.Fatal(err)
	}
	p.AllowDeletions()
	return p
}

// batch returns a record batch with values of the given total size.
func batch(size int, values ...string) []byte {
	b := record.NewBuilder()
	for i, v := range values {
		pad := ""
		if i == 0 {
			pad = strings.Repeat("x", max(size-len(v), 0))
		}
		b.Add(1000+int64(i), nil, []byte(v+pad))
	}
	return b.Build()
}

func produce(t testing.TB, p *Partition, epoch kafka.LeaderEpoch, size int, values ...string) Result {
	t.Helper()
	r, err := p.Append(batch(size, values...), epoch, record.FromClient)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// waitDurable waits until everything appended so far is durable.
func waitDurable(t testing.TB, p *Partition) {
	t.Helper()
	end := p.LogEnd()
	for limit := testkit.NewLimit(time.Minute); p.DurableEnd() < end; {
		if err := p.s.failed(); err != nil || limit.Over() {
			t.Fatalf("offset %d is not durable: at %d, %v", end, p.DurableEnd(), err)
		}
		time.Sleep(100 * time.Microsecond)
	}
}

// For package store_test.
var (
	LogOf    = logOf
	ReadCopy = readCopy
)

// logOf opens the log, which must succeed.
func logOf(p *Partition) Reader {
	l, err := p.Log()
	if err != nil {
		panic(err)
	}
	return l
}

func readCopy(p *Partition, dst []byte, from kafka.Offset, maxBytes int, limit kafka.Offset, atLeastOne bool) ([]byte, kafka.Offset, error) {
	l, err := p.Log()
	if err != nil {
		return dst, from, err
	}
	return l.ReadCopy(dst, from, maxBytes, limit, atLeastOne)
}

// content reads all values, without their padding.
func content(t testing.TB, p *Partition) []string {
	t.Helper()
	var all []string
	for from := p.LogStart(); from < p.LogEnd(); {
		buf, _, err := readCopy(p, nil, from, 1<<20, p.LogEnd(), true)
		if err != nil {
			t.Fatalf("read from %d: %v", from, err)
		}
		for rest := buf; len(rest) > 0; {
			b, more, err := record.Next(rest)
			if err != nil || !b.VerifyCRC() {
				t.Fatalf("read from %d: %v", from, err)
			}
			for r, err := range new(record.Codecs).Records(b, 1<<30) {
				if err != nil {
					t.Fatal(err)
				}
				if r.Offset >= from {
					all = append(all, string(bytes.TrimRight(r.Value, "x")))
				}
			}
			from, rest = b.NextOffset(), more
		}
	}
	return all
}
