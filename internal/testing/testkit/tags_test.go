package testkit

import (
	"runtime/debug"
	"strings"
	"testing"
)

func TestWithTag(t *testing.T) {
	for _, tc := range []struct {
		build  []debug.BuildSetting
		flags  string
		tagged bool
	}{
		{nil, "-tags=b", false},
		{[]debug.BuildSetting{{Key: "-race", Value: "true"}, {Key: "-tags", Value: "a,bb"}, {Key: "GOOS", Value: "linux"}}, "-race=true -tags=a,bb,b", false},
		{[]debug.BuildSetting{{Key: "-tags", Value: "a,b"}}, "-tags=a,b,b", true},
	} {
		if flags, tagged := withTag(tc.build, "b"); strings.Join(flags, " ") != tc.flags || tagged != tc.tagged {
			t.Errorf("%v: %q, %v; want %q, %v", tc.build, flags, tagged, tc.flags, tc.tagged)
		}
	}
}
