package cli

import (
	"fmt"
	"os"
	"regexp"
	"testing"

	"chronik/internal/base/compat"
)

func TestMinorVersionIsTheHighestLevel(t *testing.T) {
	version := fmt.Sprintf(`\d+\.%d\.\d+`, compat.Newest)
	if !regexp.MustCompile(`^` + version + `$`).MatchString(Version) {
		t.Errorf("Version is %s, but its minor version must be the highest level, %d", Version, compat.Newest)
	}
	page, err := os.ReadFile("../../docs/operate/upgrade.md")
	if err != nil {
		t.Fatal(err)
	}
	if row := fmt.Sprintf(`(?m)^\| %s \| %d \|`, version, compat.Newest); !regexp.MustCompile(row).Match(page) {
		t.Errorf("the table of versions in docs/operate/upgrade.md lacks level %d", compat.Newest)
	}
}
