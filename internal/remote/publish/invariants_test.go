package publish

import (
	"testing"
	"time"

	"chronik/internal/base/invariant"
	"chronik/internal/remote/format"
)

func TestNeededPacksAreNotDeleted(t *testing.T) {
	pack := []string{format.PackKey("directory", "cluster", 1, 1000)}
	var allowed, refused []error
	invariant.Catch(func() {
		allowed = []error{assertNeedless("p", 5, time.Now()), assertOlderCuts([]string{"1"}, "2"), assertSuperseded(pack, 1001)}
		refused = []error{
			assertNeedless("p", 0, time.Now()), assertNeedless("p", 5, time.Time{}), assertOlderCuts([]string{"1", "2"}, "2"),
			assertSuperseded(pack, 1000),
		}
	})
	for i, err := range append(allowed, refused...) {
		if (err == nil) != (i < len(allowed)) {
			t.Errorf("case %d: %v", i, err)
		}
	}
}
