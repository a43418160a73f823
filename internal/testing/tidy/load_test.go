package tidy

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	// needsTheMachine matches what no test of `make test` uses: sockets, processes, signals, and
	// counts of allocations, which include those of other goroutines and of emptied pools.
	needsTheMachine = regexp.MustCompile(`^(net\.(Listen(TCP|Packet|Config)?|Dial(er|TCP|Timeout)?)|tls\.(Listen|Dial)|httptest\.New\w*Server|` +
		`exec\.Command\w*|signal\.Notify\w*|syscall\.(Kill|Setrlimit|Getrusage)|http\.(Get|Post|ListenAndServe)|testing\.AllocsPerRun|runtime\.(ReadMemStats|NumGoroutine)|testkit\.(HeapOf|Paced|Stretch)|nodetest\.Real)$`)
	// needsFakeTime matches what such a test uses only in a bubble: waiting, deadlines, and a clock
	// that starts the timers of the code under test.
	needsFakeTime = regexp.MustCompile(`^(time\.(Sleep|After|AfterFunc|Tick|NewTimer|NewTicker|Since|Until)|context\.With(Timeout|Deadline)\w*|` +
		`testkit\.(Eventually|Context|NewLimit)|harness\.(Eventually|AwaitOutput|AwaitHealth)|clock\.System)$`)
)

// The result of `make test` does not depend on the machine's load. A test that needs the machine
// or real time belongs in a file with the build tag integration.
func TestNoTestRacesTheMachine(t *testing.T) {
	packages := map[string][]source{}
	for _, s := range sources(t) {
		if s.test && !strings.HasPrefix(s.dir, "test/") && !s.isIntegration() {
			packages[s.dir] = append(packages[s.dir], s)
		}
	}
	for _, dir := range slices.Sorted(maps.Keys(packages)) {
		for _, problem := range races(packages[dir]) {
			t.Errorf("%s; use fake time and simnet, or move the test to a file *_real_test.go with the tag integration", problem)
		}
	}
}

// The name of a file shows that a plain `go test` leaves it out.
func TestRealTestsAreTagged(t *testing.T) {
	for _, s := range sources(t) {
		if taggedName.MatchString(path.Base(s.path)) && !s.isIntegration() {
			t.Errorf("%s lacks the line //go:build integration", s.path)
		}
	}
}

// `go test ./...` needs only Go. The suites in test/ need programs, root, git or minutes.
func TestSuitesAreTagged(t *testing.T) {
	needOnlyGo := []string{"test/smoke", "test/report", "test/oracle", "test/lib/lab", "test/lib/comparison"}
	for _, s := range sources(t) {
		if s.test && strings.HasPrefix(s.dir, "test/") && !slices.Contains(needOnlyGo, s.dir) && !s.isIntegration() {
			t.Errorf("%s lacks the line //go:build integration", s.path)
		}
	}
}

func TestRaces(t *testing.T) {
	const helpers = `package p
		import ("net"; "testing/synctest"; "time")
		func nap() { time.Sleep(1) }
		func (w world) serve() { net.Listen("tcp", "") }
		func run(t *T, f func()) { synctest.Test(t, func(*T) { f() }) }
		`
	for body, want := range map[string]string{
		`time.Now()`:                           "",
		`nap()`:                                "time.Sleep outside a bubble in nap",
		`synctest.Test(t, func(*T) { nap() })`: "",
		`run(t, nap)`:                          "",
		`run(t, nap); nap()`:                   "time.Sleep outside a bubble in nap",
		`for _, f := range map[int]func(){1: nap} { run(t, f) }`: "",
		`for _, f := range map[int]func(){1: nap} { f() }`:       "time.Sleep outside a bubble in nap",
		`run(t, func() { w.serve() })`:                           "net.Listen in serve",
	} {
		file, err := parser.ParseFile(token.NewFileSet(), "", helpers+"func TestA(t *T) {"+body+"}", 0)
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.TrimPrefix(strings.Join(races([]source{{file: file}}), ""), ": TestA uses "); got != want {
			t.Errorf("%s: %q, want %q", body, got, want)
		}
	}
}

var (
	taggedName     = regexp.MustCompile(`_(real|long)_(linux_)?test\.go$`)
	integrationTag = regexp.MustCompile(`\A//go:build (.* )?integration\b`)
)

func (s source) isIntegration() bool { return integrationTag.Match(s.text) }

