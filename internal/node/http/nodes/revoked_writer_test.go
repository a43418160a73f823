package nodes

import (
	"bufio"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// A stream of records goes on while its token is valid, and writes nothing after its removal.
func TestRemovedTokenEndsStreamOfWrites(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		tokens := nodetest.TokenFile(t)
		n := nodetest.Start(t, "http.admin.tokens="+tokens)
		n.Change(t, "POST /v1/topics", `{"name": "orders", "partitions": 1}`)
		_, addr := n.Serves()
		in, out := io.Pipe()
		defer out.Close()
		send := func() { _, _ = io.WriteString(out, `{"value": {"type": "JSON", "data": 1}}`) } // the report shows a failure
		req, err := http.NewRequestWithContext(testkit.Context(t, time.Minute), http.MethodPost,
			"http://"+addr+"/v3/clusters/"+n.Image().ClusterID()+"/topics/orders/records", in)
		if err != nil {
			t.Fatal(err)
		}
		req.Header = http.Header{"Authorization": {"Bearer " + nodetest.AliceToken}, "Content-Type": {"application/json"}}
		go send()
		resp, err := nodetest.HTTP(t).Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		reports := bufio.NewScanner(resp.Body)
		want := func(text string) {
			t.Helper()
			if !reports.Scan() || !strings.Contains(reports.Text(), text) {
				t.Fatalf("report %q, want %s: %v", reports.Text(), text, reports.Err())
			}
		}
		want(`"offset":0,`)
		time.Sleep(2 * time.Second)
		send()
		want(`"offset":1,`)

		if err := os.WriteFile(tokens, []byte("nobody "+nodetest.NobodyToken+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Second)
		send()
		want("the login is no longer valid")
		if reports.Scan() {
			t.Errorf("the stream goes on with %q", reports.Text())
		}
		if end := n.Partition(t, "orders").LogEnd(); end != 2 {
			t.Errorf("the topic has %d records, want 2", end)
		}
	})
}
