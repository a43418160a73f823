package cli

import (
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func parseSource(t *testing.T, path string) *ast.File {
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	return file
}

// declaredProblems returns a problem for each row of health's kinds.go, with node 1 and orders/0.
func declaredProblems(t *testing.T) (all []api.HealthProblem) {
	values := map[string]ast.Expr{}
	var rows []*ast.CompositeLit
	for _, name := range []string{"kinds.go", "vitals.go"} {
		for node := range ast.Preorder(parseSource(t, "../node/observe/health/"+name)) {
			if spec, ok := node.(*ast.ValueSpec); ok && len(spec.Values) > 0 {
				values[spec.Names[0].Name] = spec.Values[0]
				if row, ok := spec.Values[0].(*ast.CompositeLit); ok && name == "kinds.go" {
					rows = append(rows, row)
				}
			}
		}
	}
	var text func(ast.Expr) string
	text = func(e ast.Expr) string {
		switch e := e.(type) {
		case *ast.BinaryExpr:
			return text(e.X) + text(e.Y)
		case *ast.Ident:
			return text(values[e.Name])
		case *ast.SelectorExpr:
			field := slices.Index([]string{"name", "severity", "summary", "next", "command"}, e.Sel.Name)
			return text(values[e.X.(*ast.Ident).Name].(*ast.CompositeLit).Elts[field])
		}
		s, _ := strconv.Unquote(e.(*ast.BasicLit).Value)
		return s
	}
	fill := strings.NewReplacer("{node}", "1", "{example}", "orders/0",
		"{topic}", "orders", "{group}", "g", "{wanted}", "3", "{preview}", "", "{erasure}", "7").Replace
	for _, row := range rows {
		p := api.HealthProblem{Kind: text(row.Elts[0]), Severity: row.Elts[1].(*ast.Ident).Name, Why: "its cause",
			Summary: fill(text(row.Elts[2])), Next: fill(text(row.Elts[3])), Command: fill(text(row.Elts[4]))}
		if strings.Contains(text(row.Elts[2]), "{node}") {
			p.Node = new(kafka.BrokerID(1))
		}
		if strings.Contains(p.Summary, "{partitions}") {
			p.Partitions, p.Examples = 1, []string{"orders/0"}
		}
		all = append(all, p)
	}
	return all
}

// nodeWith starts a node of orders/0 that has only the given problem, and returns its HTTP address.
func nodeWith(t testing.TB, p api.HealthProblem) string {
	partition := api.PartitionView{Leader: 1, Replicas: []kafka.BrokerID{1}}
	return serveViews(t, map[string]any{
		"/v1/health":            api.HealthView{Problems: []api.HealthProblem{p}},
		"/v1/cluster":           oneLiveBroker(),
		"/v1/differences":       api.DifferencesView{},
		"/v1/explain/orders/0":  api.Explanation{Topic: "orders", Node: 1, PartitionView: partition},
		"/v1/consumer-groups/g": api.GroupView{Offsets: []api.GroupOffset{{Topic: "orders"}}},
		"/v1/transactions/t":    api.TransactionView{Partitions: []api.TransactionPartition{{Topic: "orders"}}},
		"/v1/audit":             api.AuditView{Node: 1},
	})
}

func oneLiveBroker() api.ClusterView {
	return api.ClusterView{ClusterID: "c", Node: 1, Controller: 1,
		Brokers: []api.BrokerView{{ID: 1, State: api.StateLive}}}
}

// serveViews responds with a view for each path, and with status 403 to all others.
func serveViews(t testing.TB, views map[string]any) string {
	return clitest.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		view, ok := views[r.URL.Path]
		if !ok {
			w.WriteHeader(http.StatusForbidden)
		}
		_ = json.NewEncoder(w).Encode(view)
	})).Listener.Addr().String()
}

