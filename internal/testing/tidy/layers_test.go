package tidy

import (
	"go/ast"
	"go/types"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// wings lists the folders of internal with their packages. A package imports only those before it,
// in its own wing and in the earlier ones. A subdirectory belongs to its parent.
var wings = []struct {
	name     string
	packages string
}{
	{"base", "invariant lists kafka chans human clock wall pace memory budget service contain shell units " +
		"textfile jsonscan histogram loglevel crc32c cursor compat acl vfs chunk wire record erased rangeread keystore " +
		"certs config kerberos login"},
	{"storage", "space wal log reclaim store"},
	{"cluster", "metadata peer controller rebalance dedup replica replication membership bounds skew erasure"},
	{"coord", "coordinator pause share sharestore group txn schemas nodes"},
	{"remote", "bucket format history carryover recall ownership backup restore coverage tier publish standby undo transit link nodes"},
	{"views", "search table"},
	{"node", "http/api observe/refused observe/history observe/traffic observe/telemetry observe/timeline observe/forecast observe/health records " +
		"observe/auditlog kafka/delegation auth protection kafka/quota kafka/intake kafka/kafkaapi admin retention kafka/listener " +
		"inproc producer deadletter erase http/restproxy http/console observe/lag observe/metrics http/signon http/web http/openapi " +
		"http/clusterapi http/moveapi http/topicapi http/accessapi http/groupapi http/clientapi http/subjectapi http/recordapi " +
		"http/linkapi http/bucketapi http/rackapi http/tableapi http/diagnosis http/schemaapi http/nodes survivors broker"},
	{"cli", "exit output process input connect problems fetch subject state devcluster secure takeover " +
		"cluster topic produce consume search schema table group queue txn acl user quota cert apply start dev " +
		"health explain audit log telemetry tier backup restore recovery region link bench verify nodes ."},
	{"testing", "testkit kgotest txntest peertest vfstest buckettest coordtest clustertest backuptest seeded sim nodetest webtest rights clitest matrix lifecycle tidy"},
}

// order has all packages, each after those that it may import.
var order = func() (all []string) {
	for _, w := range wings {
		for name := range strings.FieldsSeq(w.packages) {
			all = append(all, path.Join("internal", w.name, name))
		}
	}
	return append(all, "chroniktest", "cmd", "test")
}()

// layerOf returns the entry of order to which a directory belongs, or -1.
func layerOf(dir string) (layer int, pkg string) {
	for i, p := range order {
		if dir == p || strings.HasPrefix(dir, p+"/") {
			return i, p
		}
	}
	return -1, ""
}

func TestLayering(t *testing.T) {
	for _, s := range sources(t) {
		layer, _ := layerOf(s.dir)
		if layer < 0 && (path.Dir(s.dir) != "internal" || path.Base(s.path) != "doc.go") {
			t.Errorf("%s: package %s is in no wing; add it to layers_test.go and to the doc.go of its wing", s.path, s.dir)
			continue
		}
		if s.test { // tests may import from any wing
			continue
		}
		for _, imported := range s.imports() {
			if dir, ours := strings.CutPrefix(imported, module+"/"); ours {
				if l, _ := layerOf(dir); l > layer {
					t.Errorf("%s imports %s, which comes after it", s.path, imported)
				}
			}
		}
	}
}

// The commands come after all wings, so the layering alone would let them import test code. No
// other package of the product can, because testing is the last wing.
func TestBinaryLinksNoTestCode(t *testing.T) {
	for _, s := range sources(t) {
		if s.test || !strings.HasPrefix(s.dir, "cmd/") {
			continue
		}
		for _, imported := range s.imports() {
			if strings.HasPrefix(imported, module+"/internal/testing/") || imported == module+"/chroniktest" {
				t.Errorf("%s imports %s, which is only for tests", s.path, imported)
			}
		}
	}
}

// Clients of the HTTP API depend on no part of the server.
func TestAPIIsALeaf(t *testing.T) {
	for _, s := range sources(t) {
		for _, imported := range s.imports() {
			dir, ours := strings.CutPrefix(imported, module+"/")
			if s.dir == "internal/node/http/api" && !s.test && ours && !strings.HasPrefix(dir, "internal/base/") {
				t.Errorf("%s imports %s, which is not in the wing base", s.path, imported)
			}
		}
	}
}

// Each wing has a doc.go that names its packages.
func TestWingsAreDescribed(t *testing.T) {
	for _, w := range wings {
		text, err := os.ReadFile(path.Join(root, "internal", w.name, "doc.go"))
		if err != nil {
			t.Fatal(err)
		}
		for name := range strings.FieldsSeq(w.packages) {
			if name != "." && !regexp.MustCompile(`\b`+path.Base(name)+`\b`).Match(text) {
				t.Errorf("internal/%s/doc.go does not name %s", w.name, name)
			}
		}
	}
}

// reserved lists imports and the packages that may use them.
var reserved = map[string][]string{
	"os":                    {"internal/testing/webtest", "internal/base/wire", "internal/base/certs", "internal/remote/bucket", "internal/base/kerberos", "internal/node/observe/auditlog", "internal/node/auth", "internal/cluster/peer", "internal/base/vfs", "internal/node/kafka/listener", "internal/node/http/web", "internal/node/broker", "internal/cli", "internal/testing/seeded", "internal/testing/sim", "internal/testing/testkit", "internal/testing/vfstest", "internal/testing/clitest", "internal/testing/nodetest"},
	"net/http":              {"internal/node/http", "internal/node/observe/metrics", "internal/testing/webtest", "internal/cli", "internal/node/auth", "internal/remote/bucket", "internal/views/table", "internal/coord/schemas", "internal/testing/sim", "internal/testing/clitest", "internal/testing/nodetest"},
	"go.etcd.io/raft/v3":    {"internal/cluster/controller"},
	"github.com/spf13":      {"internal/cli"},
	"github.com/knadh":      {"internal/cli", "internal/base/config"},
	"github.com/prometheus": {"internal/node/observe/metrics"},
	"testing":               {"internal/base/invariant", "internal/testing/webtest", "internal/testing/testkit", "internal/testing/txntest", "internal/testing/clustertest", "internal/testing/clitest", "internal/testing/nodetest"},

	"unsafe": {"internal/base/vfs", "internal/base/wire", "internal/base/jsonscan", "internal/testing/testkit"},
}

// within reports whether a file belongs to one of the packages. Tests and the packages outside
// internal may use anything.
func (s source) within(packages []string) bool {
	_, pkg := layerOf(s.dir)
	if s.test || pkg == "chroniktest" || pkg == "cmd" || pkg == "test" {
		return true
	}
	return slices.Contains(packages, pkg) || slices.Contains(packages, path.Dir(pkg))
}

func TestReservedImports(t *testing.T) {
	for _, s := range sources(t) {
		for _, imported := range s.imports() {
			for name, allowed := range reserved {
				matches := imported == name || strings.HasPrefix(imported, name+"/") && strings.Contains(name, ".")
				if matches && !s.within(allowed) {
					t.Errorf("%s imports %s, which is reserved for %v", s.path, imported, allowed)
				}
			}
		}
	}
}

// opensSockets matches what dials, listens or asks DNS. Types and parsers such as net.Listener and
// net.JoinHostPort are free to use.
var opensSockets = regexp.MustCompile(`^(net|tls)\.(Dial\w*|Listen([A-Z]\w*)?|Lookup\w+|Resolve\w+|DefaultResolver)$`)

// networkEdges are the packages that may open sockets.
var networkEdges = []string{
	"internal/base/kerberos", "internal/cluster/peer", "internal/node/kafka/listener", "internal/node/http/web",
	"internal/node/broker", "internal/cli", "internal/testing/clitest", "internal/testing/nodetest",
}

// All other packages get their connections from the node, so that the simulation can replace the
// network.
func TestOnlyEdgesOpenSockets(t *testing.T) {
	for _, s := range sources(t) {
		if s.within(networkEdges) {
			continue
		}
		for n := range ast.Preorder(s.file) {
			selector, ok := n.(*ast.SelectorExpr)
			if !ok {
				continue
			}
			if name := types.ExprString(selector); opensSockets.MatchString(name) {
				t.Errorf("%s uses %s; take a function that dials or listens from the caller", s.path, name)
			}
		}
	}
}
