package tidy

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strings"
	"testing"

	"chronik/internal/base/contain"
)

// This file checks the rules of package contain.

// ownRecover has the files that use a panic for something other than a bug.
var ownRecover = []string{
	"base/kerberos/messages.go",         // the library's way to refuse a malformed message
	"coord/schemas/jsonschema/check.go", // leaves a recursion, and passes other panics on
}

// parsers may use contain.Recover, because they call nothing beyond the border.
var parsers = []string{
	"coord/schemas/avro/", "coord/schemas/jsonschema/", "coord/schemas/protobuf/", "coord/schemas/serde/cache.go",
	"views/table/datafile/writer.go", "views/table/format.go", "views/table/maintain.go", "views/table/registry/decoders.go",
	"views/table/latest/",
}

// plainLocks may use the locks of package sync.
var plainLocks = []string{
	// The state is discarded with the request or job.
	"cluster/bounds/bounds.go", "cluster/bounds/transactions.go", "cluster/peer/rpc.go", "node/http/console/offers.go",
	"node/http/restproxy/stream.go", "node/records/page.go", "remote/link/check/", "remote/link/compare/cursor.go",
	"remote/link/target/status.go", "remote/restore/beyond_cut.go", "remote/restore/follow.go", "remote/restore/survey.go",
	"remote/standby/status.go", "remote/tier/fork.go", "remote/tier/restore_rebuild.go",
	"views/search/pass.go", "views/search/tally.go",
	// The lock only limits memory, or guards a cache that gets finished values.
	"base/config/", "base/lists/shared.go", "node/deadletter/writer.go", "views/table/registry/decoders.go",
	// A panic leaves the view empty.
	"coord/schemas/follow.go",
}

// unguarded has the goroutines of allowed files in which any panic ends the process, by file and
// by the start of their text.
var unguarded = map[string][]string{
	// These run services, or start and stop jobs.
	"node/broker/":             {""},
	"coord/schemas/service.go": {"s.running.Go(s.runtime.Run)", "s.running.Go(s.watch)"},
	"node/http/web/server.go":  {"s.running.Go(s.serve)", "n.server.running.Go(task)", "context.AfterFunc(ctx, func() { _ = s.http.Close()"},
	"views/table/service.go":   {"s.running.Go(func() { s.runErasures(ctx) })"},
	// These only close, cancel, forget or count.
	"node/kafka/listener/":            {"s.goroutines.Go(c.abort)", "c.server.opts.Clock.AfterFunc(lingerTime"},
	"node/kafka/kafkaapi/barrier.go":  {"h.Clock.AfterFunc("},
	"node/http/clusterapi/metrics.go": {"a.Go("},
	"remote/undo/restore.go":          {"s.o.Clock.AfterFunc(loadKept"},
	"views/search/service.go":         {"go func() {\n\t\tselect {"},
	// The function check has the guard.
	"node/http/web/reads.go": {"time.AfterFunc(accessCheck, check)"},
}

func startsWithAny(text string, prefixes []string) bool {
	return slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(text, p) })
}

// productSources returns the files of the binary, by their paths below internal.
func productSources(t *testing.T) map[string]source {
	all := map[string]source{}
	for _, s := range sources(t) {
		name, ok := strings.CutPrefix(s.path, "internal/")
		if ok && !s.test && !startsWithAny(name, []string{"testing/", "base/contain/"}) {
			all[name] = s
		}
	}
	return all
}

func TestOnlyContainRecovers(t *testing.T) {
	for name, s := range productSources(t) {
		for n := range ast.Preorder(s.file) {
			switch calleeOf(n) {
			case "recover":
				if !slices.Contains(ownRecover, name) {
					t.Errorf("%s: use contain.Do instead of recover", s.fset.Position(n.Pos()))
				}
			case "contain.Recover":
				if !startsWithAny(name, parsers) {
					t.Errorf("%s: use contain.Do, which checks the border", s.fset.Position(n.Pos()))
				}
			}
		}
	}
}

func TestPanicLeavesNoLockBehind(t *testing.T) {
	for name, s := range productSources(t) {
		if !contain.Allows(name) {
			continue
		}
		if plainLock.Match(s.text) && !startsWithAny(name, plainLocks) {
			t.Errorf("%s: use contain.Mutex for state that outlives a request; otherwise add the file to plainLocks", s.path)
		}
		for _, at := range callsUnderLock(s.file) {
			t.Errorf("%s: a panic in this call would leave the lock held; defer the Unlock", s.fset.Position(at))
		}
	}
}

var (
	plainLock = regexp.MustCompile(`sync\.(RW)?Mutex\b`)
	builtin   = regexp.MustCompile(`^(len|cap|append|delete|clear|make|min|max)$`)
)

// calleeOf returns the function of a call as text; "" for other nodes.
func calleeOf(n ast.Node) string {
	switch n := n.(type) {
	case *ast.ExprStmt:
		return calleeOf(n.X)
	case *ast.CallExpr:
		return types.ExprString(n.Fun)
	}
	return ""
}

