//go:build integration

package testkit

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// The flags of a plain `go test` hold for the tests that ForFakeTime builds again.
func TestForFakeTimeKeepsFlags(t *testing.T) {
	for _, tc := range []struct {
		flags, want string
		passes      bool
	}{
		{"-run=Fails", "as intended", false},
		{"-run=Passes -cover", "coverage: 50.0% of statements", true},
		{"-run=Passes -gcflags=-N", "{-gcflags -N}", true},
		{"-run=Passes -coverpkg=./testdata/rebuilt", "need -tags synctests", false},
	} {
		cmd := exec.Command("go", strings.Fields("test -v -count=1 -tags= ./testdata/rebuilt "+tc.flags)...)
		cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
		out, err := cmd.CombinedOutput()
		if (err == nil) != tc.passes || !strings.Contains(string(out), tc.want) {
			t.Errorf("%s: %v; want success %t and %q in:\n%s", tc.flags, err, tc.passes, tc.want, out)
		}
	}
}