// listing are the commands that print the list.
var listing = []string{
	"cluster status", "cluster status --check", "explain orders/0", "explain g", "explain --transaction t",
	"audit", "audit orders",
}

// acting are the other commands that a problem may name. They do not print the list, so a problem
// may name one only as a step: to repair, to test the cause, or to see the objects concerned.
var acting = []string{
	"cluster may-stop", "cluster upgrade", "topic alter", "topic empty", "restore", "log dump", "tier check",
	"tier verify", "table list", "region status", "link status", "group list", "group lag", "txn list",
	"user list", "erasures",
}

func TestCommandsShowEachKindOfProblem(t *testing.T) {
	problems := declaredProblems(t)
	if len(problems) < 80 {
		t.Fatalf("found only %d kinds", len(problems))
	}
	clitest.Bubble(t, func(t testing.TB) {
		for _, p := range problems {
			addr := nodeWith(t, p)
			// These list groups, and harm nothing else that a command may be asked about.
			unrelated := p.Kind == "group_paused" || strings.HasPrefix(p.Summary, "Further groups")
			for _, line := range listing {
				if unrelated && strings.Contains(line, " ") && !strings.HasPrefix(line, "cluster ") {
					continue
				}
				code, out, errs := harness.Run(t, strings.Fields(line+" --http "+addr)...)
				lacks := func(text string) bool { return !strings.Contains(out, text) }
				if code != 0 || slices.ContainsFunc([]string{p.Severity + ": " + p.Summary, p.Why, p.Next}, lacks) {
					t.Errorf("%s does not show %s: exit code %d\n%s%s", line, p.Kind, code, out, errs)
				}
			}
		}
	})
}

func TestProblemsNameCommandsThatHelp(t *testing.T) {
	inText := regexp.MustCompile(`chronik ([a-z][^,.:;']*)`)
	for _, p := range declaredProblems(t) {
		for _, m := range inText.FindAllStringSubmatch(p.Next, -1) {
			if err := checkCommand(newRoot(), m[1]); err != nil {
				t.Errorf("%s: %v", p.Kind, err)
			}
		}
		line, named := strings.CutPrefix(p.Command, "chronik ")
		if !named {
			continue
		}
		cmd, args, err := newRoot().Find(strings.Fields(line))
		if err == nil {
			err = cmd.ParseFlags(args)
		}
		if err == nil {
			err = cmd.ValidateArgs(cmd.Flags().Args())
		}
		if err != nil {
			t.Errorf("%s: %s: %v", p.Kind, p.Command, err)
		} else if !slices.Contains(listing, line) &&
			!slices.Contains(acting, strings.TrimPrefix(cmd.CommandPath(), "chronik ")) {
			t.Errorf("%s refers to %s, which does not show it", p.Kind, p.Command)
		}
	}
}

// No message may send a reader to the liveness probe, which shows no problem.
func TestCommandsInMessagesExist(t *testing.T) {
	reference := regexp.MustCompile("(?:['`]|\\b(?:see|run|with|by) )chronik ([a-z][^,.:;'`%)]*)")
	root, checked := newRoot(), 0
	err := filepath.WalkDir("..", func(path string, _ fs.DirEntry, err error) error {
		if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") ||
			strings.HasPrefix(path, "../testing") {
			return err
		}
		for node := range ast.Preorder(parseSource(t, path)) {
			literal, ok := node.(*ast.BasicLit)
			if !ok || literal.Kind != token.STRING {
				continue
			}
			text, _ := strconv.Unquote(literal.Value)
			for _, m := range reference.FindAllStringSubmatch(text, -1) {
				checked++
				line, _, _ := strings.Cut(m[1], " or ")
				if err := checkCommand(root, line); err != nil || line == "health" {
					t.Errorf("%s refers to chronik %s: %v", path, m[1], err)
				}
			}
		}
		return nil
	})
	if err != nil || checked < 100 {
		t.Errorf("checked %d references: %v", checked, err)
	}
}
