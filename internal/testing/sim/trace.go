package sim

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"chronik/internal/testing/sim/simnet"
)

// traceMax bounds the trace in bytes; later lines are dropped.
const traceMax = 64 << 20

// trace contains the events of a run in order.
type trace struct {
	nets  []*simnet.Network
	mu    sync.Mutex
	began time.Time
	buf   bytes.Buffer
	alarm func(line string) // called with log lines that match alarms
}

// alarms are log messages that mean a violated invariant, with the file that logs each message.
var alarms = map[string]string{
	"rejected truncation of committed records":  "../../cluster/replica/follower.go", // invariant 6
	"replicas have different committed records": "../../cluster/replica/compare.go",  // invariant 5
}

func newTrace() *trace { return &trace{began: time.Now()} }

func (t *trace) line(text string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.buf.Len() < traceMax {
		fmt.Fprintf(&t.buf, "%12.6f %s\n", time.Since(t.began).Seconds(), text)
	}
}

func (t *trace) note(format string, args ...any) { t.line(fmt.Sprintf(format, args...)) }

// bytes returns the lines so far, and a digest of the traffic.
func (t *trace) bytes() []byte {
	var traffic uint64
	for _, n := range t.nets {
		traffic += n.Digest()
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return fmt.Appendf(bytes.Clone(t.buf.Bytes()), "digest of the network's bytes: %016x\n", traffic)
}

// handler writes a node's log to the trace.
func (t *trace) handler(who string) slog.Handler {
	return slog.NewTextHandler(lineWriter{t, who}, &slog.HandlerOptions{
		Level: slog.LevelInfo,
		ReplaceAttr: func(groups []string, a slog.Attr) slog.Attr {
			if len(groups) == 0 && a.Key == slog.TimeKey {
				return slog.Attr{}
			}
			return a
		},
	})
}

type lineWriter struct {
	trace *trace
	who   string
}

func (w lineWriter) Write(b []byte) (int, error) {
	line := w.who + " " + string(bytes.TrimSpace(b))
	w.trace.line(line)
	for alarm := range alarms {
		if strings.Contains(line, alarm) {
			w.trace.alarm(line)
		}
	}
	return len(b), nil
}
