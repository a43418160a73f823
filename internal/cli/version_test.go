package cli

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"

	"chronik/internal/base/compat"
	"chronik/internal/testing/clitest/harness"
)

// The version does not imply the levels, so the program and the manual must name them.
func TestReleaseNamesItsLevels(t *testing.T) {
	got := struct {
		Lowest  compat.Level `json:"lowest_level"`
		Highest compat.Level `json:"highest_level"`
	}{-1, -1}
	_, out, _ := harness.Run(t, "version", "--json")
	if err := json.Unmarshal([]byte(out), &got); err != nil || got.Lowest != compat.Oldest || got.Highest != compat.Newest {
		t.Errorf("want the levels %d to %d: %s, %v", compat.Oldest, compat.Newest, out, err)
	}
	page, err := os.ReadFile("../../docs/reference/levels.md")
	if err != nil {
		t.Fatal(err)
	}
	if row := fmt.Sprintf("| %s | %d |", Version, compat.Newest); !strings.Contains(string(page), "\n"+row) {
		t.Errorf("docs/reference/levels.md has no row %s; see TestPage in package compat", row)
	}
}
