//go:build !portable

package process

import (
	"fmt"
	"slices"
	"testing"
)

func TestOnlyUnchangedPagesAreReleased(t *testing.T) {
	var smaps string
	for i, m := range []struct {
		permissions, inode string
		anonymous, swap    int
	}{
		1: {"r-xp", "7", 0, 0}, // code
		2: {"r--p", "7", 0, 0}, // constants
		3: {"r--p", "7", 4, 0}, // relocated
		4: {"r--p", "7", 0, 4}, // relocated and swapped out
		5: {"rw-p", "7", 0, 0}, // variables
		6: {"r--p", "8", 0, 0}, // another file
		7: {"r-xp", "0", 0, 0}, // no file
	} {
		if i > 0 {
			smaps += fmt.Sprintf("%d000-%d000 %s 00000000 fe:00 %s  /a b-c\nRss:  4 kB\nAnonymous:  %d kB\nSwap:  %d kB\n",
				i, i+1, m.permissions, m.inode, m.anonymous, m.swap)
		}
	}
	for address, want := range map[uintptr][]uintptr{0x1800: {0x1000, 0x2000}, 0x7800: nil, 0x9000: nil} {
		var got []uintptr
		for _, m := range unchanged(parseMappings(smaps), address) {
			got = append(got, m.start)
		}
		if !slices.Equal(got, want) {
			t.Errorf("code at %x: released %x, want %x", address, got, want)
		}
	}
}

// QEMU reports the relocated constants of a position-independent program like this.
func TestEmulatedMappingsAreKept(t *testing.T) {
	const counts = "Rss:  0 kB\nAnonymous:  0 kB\nSwap:  0 kB\n"
	const smaps = "1000-2000 r-xp 00000000 fe:00 7  /a\n" + counts + "2000-3000 r--p 00001000 fe:00 7  /a\n" + counts
	if got := unchanged(parseMappings(smaps), 0x1800); got != nil {
		t.Errorf("released %+v", got)
	}
}
