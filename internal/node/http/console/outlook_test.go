package console

import (
	"net/http"
	"testing"

	"chronik/internal/node/http/api"
)

func TestEachPageSaysWhenClientsAreAffected(t *testing.T) {
	slow := api.HealthProblem{Kind: "under_replicated", Severity: api.HealthWarning, Summary: "Replicas lag"}
	lost := api.HealthProblem{Kind: "no_controller", Severity: api.HealthCritical, Summary: "There is no controller"}
	with := func(status string, problems ...api.HealthProblem) *site {
		return newSite(t, map[string]any{
			"GET /v1/health":          api.HealthView{Status: status, Problems: problems},
			"GET /v1/topic-summaries": api.TopicPage{},
			"GET /v1/consumer-groups": &api.StatusError{Status: http.StatusServiceUnavailable, Text: "no coordinator"},
		})
	}
	for page, status := range map[string]int{"topics": 200, "topic-create": 200, "groups": 503, "nowhere": 404} {
		with(api.HealthCritical, lost, slow).get(page).
			want(status, "Clients are affected", "There is no controller.", "may be out of date").lacks(slow.Summary)
		with(api.HealthWarning, slow).get(page).lacks("Clients are affected")
	}
}

func TestPagesDoNotAskForHealthThatIsRefused(t *testing.T) {
	refusal := api.Permission{Request: "GET /v1/health", Status: http.StatusForbidden}
	s := newSite(t, map[string]any{"GET /v1/permissions": api.PermissionsView{Requests: []api.Permission{refusal}}})
	s.get("topic-create").want(200)
	if s.healthCalls != 0 {
		t.Errorf("%d requests", s.healthCalls)
	}
}

func TestLinksToOtherConsoles(t *testing.T) {
	s := newSite(t, map[string]any{"GET /v1/health": api.HealthView{Node: 1, Nodes: []api.NodeHealth{
		{ID: 1, Console: "http://one/console/"},
		{ID: 2, Console: "http://two/console/"},
		{ID: 3}, // has no console to link to
		{ID: 4, Console: "http://balancer/console/"},
		{ID: 5, Console: "http://balancer/console/"},
	}}})
	s.get("topic-create?name=a").want(200, `data-url="http://two/console/topic-create?name=a">node 2`).
		lacks("http://one", "node 3", "balancer")
	s.healthCalls = 0
	s.get("")
	if s.healthCalls != 1 {
		t.Errorf("the overview and its frame have made %d requests", s.healthCalls)
	}
}
