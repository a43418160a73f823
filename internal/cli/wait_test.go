package cli

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

// A wait outlasts nodes that are not listening yet, and a cluster that lacks a node.
func TestWaitForNodes(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		start := func(id string) *harness.Node {
			return harness.StartNode(t, "--data", t.TempDir(), "--kafka", "127.0.0.1:910"+id, "--http", "127.0.0.1:610"+id,
				"--set", "node.id="+id, "--set", "cluster.voters=1@127.0.0.1:7101,2@127.0.0.1:7102,3@127.0.0.1:7103")
		}
		var waiting sync.WaitGroup
		waiting.Go(func() {
			code, out, notes := harness.Run(t, "health", "--ready", "--wait", "127.0.0.1:6103")
			if code != 0 || out != "ready\n" || !strings.Contains(notes, "still waiting: no answer") {
				t.Errorf("health: exit code %d\n%s%s", code, out, notes)
			}
		})
		time.Sleep(15 * time.Second)
		start("1")
		start("2")
		third := start("3")
		waiting.Wait()
		harness.RunSteps(t, "127.0.0.1:9101", []harness.Step{{Args: "cluster status --wait", Want: "3 of 3 brokers live"}})

		third.Stop(t)
		code, out, notes := harness.Run(t, strings.Fields("cluster status --json --wait --wait-timeout 20s -b 127.0.0.1:9101")...)
		if code != 1 || !json.Valid([]byte(out)) ||
			!strings.Contains(notes, "gave up waiting after 20s: Node 3 is down") {
			t.Errorf("without node 3: exit code %d\n%s%s", code, out, notes)
		}
	})
}

// The second round begins while the table and the standby still report that nothing is missing.
func TestWaitForCopies(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		bucket := t.TempDir()
		_, primary := harness.StartWithBucket(t, bucket, "--data", t.TempDir())
		_, standby := harness.StartWithBucket(t, bucket, "--data", t.TempDir())
		harness.RunSteps(t, standby, []harness.Step{
			{Args: "region follow --wait --wait-timeout 3s", Code: 1, Want: "gave up waiting after 3s"},
			{Args: "region status --wait --wait-timeout 3s", Code: 1, Want: "not a standby"},
		})
		harness.RunSteps(t, primary, []harness.Step{
			{Args: "topic create orders -p 3 -c chronik.table=iceberg -c chronik.table.interval.ms=20000"},
			{Stdin: "tea\n", Args: "produce orders -p 0"},
			{Args: "backup status --wait --wait-timeout 3s", Code: 1, Want: "not protected: orders (orders: its records are only on the disks); backup is off"},
			{Args: "backup on"},
			{Args: "region publish"},
			{Args: "backup status --wait", Want: "protected"},
			{Args: "table describe orders --wait --json", Want: `"records": 1,`},
		})
		harness.RunSteps(t, standby, []harness.Step{
			{Args: "region follow --wait"},
			{Args: "region status --wait"},
			{Args: "consume orders --from start", Want: "=tea\n"},
			{Args: "table describe orders --wait", Code: 1, Want: "is a standby"},
		})

		harness.RunSteps(t, primary, []harness.Step{
			{Stdin: "cup\n", Args: "produce orders -p 1"},
			{Args: "table describe orders --wait --json", Want: `"records": 2,`},
			{Stdin: "pot\n", Args: "produce orders -p 2"},
		})
		harness.RunSteps(t, standby, []harness.Step{
			{Args: "region status --wait"},
			{Args: "consume orders --from start", Want: "pot\n"},
		})
		harness.RunSteps(t, primary, []harness.Step{{Stdin: "jug\n", Args: "produce newer"}})
		harness.RunSteps(t, standby, []harness.Step{
			{Args: "region status --wait"},
			{Args: "consume newer --from start", Want: "=jug\n"},
		})
	})
}

func TestWaitForADeadLetter(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: harness.WorkersState, Args: "apply -"},
			{Args: "queue dead workers --wait --wait-timeout 3s", Code: 1, Want: "after 3s: the group has no dead letters"},
		})
		harness.PostLetters(t, addr, harness.LetterOf("workers", "jobs", 7, "bad"))
		harness.RunSteps(t, addr, []harness.Step{{Args: "queue dead workers --wait", Want: "jobs/0@7"}})
	})
}

func TestWaitEndsAtAMistake(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		_, addr := harness.StartWithBucket(t, t.TempDir(), "--data", t.TempDir())
		t.Setenv("CHRONIK_PASSWORD", "wrong")
		began := time.Now()
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "cluster status --wait-timeout 1m", Code: 2, Want: "needs --wait"},
			{Args: "cluster status --wait --wait-timeout -1m", Code: 2, Want: "--wait-timeout"},
			{Args: "cluster status --wait --wait-timeout 1m --tls-ca missing.crt", Code: 2, Want: "missing.crt"},
			{Args: "cluster status --wait --wait-timeout 1m --user alice", Code: 1, Want: "SASL"},
			{Args: "table describe typo --wait --wait-timeout 1m", Code: 1, Want: "typo"},
			{Args: "queue dead typo --wait --wait-timeout 1m", Code: 1, Want: "has no dead-letter topic"},
			{Args: "queue dead workers --dead-letter-topic typo --wait --wait-timeout 1m", Code: 1, Want: "dead-letter topic typo"},
			{Args: "region follow s3://typo --wait --wait-timeout 1m", Code: 1, Want: "the nodes use the bucket"},
		})
		if time.Since(began) >= time.Minute {
			t.Error("a command waited for its timeout")
		}
	})
}

func TestWaitEndsAtAWrongProtocol(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		certs := t.TempDir()
		if code, _, stderr := harness.Run(t, "cert", "cluster", "--nodes", "1", "--host", "127.0.0.1", "--out", certs); code != 0 {
			t.Fatal(stderr)
		}
		start := "start --kafka 127.0.0.1:7001 --kafka tls://127.0.0.1:7002 --kafka sasl://127.0.0.1:7003 --http https://127.0.0.1:7004" +
			" --data " + t.TempDir() + " --tls-cert " + certs + "/node-1/node.crt --tls-key " + certs + "/node-1/node.key"
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan int)
		go func() {
			ended <- harness.Execute(ctx, strings.Fields(start), strings.NewReader(""), io.Discard, io.Discard)
		}()
		defer func() { stop(); <-ended }()
		wait := func(command string) (int, string) {
			code, _, stderr := harness.Run(t, strings.Fields(command+" --wait --wait-timeout 1m")...)
			return code, stderr
		}
		if code, stderr := wait("health --ready https://127.0.0.1:7004"); code != 0 {
			t.Fatal(stderr)
		}
		plain := clitest.Serve(t, http.NotFoundHandler()).Listener.Addr().String()
		for _, command := range []string{
			"health 7004", "health 7001", "health 7002", "health " + plain, "health https://" + plain,
			"cluster status -b 127.0.0.1:7001 --tls", "cluster status -b 127.0.0.1:7002", "cluster status -b 127.0.0.1:7003",
			"cluster status --http https://" + plain, "cluster status --http 127.0.0.1:7001",
		} {
			if code, stderr := wait(command); code != 1 || strings.Contains(stderr, "gave up waiting") {
				t.Errorf("%s: exit code %d, %s", command, code, stderr)
			}
		}
		// A proxy hangs up in the same way while no node is behind it.
		proxy := clitest.Serve(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
		if _, stderr := wait("health " + proxy.URL); !strings.Contains(stderr, "gave up waiting") {
			t.Errorf("behind a proxy: %s", stderr)
		}
	})
}
