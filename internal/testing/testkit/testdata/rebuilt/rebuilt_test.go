package rebuilt

import (
	"os"
	"runtime/debug"
	"testing"

	"chronik/internal/testing/testkit"
)

func TestMain(m *testing.M) {
	testkit.ForFakeTime()
	os.Exit(m.Run())
}

func TestPasses(t *testing.T) {
	info, _ := debug.ReadBuildInfo()
	t.Log(called(), info.Settings)
}

func TestFails(t *testing.T) { t.Error("as intended") }
