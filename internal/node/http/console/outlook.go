package console

import (
	"fmt"
	"net/http"

	"chronik/internal/base/human"
	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/health"
)

// outlook is what the frame of every page says about the cluster.
type outlook struct {
	Affected string // the problems that affect clients; "" for none
	Down     string // the nodes that are down; "" for none
	// Outdated is true if the node has no controller, so that it may not know which nodes and
	// partitions have failed.
	Outdated bool
	// Consoles link to this page on the other nodes. The script shows them once this node has
	// stopped responding, when it is too late to ask for them.
	Consoles []anchor
}

// frameHeader asks for the frame of a page without its contents. The script sends it for pages that
// do not refresh, whose contents may be costly, such as a search.
const frameHeader = "Chronik-Frame"

// problemsNamed is the number of problems that the frame names.
const problemsNamed = 3

// loadHealth gets the cluster's health, unless the visitor may not see it: each refusal would be a
// line in the audit log.
func (r *request) loadHealth() part[api.HealthView] {
	request := http.MethodGet + " " + v1("health")
	r.learnVerdicts([]string{request})
	if r.verdicts.refuses(request) {
		return part[api.HealthView]{Err: statusError(http.StatusForbidden, "you may not see the cluster's health")}
	}
	return load[api.HealthView](r, v1("health"))
}

// outlook is empty if the health is unknown. The overview reports that.
func (r *request) outlook() (o outlook) {
	h := r.health().Value
	var critical, down []string
	for _, p := range health.Grouped(h.Problems) {
		if p.Severity == api.HealthCritical {
			critical = append(critical, p.Summary)
		}
		if p.Kind == "node_fenced" {
			down = append(down, p.Summary)
		}
		o.Outdated = o.Outdated || p.Kind == "no_controller"
	}
	if r.path != "" { // the overview lists them in full
		o.Affected = summarize(critical)
		o.Down = summarize(down)
	}
	o.Consoles = otherConsoles(&h, r.with())
	return o
}

func summarize(problems []string) (text string) {
	for _, summary := range problems[:min(len(problems), problemsNamed)] {
		text += sentence(summary) + " "
	}
	if more := len(problems) - problemsNamed; more > 0 {
		text += "And " + human.Count(more, "more problem") + ". "
	}
	return text
}

// otherConsoles links to a page on the other nodes that have responded. It leaves out a URL that
// several nodes report, as behind a load balancer, because that does not lead to a certain node.
func otherConsoles(h *api.HealthView, page string) (links []anchor) {
	reported := map[string]int{}
	for _, n := range h.Nodes {
		reported[n.Console]++
	}
	for _, n := range h.Nodes {
		if n.ID != h.Node && n.Console != "" && reported[n.Console] == 1 {
			links = append(links, anchor{Label: fmt.Sprint("node ", n.ID), URL: n.Console + page})
		}
	}
	return links
}
