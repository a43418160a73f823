package bucket

import (
	"testing"

	"chronik/internal/base/invariant"
)

func TestDeletionsNeedTheirReason(t *testing.T) {
	m := &mock{}
	b := m.open(t, Config{Region: "us-east-1"})
	for _, key := range []string{"backups/1", "backups/2", "transit/1"} {
		put(t.Context(), t, b, key, "x")
	}
	broken := invariant.Catch(func() {
		_ = DeleteSuperseded(t.Context(), b, []string{"backups/1", "backups/2"}, "backups/2")
		_ = DeleteBelow(t.Context(), b, "transit/", []string{"transit/1", "backups/1"})
	})
	if len(broken) != 2 || len(m.objects) != 3 {
		t.Errorf("%d objects are left after %v", len(m.objects), broken)
	}
}
