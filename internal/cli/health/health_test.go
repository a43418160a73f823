package health

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"chronik/internal/testing/clitest"
)

func run(t testing.TB, args ...string) (string, error) {
	cmd, out := Command(), &bytes.Buffer{}
	cmd.SetArgs(append([]string{"--timeout", "1m"}, args...))
	cmd.SetOut(out)
	cmd.SetErr(io.Discard)
	cmd.SilenceUsage = true
	err := cmd.ExecuteContext(t.Context())
	return strings.TrimSpace(out.String()), err
}

var echo = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = fmt.Fprintln(w, r.URL) })

func TestRoutes(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		node := clitest.Serve(t, echo)
		for flags, want := range map[string]string{"": "/healthz", "--ready": "/readyz", "--ready --in-sync": "/readyz?replicas=in-sync",
			"--applied": "/readyz?file=applied", "--applied --in-sync": "/readyz?file=applied&replicas=in-sync"} {
			if got, err := run(t, append(strings.Fields(flags), node.URL)...); got != want || err != nil {
				t.Errorf("%s: %q, %v", flags, got, err)
			}
		}
	})
}

func TestSuccessIsSilentInScripts(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		cmd, notes := Command(), &bytes.Buffer{}
		cmd.SetArgs([]string{clitest.Serve(t, echo).URL})
		cmd.SetOut(io.Discard)
		cmd.SetErr(notes)
		if err := cmd.ExecuteContext(t.Context()); err != nil || notes.Len() > 0 {
			t.Errorf("%q, %v", notes, err)
		}
	})
}

func TestAddressFromConfiguration(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		plain, secure := clitest.Serve(t, echo), clitest.Unstarted(t, echo)
		secure.StartTLS()
		t.Setenv("CHRONIK_IMAGE_HTTP", strings.Replace(plain.URL, "http://127.0.0.1", "0.0.0.0", 1))
		if _, err := run(t); err != nil {
			t.Error(err)
		}
		plain.Close()
		if _, err := run(t); err == nil || !strings.Contains(err.Error(), "no answer from "+plain.URL) {
			t.Errorf("without a node: %v", err)
		}
		file := filepath.Join(t.TempDir(), "chronik.toml") // incomplete: flags name the certificate
		if err := os.WriteFile(file, fmt.Appendf(nil, "http = %q\n", secure.URL), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := run(t, "--config", file); err != nil {
			t.Error(err)
		}
		t.Setenv("CHRONIK_HTTP", "none")
		if _, err := run(t, "--config", file); err == nil || !strings.Contains(err.Error(), "http=none") {
			t.Errorf("without a listener: %v", err)
		}
	})
}

func TestOnlyStatus200IsHealthy(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		for _, status := range []int{http.StatusServiceUnavailable, http.StatusFound, http.StatusNotFound} {
			node := clitest.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "replaying\x1b", status) }))
			if _, err := run(t, node.URL); err == nil || !strings.Contains(err.Error(), fmt.Sprintf(`status %d: "replaying\x1b"`, status)) {
				t.Errorf("status %d: %v", status, err)
			}
		}
	})
}
