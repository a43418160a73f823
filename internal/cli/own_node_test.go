package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/testkit"
)

// Commands with the environment of a node, as under `docker compose exec`, need no address.
func TestCommandsFindTheirNode(t *testing.T) {
	const image = "CHRONIK_IMAGE_KAFKA=0.0.0.0:9092 CHRONIK_IMAGE_HTTP=0.0.0.0:6092 CHRONIK_IMAGE_DATA=DIR "
	for name, row := range map[string]struct{ environ, flags string }{
		"another port":   {environ: image + "KAFKA_LISTENERS=PLAINTEXT://:19092"},
		"published port": {environ: image + "KAFKA_ADVERTISED_HOST_NAME=localhost KAFKA_ADVERTISED_PORT=29092"},
		"host's address": {environ: image + "CHRONIK_ADVERTISE=192.0.2.1:1"},
		"flag of start":  {environ: image, flags: "--advertise localhost:29092"},
		"outside":        {environ: "CHRONIK_DATA=DIR CHRONIK_KAFKA=127.0.0.1:19092"},
		"first listener needs a login": {environ: image + "KAFKA_LISTENERS=SASL_PLAINTEXT://:9092,PLAINTEXT://:19092 " +
			"KAFKA_ADVERTISED_LISTENERS=SASL_PLAINTEXT://192.0.2.1:1,PLAINTEXT://192.0.2.1:2"},
	} {
		t.Run(name, func(t *testing.T) {
			clitest.Bubble(t, func(t testing.TB) {
				for entry := range strings.FieldsSeq(strings.Replace(row.environ, "DIR", t.TempDir(), 1)) {
					name, value, _ := strings.Cut(entry, "=")
					t.Setenv(name, value)
				}
				ctx, stop := context.WithCancel(t.Context())
				var log testkit.Buffer
				ended := make(chan int)
				go func() {
					ended <- harness.Execute(ctx, strings.Fields("start "+row.flags), strings.NewReader(""), &log, &log)
				}()
				defer func() { stop(); <-ended }()
				for code, tries := exit.Failure, 0; code != exit.OK && tries < 100; tries++ {
					time.Sleep(100 * time.Millisecond)
					code, _, _ = harness.Run(t, "health", "--ready")
				}
				for _, command := range []string{"topic create orders", "produce orders", "consume orders --from start --count 1", "cluster status --check"} {
					if code, _, stderr := harness.RunWith(t, "tea\n", strings.Fields(command)...); code != exit.OK {
						t.Fatalf("%s: %s\n%s", command, stderr, &log)
					}
				}
				if code, _, _ := harness.Run(t, "topic", "list", "-b", harness.DeadAddress); code == exit.OK {
					t.Error("the node of the environment replaces --bootstrap")
				}
			})
		})
	}
}

func TestCommandsFindThePackageFile(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dir := t.TempDir()
		sandbox := clitest.Sandbox(t)
		sandbox.PackageFile = filepath.Join(dir, "chronik.toml")
		t = clitest.With(t, sandbox)
		settings := fmt.Appendf(nil, "data = %q\nkafka = '127.0.0.1:19092'\nhttp = '127.0.0.1:16092'\n", filepath.Join(dir, "data"))
		if err := os.WriteFile(sandbox.PackageFile, settings, 0o600); err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(t.Context())
		var log testkit.Buffer
		ended := make(chan int)
		go func() {
			ended <- harness.Execute(ctx, []string{"start", "--config", sandbox.PackageFile}, strings.NewReader(""), &log, &log)
		}()
		defer func() { stop(); <-ended }()
		for _, command := range []string{"health --in-sync --wait --wait-timeout 1m", "topic create orders", "cluster status --check"} {
			if code, _, stderr := harness.Run(t, strings.Fields(command)...); code != exit.OK {
				t.Fatalf("%s: %s\n%s", command, stderr, &log)
			}
		}
		for command, uses := range map[string]bool{"recover --dry-run": true, "tier check": true, "recover --dry-run --data " + dir + "/typo": false} {
			var shown strings.Builder
			harness.Execute(t.Context(), strings.Fields(command), strings.NewReader(""), io.Discard, output.Attended{Writer: &shown})
			if stderr := shown.String(); strings.Contains(stderr, "using "+sandbox.PackageFile) != uses {
				t.Errorf("%s: %s", command, stderr)
			}
		}
		t.Setenv("CHRONIK_CONFIG", os.DevNull)
		if code, _, _ := harness.Run(t, "health"); code == exit.OK {
			t.Error("the package's file replaces the one that the environment names")
		}
	})
}
