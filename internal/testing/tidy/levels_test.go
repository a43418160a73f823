package tidy

import (
	"regexp"
	"strings"
	"testing"
)

// numbersLevel matches code that gives a cluster level a number: a constant, or a comparison.
var numbersLevel = regexp.MustCompile(`(?m)^\s*(const )?\w*Level += \d.*|compat\.Level( += |\()\d.*|` +
	`(\.(Formation)?Level(\(\))?|img\.level|\.Highest) (<|<=|>|>=|==|!=) \d+`)

// Only package compat knows which level a feature needs, so that its table is complete.
func TestLevelsAreInCompat(t *testing.T) {
	for _, s := range sources(t) {
		product := strings.HasPrefix(s.dir, "internal/") && !s.test && !strings.HasPrefix(s.dir, "internal/testing/")
		if !product || s.dir == "internal/base/compat" {
			continue
		}
		for _, code := range numbersLevel.FindAll(s.text, -1) {
			t.Errorf("%s has %q; add a feature to internal/base/compat/features.go, and check it with Has or Require", s.path, code)
		}
	}
}