// races returns the tests in the files of one package that depend on the machine, each with its
// first cause. It follows the uses of the files' functions and methods by name. An argument of
// synctest.Test runs on fake time. So do the arguments of a helper that starts a bubble, and a map
// of functions in a test that does.
func races(files []source) (problems []string) {
	p := newTestPackage(files)
	for _, s := range files {
		for _, decl := range s.file.Decls {
			fn, ok := decl.(*ast.FuncDecl)
			if !ok || fn.Recv != nil || !isTest.MatchString(fn.Name.Name) || fn.Name.Name == "TestMain" {
				continue
			}
			for _, bubble := range []bool{true, false} { // fake time cannot mend the first kind
				w := walk{testPackage: p, test: fn.Name.Name, seen: map[use]bool{}}
				if w.node(fn.Body, bubble); w.cause != "" {
					problems = append(problems, s.path+": "+fn.Name.Name+" uses "+w.cause)
					break
				}
			}
		}
	}
	return problems
}

var isTest = regexp.MustCompile(`^(Test|Fuzz|Example)`)

// nameOf returns the name of a function, or that of a method after a dot.
func nameOf(fn *ast.FuncDecl) string {
	if fn.Recv != nil {
		return "." + fn.Name.Name
	}
	return fn.Name.Name
}

// testPackage is what the files of a package's tests declare.
type testPackage struct {
	functions map[string][]*ast.FuncDecl // by nameOf; types may have methods of the same name
	imports   map[string]bool
	bubbles   map[string]bool // functions that start a bubble
}

func newTestPackage(files []source) *testPackage {
	p := &testPackage{map[string][]*ast.FuncDecl{}, map[string]bool{}, map[string]bool{}}
	for _, s := range files {
		for _, imported := range s.imports() {
			p.imports[path.Base(imported)] = true
		}
		for _, decl := range s.file.Decls {
			if fn, ok := decl.(*ast.FuncDecl); ok && fn.Body != nil {
				p.functions[nameOf(fn)] = append(p.functions[nameOf(fn)], fn)
			}
		}
	}
	p.findBubbles()
	return p
}

// walk visits the code that one test reaches.
type walk struct {
	*testPackage
	test  string
	seen  map[use]bool
	cause string
}

type use struct {
	name   string
	bubble bool
}

func (w *walk) node(root ast.Node, bubble bool) {
	ast.Inspect(root, func(n ast.Node) bool {
		if w.cause != "" {
			return false
		}
		switch n := n.(type) {
		case *ast.CallExpr:
			if !bubble && w.bubbles[w.callee(n.Fun)] {
				w.node(n.Fun, false)
				for _, arg := range n.Args {
					w.node(arg, true)
				}
				return false
			}
		case *ast.CompositeLit:
			if table, ok := n.Type.(*ast.MapType); ok && !bubble && w.bubbles[w.test] {
				if _, ofFunctions := table.Value.(*ast.FuncType); ofFunctions {
					w.node(n, true)
					return false
				}
			}
		case *ast.SelectorExpr:
			name := w.callee(n)
			switch {
			case name[0] == '.':
				w.function(name, bubble)
			case needsTheMachine.MatchString(name):
				w.cause = name
			case !bubble && needsFakeTime.MatchString(name):
				w.cause = name + " outside a bubble"
			}
			w.node(n.X, bubble)
			return false
		case *ast.Ident:
			w.function(n.Name, bubble)
		}
		return true
	})
}

func (w *walk) function(name string, bubble bool) {
	if w.cause != "" || w.functions[name] == nil || w.seen[use{name, bubble}] {
		return
	}
	w.seen[use{name, bubble}] = true
	for _, fn := range w.functions[name] {
		w.node(fn.Body, bubble)
	}
	if w.cause != "" {
		w.cause += " in " + strings.TrimPrefix(name, ".")
	}
}

// callee returns "f" for a function, "pkg.F" for one of another package, and ".m" for a method.
func (p *testPackage) callee(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		if x, ok := e.X.(*ast.Ident); ok && p.imports[x.Name] {
			return x.Name + "." + e.Sel.Name
		}
		return "." + e.Sel.Name
	}
	return ""
}

var startsBubble = regexp.MustCompile(`^(synctest\.Test|rapid\.SyncTest|nodetest\.(Run|RunAlone|RunWithBothProducers|Sub)|\w+\.Bubble)$`)

// findBubbles marks the functions that call synctest.Test, directly or through others.
func (p *testPackage) findBubbles() {
	callers := map[string][]string{}
	for name, functions := range p.functions {
		for _, fn := range functions {
			ast.Inspect(fn.Body, func(n ast.Node) bool {
				if call, ok := n.(*ast.CallExpr); ok {
					callee := p.callee(call.Fun)
					callers[callee] = append(callers[callee], name)
				}
				return true
			})
		}
	}
	var mark func(name string)
	mark = func(name string) {
		if !p.bubbles[name] {
			p.bubbles[name] = true
			for _, caller := range callers[name] {
				mark(caller)
			}
		}
	}
	for name := range callers {
		if startsBubble.MatchString(name) {
			mark(name)
		}
	}
}
