//go:build integration

package monitoring

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"go.yaml.in/yaml/v3"

	"chronik/test/lib/node"
)

type rule struct {
	Alert, Expr         string
	For                 string `yaml:",omitempty"`
	Labels, Annotations map[string]string
}

type ruleFile struct {
	Groups []struct {
		Name  string
		Rules []*rule
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, name string) []byte {
	text, err := os.ReadFile(filepath.Join(node.Root(t), name))
	must(t, err)
	return text
}

const alertsFile = "deploy/monitoring/alerts.yaml"

// rules returns the file of alerts, and the rules in it.
func rules(t *testing.T) (file ruleFile, all []*rule) {
	must(t, yaml.Unmarshal(read(t, alertsFile), &file))
	for _, g := range file.Groups {
		all = append(all, g.Rules...)
	}
	return file, all
}

type query struct{ Expr, LegendFormat string }

// queries returns the queries of the dashboard's panels.
func queries(t *testing.T) (all []query) {
	var dashboard struct{ Panels []struct{ Targets []query } }
	must(t, json.Unmarshal(read(t, "deploy/monitoring/dashboard.json"), &dashboard))
	for _, p := range dashboard.Panels {
		all = append(all, p.Targets...)
	}
	if len(all) == 0 {
		t.Fatal("the dashboard has no queries")
	}
	return all
}

func TestEachAlertHasARemedy(t *testing.T) {
	var alerts, rows []string
	_, all := rules(t)
	for _, r := range all {
		alerts = append(alerts, r.Alert)
		if s := r.Labels["severity"]; s != "critical" && s != "warning" || r.Annotations["summary"] == "" {
			t.Errorf("%s lacks a severity or a summary", r.Alert)
		}
	}
	for _, row := range regexp.MustCompile("(?m)^\\| `(Chronik\\w+)` \\| .+ \\| .+ \\|$").FindAllSubmatch(read(t, "docs/reference/troubleshooting.md"), -1) {
		rows = append(rows, string(row[1]))
	}
	if len(alerts) == 0 || !slices.Equal(alerts, rows) {
		t.Errorf("the rules are\n%v\nbut the troubleshooting page has\n%v", alerts, rows)
	}
}

var absentWhileWell = []string{"chronik_group_paused", "chronik_group_waiting_position", "chronik_group_consumers_lost"}

// This test needs no Prometheus.
func TestNodesHaveTheMetrics(t *testing.T) {
	first, second := startRegions(t)
	first.run("backup", "on")
	var exprs []string
	_, all := rules(t)
	for _, r := range all {
		exprs = append(exprs, r.Expr)
	}
	for _, q := range queries(t) {
		exprs = append(exprs, q.Expr)
	}
	name := regexp.MustCompile(`\b(chronik|process|go)_\w+`)
	for _, expr := range exprs {
		for _, metric := range name.FindAllString(expr, -1) {
			if metric == "chronik_certificate_expiry_seconds" { // these nodes have no TLS; see TestAlerts
				continue
			}
			if slices.Contains(absentWhileWell, metric) {
				continue
			}
			sample := regexp.MustCompile(`(?m)^` + metric + `[{ ]`)
			first.await("a node has "+metric, func() bool { return sample.MatchString(first.metrics() + second.metrics()) })
		}
	}
}
