package ownership

import (
	"errors"
	"testing"
	"testing/synctest"

	"chronik/internal/base/clock"
	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/buckettest"
)

// The damaged backup is b's takeover. A restore may pass over it, but a is not the owner.
func TestDamagedHeaderProvesNoOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := buckettest.NewMem(clock.System{}, 1)
		c := NewChain(b, "a")
		for _, e := range []Entry{{Number: 1, Cluster: "a", Owners: []string{"a"}}, {Number: 2, Cluster: "b", Owners: []string{"a", "b"}}} {
			if _, err := c.Add(t.Context(), e, metadata.Empty()); err != nil {
				t.Fatal(err)
			}
		}
		b.Corrupt(c.Key(2), 0, 1)
		last, err := c.Newest(t.Context(), nil)
		if err != nil || last.Number != 2 || !errors.Is(last.doubt("a"), errDamaged) || last.doubt("new") != nil {
			t.Errorf("newest: %+v, %v", last, err)
		}
		b.Corrupt(c.Key(1), 0, 1)
		if _, _, err := c.ReadIntact(t.Context(), 2); !errors.Is(err, errDamaged) {
			t.Errorf("without an intact backup: %v", err)
		}
	})
}
