package tidy

import (
	"slices"
	"strings"
	"testing"
)

// layers lists the packages by layer. A package imports only from lower layers. Subdirectories belong to their parent's
// layer.
var layers = [][]string{
	0:  {"internal/base/kafka", "internal/base/clock", "internal/base/textfile", "internal/base/histogram", "internal/base/loglevel", "internal/base/wire", "internal/base/record", "internal/base/vfs", "internal/base/config", "internal/base/compat", "internal/base/certs", "internal/base/acl", "internal/node/auditlog", "internal/testing/sim/simnet", "internal/testing/sim/grouplog", "internal/testing/testkit"},
	1:  {"internal/storage/wal", "internal/cluster/metadata", "internal/cluster/peer", "internal/remote/bucket"},
	2:  {"internal/storage/log", "internal/node/quota", "internal/remote/backup"},
	3:  {"internal/storage/store", "internal/remote/format"},
	4:  {"internal/cluster/replica", "internal/cluster/controller", "internal/cluster/rebalance"},
	5:  {"internal/cluster/bounds", "internal/coord/coordinator", "internal/views/search", "internal/cluster/membership", "internal/remote/standby", "internal/remote/publish", "internal/cluster/replication", "internal/views/table", "internal/remote/tier"},
	6:  {"internal/coord/group", "internal/coord/txn", "internal/node/auth"},
	7:  {"internal/node/kafkaapi"},
	8:  {"internal/node/listener", "internal/node/httpapi"},
	9:  {"internal/node/broker", "internal/cli/devcluster"},
	10: {"internal/testing/sim", "internal/cli/bench", "internal/cli/verify"},
	11: {"internal/cli"},
	12: {"cmd", "test", "internal/testing/tidy"},
}

// within lists allowed imports in the same layer.
var within = map[string][]string{
	"internal/base/record":   {"internal/base/kafka", "internal/base/clock"},
	"internal/base/wire":     {"internal/base/kafka", "internal/base/clock"},
	"internal/base/vfs":      {"internal/base/clock"},
	"internal/base/config":   {"internal/base/kafka", "internal/base/compat", "internal/base/certs"},
	"internal/node/auditlog": {"internal/base/clock"},
	"internal/base/certs":    {"internal/base/clock", "internal/base/textfile"},
	"internal/node/httpapi":  {"internal/node/listener"}, // for its metrics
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
			t.Errorf("%s: package %s has no layer; add it to internal/testing/tidy/layers_test.go and docs/internals/architecture.md", s.path, s.dir)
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
	"net":                   {"internal/base/wire", "internal/cluster/peer", "internal/base/vfs", "internal/node/listener", "internal/node/httpapi", "internal/node/broker", "internal/cli", "internal/cli/bench", "internal/cli/devcluster", "internal/testing/sim", "internal/testing/sim/simnet"},
	"os":                    {"internal/base/wire", "internal/base/certs", "internal/node/auditlog", "internal/cluster/peer", "internal/base/vfs", "internal/node/listener", "internal/node/httpapi", "internal/node/broker", "internal/cli", "internal/cli/bench", "internal/cli/devcluster", "internal/testing/sim", "internal/testing/sim/simnet", "internal/testing/testkit"},
	"net/http":              {"internal/node/httpapi", "internal/cli", "internal/cli/bench", "internal/node/broker", "internal/remote/bucket", "internal/views/table"},
	"go.etcd.io/raft/v3":    {"internal/cluster/controller"},
	"github.com/spf13":      {"internal/cli"},
	"github.com/knadh":      {"internal/cli", "internal/base/config"},
	"github.com/prometheus": {"internal/node/httpapi"},
	"unsafe":                {"internal/base/vfs", "internal/base/wire"},
	"testing":               {"internal/testing/testkit"},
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
