//go:build integration

package broker

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"testing"

	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// A node that waits for a controller sends clients on to their next URL.
func TestSchemasOfAStartingNode(t *testing.T) {
	t.Parallel()
	free := freePorts(t, 4)
	voters := "cluster.voters=1@" + free[0] + ",2@" + free[1] + ",3@" + free[2]
	n := newNode(load(t, "/data", voters, "schemas="+free[3]), vfstest.NewMem(0))
	ctx, cancel := context.WithCancel(t.Context())
	var starting sync.WaitGroup
	defer starting.Wait()
	defer cancel()
	starting.Go(func() {
		if n.Start(ctx) == nil {
			t.Error("one of three voters has started")
		}
	})
	r := registryClient{t, "http://" + free[3], http.Header{}}
	testkit.Eventually(t, "a response", func() bool {
		status, text, err := r.try("GET", "/schemas/ids/1", "")
		if err == nil && (status != http.StatusServiceUnavailable || !strings.Contains(text, `50301,"message":"the node is starting`)) {
			t.Fatalf("got %d %s", status, text)
		}
		return err == nil
	})
}
