package httpapi

import (
	"context"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
)

func TestErrorsNameTheMissingController(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const cause = "reaches no controller: 2 of the voters [1 2 3] must be running"
		metadata := three()
		metadata.status.Leader = kafka.NoLeader
		node, s := serve(t, metadata)
		for _, path := range []string{"/v1/health", "/v1/topic-summaries"} {
			var p api.Problem
			if code := node.getJSON(t, path, &p); code != 503 || !strings.Contains(p.Error, cause) {
				t.Errorf("%s: %d %s", path, code, p.Error)
			}
		}
		c := s.components.Load()
		for dryRun, want := range map[bool]string{false: "may still succeed", true: "changed nothing"} {
			got := refusalOf(c.explainTimeout(context.DeadlineExceeded, dryRun))
			if got.status != 504 || !strings.Contains(got.Error(), want) || !strings.Contains(got.Error(), cause) {
				t.Errorf("dry run %v: %d %v", dryRun, got.status, got)
			}
		}
	})
}

// A node without logins must not only ask for one.
func TestRefusalWithoutLogins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, open := serve(t, three())
		for s, want := range map[*Server]bool{open: true, guardedServer(t): false} {
			_, err := s.searcher(httptest.NewRequest("GET", "/v1/search", nil))
			if err == nil || strings.Contains(err.Error(), "no Kafka listener admits") != want {
				t.Errorf("without logins %v: %v", want, err)
			}
		}
	})
}
