//go:build !portable

package process

import (
	"os"
	"reflect"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"chronik/internal/base/lists"
)

// ReleaseProgram unmaps the resident pages of the program's code and constants. Package
// initialization and startup touch pages all over the file, and Linux maps at least 64 KiB around
// each touched byte. The pages stay in the page cache, and those in use return at their next
// access. A failure is harmless: the process just uses more memory.
func ReleaseProgram() {
	smaps, _ := os.ReadFile("/proc/self/smaps")
	for _, m := range unchanged(parseMappings(string(smaps)), reflect.ValueOf(ReleaseProgram).Pointer()) {
		_, _, _ = unix.Syscall(unix.SYS_MADVISE, m.start, m.end-m.start, unix.MADV_DONTNEED)
	}
}

// mapping is an entry of /proc/PID/smaps.
type mapping struct {
	start, end uintptr
	file       string // device and inode; "" for none
	writable   bool
	resident   bool
	unwritten  int // how many of the smaps fields Anonymous and Swap are 0; 2 if unmodified
}

func parseMappings(smaps string) (all []mapping) {
	for line := range strings.Lines(smaps) {
		first, rest, _ := strings.Cut(line, " ")
		if from, to, ok := strings.Cut(first, "-"); ok {
			start, err1 := strconv.ParseUint(from, 16, 64)
			end, err2 := strconv.ParseUint(to, 16, 64)
			fields := strings.Fields(rest) // permissions, offset, device, inode, path
			if err1 != nil || err2 != nil || len(fields) < 4 {
				return nil
			}
			m := mapping{start: uintptr(start), end: uintptr(end), writable: strings.Contains(fields[0], "w")}
			if fields[3] != "0" {
				m.file = fields[2] + " " + fields[3]
			}
			all = append(all, m)
		} else if (first == "Anonymous:" || first == "Swap:") && strings.TrimSpace(rest) == "0 kB" && all != nil {
			all[len(all)-1].unwritten++
		} else if first == "Rss:" && all != nil {
			all[len(all)-1].resident = strings.TrimSpace(rest) != "0 kB"
		}
	}
	return all
}

// unchanged finds the file that is mapped at this address, and returns its mappings that have no
// modified pages. A read-only mapping has pages of its own if a loader has relocated it or a
// debugger has set a breakpoint. QEMU's emulation reports 0 for all counts of a file's pages, so a
// mapping without resident pages is left alone.
func unchanged(all []mapping, address uintptr) []mapping {
	var program string
	for _, m := range all {
		if m.start <= address && address < m.end {
			program = m.file
		}
	}
	return lists.Filter(all, func(m mapping) bool {
		return m.file != "" && m.file == program && !m.writable && m.resident && m.unwritten == 2
	})
}
