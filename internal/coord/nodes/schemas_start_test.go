package nodes

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"testing"

	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// A node that waits for a controller sends clients on to their next URL.
func TestSchemasOfAStartingNode(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		free := nodetest.FreeAddresses(t, 4)
		voters := "cluster.voters=1@" + free[0] + ",2@" + free[1] + ",3@" + free[2]
		n := nodetest.NewNode(t, nodetest.Load(t, "/data", voters, "schemas="+free[3]), vfstest.NewMem(0))
		ctx, cancel := context.WithCancel(t.Context())
		var starting sync.WaitGroup
		defer starting.Wait()
		defer cancel()
		starting.Go(func() {
			if n.Start(ctx) == nil {
				t.Error("one of three voters has started")
			}
		})
		r := nodetest.Registry{T: t, URL: "http://" + free[3], Header: http.Header{}}
		testkit.Eventually(t, "a response", func() bool {
			status, text, err := r.Try("GET", "/schemas/ids/1", "")
			if err == nil && (status != http.StatusServiceUnavailable || !strings.Contains(text, `50301,"message":"the node is starting`)) {
				t.Fatalf("got %d %s", status, text)
			}
			return err == nil
		})
	})
}
