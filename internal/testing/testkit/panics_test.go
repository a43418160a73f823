package testkit

import (
	"testing"

	"chronik/internal/base/contain"
)

// noting is a test that notes its failure instead of failing.
type noting struct {
	testing.TB
	failed *bool
}

func (n noting) Errorf(string, ...any) { *n.failed = true }

func TestFailOnPanics(t *testing.T) {
	parse := func(value string) (err error) {
		defer contain.Recover(&err)
		panic(value)
	}
	for value, want := range map[string]bool{"a bug": true, Injected: false} {
		failed := false
		t.Run(value, func(t *testing.T) {
			FailOnPanics(noting{t, &failed})
			_ = parse(value)
		})
		if failed != want {
			t.Errorf("%s: the test has failed: %t", value, failed)
		}
	}
}
