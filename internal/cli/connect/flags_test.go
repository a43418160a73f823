package connect

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"chronik/test/cert"
)

// A timeout after a response does not claim that no broker responds.
func TestTimeoutAfterResponse(t *testing.T) {
	c := &Flags{Timeout: 5 * time.Second, Bootstrap: []string{"here:1"}}
	dial := &net.OpError{Op: "dial", Err: errors.New("refused")}
	for _, err := range []error{fmt.Errorf("create b: %w", context.DeadlineExceeded), dial} {
		c.answered = false
		if got := c.Explain(err).Error(); !strings.Contains(got, "no broker responds at here:1") || !strings.Contains(got, "chronik start") {
			t.Error(got)
		}
		c.answered = true
		if got := c.Explain(err).Error(); !strings.Contains(got, "not completed within --timeout 5s") || !strings.Contains(got, "chronik cluster status") {
			t.Error(got)
		}
	}
}

// Editors on Windows save certificates with a byte-order mark.
func TestCAWithByteOrderMark(t *testing.T) {
	file, _, _ := cert.Write(t, t.TempDir(), "x", 1)
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, append([]byte("\xef\xbb\xbf"), text...), 0o600); err != nil {
		t.Fatal(err)
	}
	if conf, err := (&security{ca: file}).tlsConfig(); err != nil || conf.RootCAs == nil {
		t.Error(err)
	}
}
