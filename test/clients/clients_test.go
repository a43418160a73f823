//go:build integration

package clients

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/node/http/api"
	"chronik/internal/testing/testkit"
	"chronik/test/lib/node"
)

// broker returns the address under test: a node of this binary, or $CHRONIK_TEST_BROKER.
func broker(t *testing.T) string {
	t.Helper()
	if addr := os.Getenv("CHRONIK_TEST_BROKER"); addr != "" {
		return addr
	}
	n := node.New(t, t.TempDir(), "--set", "log.cleaner.backoff.ms=200")
	n.Start()
	ownNodes.Store(n.Kafka, api.Client{Addr: n.HTTP})
	t.Cleanup(func() {
		if err := n.Stop(); err != nil {
			t.Errorf("the node did not stop cleanly: %v", err)
		}
	})
	t.Cleanup(func() {
		if !t.Failed() && !t.Skipped() {
			explainEnded(t, n.Kafka)
		}
	})
	return n.Kafka
}

// prefix returns a unique prefix for a test's topics and groups, because another broker may keep
// those of earlier runs.
func prefix(t *testing.T, name string) string {
	t.Helper()
	return fmt.Sprintf("%s-%d", name, time.Now().UnixNano()%1e9)
}

// installed returns the path of a file that scripts/clients.sh installs. Without it the test is
// skipped, or fails in CI.
func installed(t *testing.T, path string) string {
	t.Helper()
	if !filepath.IsAbs(path) {
		if found, err := exec.LookPath(path); err == nil {
			return found
		}
		path = filepath.Join(node.Root(t), ".cache", "clients", path)
	}
	if matches, _ := filepath.Glob(path); len(matches) > 0 {
		return path
	}
	testkit.Missing(t, "%s is not installed; run scripts/clients.sh", path)
	return ""
}

// suite runs a client program and makes a subtest of each line that it prints.
func suite(t *testing.T, env []string, name string, args ...string) {
	t.Helper()
	ctx := testkit.Context(t, 5*time.Minute)
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Env = append(os.Environ(), env...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	steps := 0
	for lines := bufio.NewScanner(out); lines.Scan(); {
		line := lines.Text()
		if step, ok := strings.CutPrefix(line, "ok "); ok {
			steps++
			t.Run(step, func(*testing.T) {})
		} else if step, ok := strings.CutPrefix(line, "not ok "); ok {
			steps++
			step, why, _ := strings.Cut(step, ": ")
			t.Run(step, func(t *testing.T) { t.Error(why) })
		} else {
			t.Log(line)
		}
	}
	if err := cmd.Wait(); err != nil && !t.Failed() || steps == 0 {
		t.Errorf("%s: %v after %d steps\n%s", filepath.Base(name), err, steps, stderr.String())
	}
}

// codecOf maps codec names to their numbers in a batch's attributes.
var codecOf = map[string]uint8{"none": 0, "gzip": 1, "snappy": 2, "lz4": 3, "zstd": 4}

// storedCodecs fails if a record of topic PREFIX-CODEC is missing, or if most are not stored with
// the requested codec. Clients send a batch uncompressed if compression does not make it smaller;
// no third codec is valid.
func storedCodecs(t *testing.T, addr, prefix string, want int, codecs ...string) {
	t.Helper()
	for _, codec := range codecs {
		t.Run("stored codec "+codec, func(t *testing.T) {
			asked := 0
			for _, r := range readAll(t, addr, prefix+"-"+codec, want) {
				switch got := r.Attrs.CompressionType(); got {
				case codecOf[codec]:
					asked++
				case codecOf["none"]:
				default:
					t.Fatalf("partition %d offset %d: stored with codec %d, want %s", r.Partition, r.Offset, got, codec)
				}
			}
			if asked <= want/2 {
				t.Errorf("%d of %d records are stored with %s", asked, want, codec)
			}
		})
	}
}

// readAll consumes a topic from its start until it has want records.
func readAll(t *testing.T, addr, topic string, want int) []*kgo.Record {
	t.Helper()
	c, err := kgo.NewClient(kgo.SeedBrokers(addr), kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ctx := testkit.Context(t, 2*time.Minute)
	var all []*kgo.Record
	for len(all) < want {
		fetches := c.PollFetches(ctx)
		if err := ctx.Err(); err != nil {
			t.Fatalf("%s: %d of %d records: %v", topic, len(all), want, err)
		}
		fetches.EachError(func(topic string, p int32, err error) { t.Fatalf("%s/%d: %v", topic, p, err) })
		all = append(all, fetches.Records()...)
	}
	return all
}
