package testkit

import (
	"regexp"
	"runtime/pprof"
	"strings"
)

// Stacks returns the stacks of all goroutines that run the project's code, listing equal stacks
// once, so that a test that times out shows what it waited for.
func Stacks() string {
	var all, ours strings.Builder
	if err := pprof.Lookup("goroutine").WriteTo(&all, 1); err != nil {
		return err.Error()
	}
	for stack := range strings.SplitSeq(all.String(), "\n\n") {
		if strings.Contains(stack, "chronik/internal/") {
			ours.WriteString(addresses.ReplaceAllString(stack, ""))
			ours.WriteString("\n\n")
		}
	}
	return ours.String()
}

// addresses are the machine addresses in a goroutine profile.
var addresses = regexp.MustCompile(`(?m)(^#)?\t?0x[0-9a-f]+\t?|( @( 0x[0-9a-f]+)+)`)
