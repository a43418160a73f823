package memory

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
)

// Limit is the memory that a node may use together with its page cache, in bytes. A value of 0 or
// less means no limit.
type Limit int64

const (
	// Plenty is the memory limit at and above which all budgets have their full size.
	Plenty Limit = 2 << 30
	// Least is the memory limit below which budgets do not shrink further, since the program itself
	// needs a fixed amount.
	Least Limit = 128 << 20
)

// Small reports whether budgets are below their full size.
func (l Limit) Small() bool { return 0 < l && l < Plenty }

// Scale shrinks a budget of full bytes in proportion to the memory limit: to an eighth at 256 MiB,
// and not at all from Plenty on. full must be below 2^40.
func (l Limit) Scale(full int64) int64 {
	if !l.Small() {
		return full
	}
	return full * int64(max(l, Least)>>20) / int64(Plenty>>20)
}

// Count is like Scale, for a number of things that each take memory. The result is never below
// least.
func (l Limit) Count(full, least int) int { return max(least, int(l.Scale(int64(full)))) }

// Runtime returns the soft memory limit for Go's runtime, three fifths of l. The rest is left for
// the page cache, socket buffers and the program's code.
func (l Limit) Runtime() int64 { return int64(l) / 5 * 3 }

// unlimited is the threshold from which a value means no limit. cgroup version 1 shows a larger
// number, which depends on the page size.
const unlimited = 1 << 60

// OfCgroup returns the lowest memory limit of the process's cgroup and of the cgroups above it,
// with the file that sets it; 0 if there is none. root is the root of the file system. If a file
// cannot be read, OfCgroup returns an error together with the lowest limit of the other files.
func OfCgroup(root fs.FS) (limit Limit, file string, err error) {
	groups, err1 := readOptional(root, "/proc/self/cgroup")
	mounts, err2 := readOptional(root, "/proc/self/mountinfo")
	errs := []error{err1, err2}
	group, v1 := memoryGroup(groups)
	for _, dir := range directories(mounts, group, v1) {
		names := []string{"memory.max", "memory.high"} // above memory.high, the kernel stalls the process
		if v1 {
			names = []string{"memory.limit_in_bytes", "memory.stat"}
		}
		for _, name := range names {
			name = path.Join(dir, name)
			l, err := readLimit(root, name)
			errs = append(errs, err)
			if l > 0 && (limit == 0 || l < limit) {
				limit, file = l, name
			}
		}
	}
	return limit, file, errors.Join(errs...)
}

// readOptional returns "" for a file that does not exist.
func readOptional(root fs.FS, name string) (string, error) {
	text, err := fs.ReadFile(root, strings.TrimPrefix(name, "/"))
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return string(text), err
}

// readLimit returns 0 for no limit.
func readLimit(root fs.FS, name string) (Limit, error) {
	text, err := readOptional(root, name)
	if path.Base(name) == "memory.stat" { // memory.stat also covers parent cgroups that a container cannot see
		_, text, _ = strings.Cut(text, "hierarchical_memory_limit ")
		text, _, _ = strings.Cut(text, "\n")
	}
	if text = strings.TrimSpace(text); err != nil || text == "" || text == "max" {
		return 0, err
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%s: %.40q is not a number of bytes", name, text)
	}
	if n >= unlimited {
		return 0, nil
	}
	return Limit(n), nil
}

// memoryGroup returns the process's cgroup for memory, given /proc/self/cgroup. On a system with
// both versions, a controller that version 1 lists is not in version 2.
func memoryGroup(groups string) (group string, v1 bool) {
	for line := range strings.Lines(groups) {
		fields := strings.SplitN(strings.TrimRight(line, "\r\n"), ":", 3)
		switch {
		case len(fields) < 3:
		case hasMemory(fields[1]):
			return fields[2], true
		case fields[0] == "0":
			group = fields[2]
		}
	}
	return group, false
}

func hasMemory(list string) bool { return slices.Contains(strings.Split(list, ","), "memory") }

// unescape decodes a path of /proc/self/mountinfo.
func unescape(s string) string {
	return strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`).Replace(s)
}

// directories returns the directories of a cgroup and of those above it, given
// /proc/self/mountinfo. A container's mount may show only a part of the hierarchy.
func directories(mounts, group string, v1 bool) (dirs []string) {
	if !path.IsAbs(group) || path.Clean(group) != group { // the cgroup is outside this process's cgroup namespace
		return nil
	}
	for line := range strings.Lines(mounts) {
		before, after, _ := strings.Cut(line, " - ")
		mount, system := strings.Fields(before), strings.Fields(after)
		if len(mount) < 5 || len(system) < 2 {
			continue
		}
		if v1 && (system[0] != "cgroup" || !hasMemory(system[len(system)-1])) || !v1 && system[0] != "cgroup2" {
			continue
		}
		below, ok := strings.CutPrefix(group+"/", strings.TrimSuffix(unescape(mount[3]), "/")+"/")
		if !ok {
			continue
		}
		for below = path.Clean("/" + below); ; below = path.Dir(below) {
			if dirs = append(dirs, path.Join(unescape(mount[4]), below)); below == "/" {
				break
			}
		}
	}
	return dirs
}