// callsUnderLock returns the calls between a Lock and an Unlock that is not deferred.
func callsUnderLock(file *ast.File) (calls []token.Pos) {
	isUnlock := func(name string) bool { return strings.HasSuffix(name, "Unlock") }
	for n := range ast.Preorder(file) {
		block, ok := n.(*ast.BlockStmt)
		if !ok {
			continue
		}
		held := false
		for _, statement := range block.List {
			name := calleeOf(statement)
			if deferred, ok := statement.(*ast.DeferStmt); ok {
				name = calleeOf(deferred.Call)
			}
			switch {
			case strings.HasSuffix(name, ".Lock"), strings.HasSuffix(name, ".RLock"):
				held = true
			case isUnlock(name), strings.HasSuffix(name, ".unlock"):
				held = false
			case held:
				for inner := range ast.Preorder(statement) {
					if call, ok := inner.(*ast.CallExpr); ok && !builtin.MatchString(calleeOf(call)) && !isUnlock(calleeOf(call)) {
						calls = append(calls, call.Pos())
					}
				}
			}
		}
	}
	return calls
}

func TestGoroutinesAreGuarded(t *testing.T) {
	guarded := map[string]bool{}
	for _, s := range productSources(t) {
		addGuarded(guarded, s)
	}
	for name, s := range productSources(t) {
		if !contain.Allows(name) {
			continue
		}
		var known []string
		for prefix, starts := range unguarded {
			if strings.HasPrefix(name, prefix) {
				known = append(known, starts...)
			}
		}
		for _, start := range unguardedStarts(s, guarded) {
			if !startsWithAny(s.textOf(start), known) {
				t.Errorf("%s: a panic in this goroutine would end the process; use contain.Group or contain.Do", s.fset.Position(start.Pos()))
			}
		}
	}
}

func (s source) textOf(n ast.Node) string {
	return string(s.text[s.fset.Position(n.Pos()).Offset:s.fset.Position(n.End()).Offset])
}

var (
	startsGoroutine = regexp.MustCompile(`(\.Go|\.TryGo|\.DoChan|\.AfterFunc|^service\.Start)$`)
	guards          = regexp.MustCompile(`contain\.(Do|Run|Get|Func|Restarting)\(`)
)

// addGuarded adds the functions of a file that contain a guard, as DIRECTORY.NAME.
func addGuarded(guarded map[string]bool, s source) {
	for _, decl := range s.file.Decls {
		if fn, ok := decl.(*ast.FuncDecl); ok && guards.MatchString(s.textOf(fn)) {
			guarded[s.dir+"."+fn.Name.Name] = true
		}
	}
}

// unguardedStarts returns the places where a file starts a goroutine without a guard. Lacking
// types, it accepts a guard anywhere in the statement, or in a method of the package that it names.
func unguardedStarts(s source, guarded map[string]bool) (starts []ast.Node) {
	for n := range ast.Preorder(s.file) {
		var started ast.Node
		switch n := n.(type) {
		case *ast.GoStmt:
			started = n.Call
		case *ast.CallExpr:
			group, _ := strings.CutSuffix(calleeOf(n), ".Go")
			if startsGoroutine.MatchString(calleeOf(n)) && !strings.Contains(string(s.text), "var "+group+" contain.Group") {
				started = n.Args[len(n.Args)-1]
			}
		}
		if started == nil || s.textOf(started) == "cancel" || guards.MatchString(s.textOf(started)) {
			continue
		}
		namesGuarded := false
		for inner := range ast.Preorder(started) {
			if method, ok := inner.(*ast.SelectorExpr); ok && guarded[s.dir+"."+method.Sel.Name] {
				namesGuarded = true
			}
		}
		if !namesGuarded {
			starts = append(starts, n)
		}
	}
	return starts
}

func TestRulesOfPanics(t *testing.T) {
	for body, want := range map[string]int{
		`go f()`:                        1,
		`go contain.Run(f)`:             0,
		`go s.safe()`:                   0,
		`var g sync.WaitGroup; g.Go(f)`: 1,
		`var g contain.Group; g.Go(f)`:  0,
		`var g errgroup.Group; g.Go(contain.Func(f))`:  0,
		`time.AfterFunc(1, f); c.AfterFunc(1, cancel)`: 1,
		`mu.Lock(); f(); mu.Unlock(); f()`:             1,
		`mu.Lock(); n = len(a); mu.Unlock()`:           0,
		`mu.Lock(); defer mu.Unlock(); f()`:            0,
	} {
		s := source{text: []byte("package p\nfunc (s S) safe() { contain.Run(f) }\nfunc a() {" + body + "}"), fset: token.NewFileSet()}
		var err error
		if s.file, err = parser.ParseFile(s.fset, "", s.text, 0); err != nil {
			t.Fatal(err)
		}
		guarded := map[string]bool{}
		addGuarded(guarded, s)
		if got := len(unguardedStarts(s, guarded)) + len(callsUnderLock(s.file)); got != want {
			t.Errorf("%s: %d findings, want %d", body, got, want)
		}
	}
}
