//go:build integration

package clients

import (
	"bytes"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"chronik/internal/testing/testkit"
	"chronik/test/lib/node"
)

// kcat runs Debian's kcat with stdin and returns its output.
func kcat(t *testing.T, stdin string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(testkit.Context(t, 2*time.Minute), "kcat", args...)
	cmd.Stdin = strings.NewReader(stdin)
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	if err := cmd.Run(); err != nil {
		t.Fatalf("kcat %s: %v\n%s", strings.Join(args, " "), err, errs.String())
	}
	return out.String()
}

func lines(n int) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, "%d:the value of line %d %s\n", i, i, strings.Repeat("x", i%90))
	}
	return b.String()
}

func TestKcat(t *testing.T) {
	t.Parallel()
	installed(t, "kcat")
	addr, prefix := broker(t), prefix(t, "kcat")
	want := lines(300)
	for _, codec := range codecs {
		topic := prefix + "-" + codec
		for _, acks := range []string{"0", "1", "all"} {
			t.Run("produce "+codec+" acks="+acks, func(t *testing.T) {
				kcat(t, want, "-P", "-b", addr, "-t", topic, "-p", "0", "-K:", "-z", codec, "-X", "acks="+acks, "-X", "linger.ms=50", "-H", "acks="+acks)
			})
		}
		t.Run("consume "+codec, func(t *testing.T) {
			got := kcat(t, "", "-C", "-b", addr, "-t", topic, "-p", "0", "-o", "beginning", "-c", "900", "-K:")
			if got != want+want+want {
				t.Errorf("consumed %d bytes, want %d, or wrong order", len(got), 3*len(want))
			}
		})
	}
	if t.Failed() {
		return
	}
	// Debian's librdkafka uses zstd only if the broker's features announce it.
	storedCodecs(t, addr, prefix, 900, codecs...)
	t.Run("idempotent producer", func(t *testing.T) {
		kcat(t, want, "-P", "-b", addr, "-t", prefix+"-idempotent", "-p", "0", "-K:", "-X", "enable.idempotence=true")
		if got := kcat(t, "", "-C", "-b", addr, "-t", prefix+"-idempotent", "-e", "-K:"); got != want {
			t.Errorf("consumed %d bytes, want %d", len(got), len(want))
		}
	})
	t.Run("consume in a group and resume", func(t *testing.T) {
		group, topic := prefix+"-group", prefix+"-none"
		got := kcat(t, "", "-b", addr, "-G", group, "-X", "auto.offset.reset=earliest", "-c", "900", "-K:", topic)
		if got != want+want+want {
			t.Errorf("consumed %d bytes, want %d", len(got), 3*len(want))
		}
		kcat(t, "after\n", "-P", "-b", addr, "-t", topic, "-p", "0")
		if got := kcat(t, "", "-b", addr, "-G", group, "-X", "auto.offset.reset=earliest", "-c", "1", topic); got != "after\n" {
			t.Errorf("resumed with %q", got)
		}
	})
	t.Run("seek by offset and timestamp", func(t *testing.T) {
		topic := prefix + "-idempotent"
		if got := kcat(t, "", "-C", "-b", addr, "-t", topic, "-p", "0", "-o", "42", "-c", "1", "-f", "%o %k"); got != "42 42" {
			t.Errorf("offset 42: %q", got)
		}
		if got := kcat(t, "", "-C", "-b", addr, "-t", topic, "-p", "0", "-o", "-3", "-e", "-f", "%o "); got != "297 298 299 " {
			t.Errorf("last three: %q", got)
		}
		if got := kcat(t, "", "-Q", "-b", addr, "-t", topic+":0:1"); !strings.Contains(got, "offset 0") {
			t.Errorf("first offset since timestamp 1: %q", got)
		}
	})
	t.Run("compacted topic", func(t *testing.T) {
		want := strings.Join(compacted(t, addr, prefix), " ") + " "
		if got := kcat(t, "", "-C", "-b", addr, "-t", prefix+"-compacted", "-e", "-f", "%k:%S "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
	t.Run("metadata", func(t *testing.T) {
		if got := kcat(t, "", "-L", "-b", addr, "-J"); !strings.Contains(got, prefix+"-none") || !strings.Contains(got, addr) {
			t.Errorf("metadata without the topic or %s: %s", addr, got)
		}
	})
	t.Run("error on an oversized record", func(t *testing.T) {
		cmd := exec.Command("kcat", "-P", "-b", addr, "-t", prefix+"-none", "-p", "0", "-X", "message.max.bytes=20000000")
		cmd.Stdin = strings.NewReader(strings.Repeat("x", 2<<20))
		if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), "too large") {
			t.Errorf("%v: %s", err, out)
		}
	})
}

// `chronik produce --format json` produces the records that `kcat -J` prints.
func TestKcatJSON(t *testing.T) {
	installed(t, "kcat")
	addr, prefix := broker(t), prefix(t, "kcatjson")
	chronik := func(stdin string, args ...string) string {
		cmd := exec.Command(node.Binary(t), append(args, "--bootstrap", addr)...)
		cmd.Stdin = strings.NewReader(stdin)
		var errs strings.Builder
		cmd.Stderr = &errs
		out, err := cmd.Output()
		if err != nil || errs.Len() > 0 {
			t.Fatalf("chronik %q: %v, %s", args, err, &errs)
		}
		return string(out)
	}
	original, copied := prefix+"-original", prefix+"-copy"
	chronik("", "topic", "create", original, copied, "--partitions", "2", "--config", "retention.ms=-1")
	chronik(`{"key":"k","value":"v \"\u00fc\" \n\u0001","headers":["a","1","b","","a",null],"partition":1,"timestamp":1764576000123}
{"key":null,"value":null,"partition":1,"timestamp":5}
{"key":"","value":"","partition":1,"timestamp":1764576000125}
`, "produce", original, "--format", "json")
	chronik(kcat(t, "", "-C", "-b", addr, "-t", original, "-J", "-e", "-q"), "produce", copied, "--format", "json")
	want := strings.ReplaceAll(chronik("", "consume", original, "--from", "start", "--format", "json"), original, copied)
	if got := chronik("", "consume", copied, "--from", "start", "--format", "json"); got != want || strings.Count(got, "\n") != 3 {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}
