package check

import (
	"testing"

	"chronik/internal/remote/link/finding"
	"chronik/internal/remote/link/target"
)

func TestCheckDisks(t *testing.T) {
	for _, c := range []struct {
		need, largest int64
		want          finding.Severity
	}{{30, 10, ""}, {150, 10, finding.Warning}, {201, 10, finding.Blocker}, {63, 21, finding.Blocker}} {
		n := Need{Replicas: 3, DiskBytes: c.need}
		found := append(n.checkDisks([]target.Disk{{Total: 100, Free: 90}, {Total: 100, Free: 90}, {Total: 100, Free: 20}}, c.largest), finding.Finding{})
		if found[0].Severity != c.want || n.FreeBytes != 200 {
			t.Errorf("%+v: %v, free %d", c, found, n.FreeBytes)
		}
	}
}
