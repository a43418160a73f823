package tidy

import (
	"slices"
	"strings"
	"testing"
)

// layers lists the packages by layer. A package imports only from lower layers. Subdirectories belong to their parent's
// layer.
var layers = [][]string{
	0:  {"internal/kafka", "internal/clock", "internal/textfile", "internal/histogram", "internal/loglevel", "internal/wire", "internal/record", "internal/vfs", "internal/config", "internal/level", "internal/certs", "internal/acl", "internal/auditlog", "internal/sim/simnet", "internal/sim/grouplog", "internal/testkit"},
	1:  {"internal/wal", "internal/metadata", "internal/peer", "internal/bucket"},
	2:  {"internal/log", "internal/quota", "internal/backup"},
	3:  {"internal/store", "internal/archive"},
	4:  {"internal/replica", "internal/controller", "internal/rebalance"},
	5:  {"internal/bounds", "internal/coordinator", "internal/search", "internal/lifecycle", "internal/mirror", "internal/region", "internal/stream", "internal/table", "internal/tier"},
	6:  {"internal/group", "internal/txn", "internal/auth"},
	7:  {"internal/api"},
	8:  {"internal/server", "internal/admin"},
	9:  {"internal/broker", "internal/nodes"},
	10: {"internal/sim", "internal/bench", "internal/verify"},
	11: {"internal/cli"},
	12: {"cmd", "test", "internal/tidy"},
}

// within lists allowed imports in the same layer.
var within = map[string][]string{
	"internal/record":   {"internal/kafka", "internal/clock"},
	"internal/wire":     {"internal/kafka", "internal/clock"},
	"internal/vfs":      {"internal/clock"},
	"internal/config":   {"internal/kafka", "internal/level", "internal/certs"},
	"internal/auditlog": {"internal/clock"},
	"internal/certs":    {"internal/clock", "internal/textfile"},
	"internal/admin":    {"internal/server"}, // for its metrics
}

func layerOf(dir string) (layer int, pkg string) {
	for i, row := range layers {
		for _, p := range row {
			if dir == p || strings.HasPrefix(dir, p+"/") {
				return i, p
			}
		}
	}
	return -1, ""
}

func TestLayering(t *testing.T) {
	for _, s := range sources(t) {
		layer, pkg := layerOf(s.dir)
		if layer < 0 {
			t.Errorf("%s: package %s has no layer; add it to internal/tidy/layers_test.go and docs/internals/architecture.md", s.path, s.dir)
			continue
		}
		if s.test { // tests may import from any layer
			continue
		}
		for _, path := range s.imports() {
			dir, ours := strings.CutPrefix(path, module+"/")
			if !ours {
				continue
			}
			l, p := layerOf(dir)
			if p == pkg || slices.Contains(within[pkg], p) {
				continue
			}
			if l >= layer {
				t.Errorf("%s: layer %d imports %s of layer %d", s.path, layer, path, l)
			}
		}
	}
}

// reserved lists imports and the packages that may use them.
var reserved = map[string][]string{
	"net":                   {"internal/wire", "internal/peer", "internal/vfs", "internal/server", "internal/admin", "internal/broker", "internal/cli", "internal/bench", "internal/nodes", "internal/sim", "internal/sim/simnet"},
	"os":                    {"internal/wire", "internal/certs", "internal/auditlog", "internal/peer", "internal/vfs", "internal/server", "internal/admin", "internal/broker", "internal/cli", "internal/bench", "internal/nodes", "internal/sim", "internal/sim/simnet", "internal/testkit"},
	"net/http":              {"internal/admin", "internal/cli", "internal/bench", "internal/broker", "internal/bucket", "internal/table"},
	"go.etcd.io/raft/v3":    {"internal/controller"},
	"github.com/spf13":      {"internal/cli"},
	"github.com/knadh":      {"internal/cli", "internal/config"},
	"github.com/prometheus": {"internal/admin"},
	"unsafe":                {"internal/vfs", "internal/wire"},
	"testing":               {"internal/testkit"},
}

func TestReservedImports(t *testing.T) {
	for _, s := range sources(t) {
		_, pkg := layerOf(s.dir)
		if s.test || pkg == "cmd" || pkg == "test" {
			continue
		}
		for _, path := range s.imports() {
			for name, allowed := range reserved {
				if path == name || strings.HasPrefix(path, name+"/") && strings.Contains(name, ".") {
					if !slices.Contains(allowed, pkg) {
						t.Errorf("%s imports %s, which is reserved for %v", s.path, path, allowed)
					}
				}
			}
		}
	}
}
