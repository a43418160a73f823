package steady

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

const cgroupRoot = "/sys/fs/cgroup"

// The limited disk: what the usual volume of a cloud allows one node.
const (
	LimitedBytesPerSecond  = 125_000_000
	LimitedWritesPerSecond = 3000
)

// Counter names the source of the bytes and writes of a node.
type Counter string

// The counters, from the best to the most portable.
const (
	CgroupV2 Counter = "cgroup v2 io.stat"
	CgroupV1 Counter = "cgroup v1 blkio"
	ProcIO   Counter = "/proc/PID/io"
)

// Explain says what the counter includes.
func (c Counter) Explain() string {
	const rest = " counts if no other program writes, from the disk's own counters"
	switch c {
	case CgroupV2:
		return string(c) + ": all that a node writes, with cache flushes and what is dirty at the end. " +
			"The file system's journal" + rest
	case CgroupV1:
		return string(c) + ": what a node syncs, with metadata and cache flushes, and what is dirty at the end. " +
			"What the kernel writes in the background" + rest
	}
	return string(c) + ": an estimate from the pages that a node dirties, which counts large pages whole and misses " +
		"metadata. Writes cannot be counted without a cgroup, which needs root and a directory on a block device"
}

// cgroups has a cgroup for each node, unless the counter is ProcIO.
type cgroups struct {
	counter Counter
	disk    disk
	byPID   map[int]cgroup
}

// cgroup has the directories of a node's cgroup, and of the one that the node came from.
type cgroup struct{ dir, former string }

// openCgroups moves each process into a new cgroup. It falls back to ProcIO if the kernel has no
// controller for disks, or does not permit that.
func openCgroups(root string, d disk, pids []int) (cgroups, error) {
	g, controller := cgroups{counter: CgroupV2, disk: d, byPID: map[int]cgroup{}}, ""
	// Under cgroup v2, writeback is attributed to a cgroup only together with its memory.
	enabled, _ := os.ReadFile(filepath.Join(root, "cgroup.subtree_control")) // missing under cgroup v1
	if names := strings.Fields(string(enabled)); !slices.Contains(names, "io") || !slices.Contains(names, "memory") {
		g.counter, controller = CgroupV1, "blkio"
	}
	for _, pid := range pids {
		if d == "" || g.add(filepath.Join(root, controller), controller, pid) != nil {
			return cgroups{counter: ProcIO}, g.close()
		}
	}
	return g, nil
}

func (g cgroups) add(root, controller string, pid int) error {
	memberships, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid))
	if err != nil {
		return err
	}
	c := cgroup{dir: filepath.Join(root, fmt.Sprintf("chronik-bench-%d", pid)), former: root}
	for line := range strings.Lines(string(memberships)) {
		if parts := strings.SplitN(strings.TrimSpace(line), ":", 3); len(parts) == 3 && parts[1] == controller {
			c.former = filepath.Join(root, parts[2])
		}
	}
	if err := os.Mkdir(c.dir, 0o755); err != nil {
		return err
	}
	g.byPID[pid] = c
	if g.counter == CgroupV1 { // the kernel starts to count at the first rule for a disk; 0 is no limit
		if err := control(c.dir, "blkio.throttle.write_bps_device", string(g.disk)+" 0"); err != nil {
			return err
		}
	}
	return control(c.dir, "cgroup.procs", strconv.Itoa(pid))
}

// control writes to an existing file of a cgroup.
func control(dir, name, value string) error {
	f, err := os.OpenFile(filepath.Join(dir, name), os.O_WRONLY|os.O_TRUNC, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString(value)
	return errors.Join(err, f.Close())
}

func (g cgroups) limit(limited bool) (err error) {
	if g.counter != CgroupV2 {
		return nil
	}
	rule := string(g.disk) + " wbps=max wiops=max"
	if limited {
		rule = fmt.Sprintf("%s wbps=%d wiops=%d", g.disk, LimitedBytesPerSecond, LimitedWritesPerSecond)
	}
	for _, c := range g.byPID {
		err = errors.Join(err, control(c.dir, "io.max", rule))
	}
	return err
}

func (g cgroups) close() (err error) {
	for pid, c := range g.byPID {
		moveErr := control(c.former, "cgroup.procs", strconv.Itoa(pid))
		// Only an empty cgroup can be removed, so moveErr matters only if that fails.
		if removeErr := os.Remove(c.dir); removeErr != nil {
			err = errors.Join(err, fmt.Errorf("bench: remove a cgroup: %w", errors.Join(removeErr, moveErr)))
		}
	}
	return err
}

// writeBack writes the dirty pages of a node so that they count for its cgroup.
func (g cgroups) writeBack(n Node) error {
	if g.counter != CgroupV1 {
		return nil
	}
	// Writes count for the thread that submits them. With sync(2), that is one of the kernel.
	return inCgroup(g.byPID[n.PID].dir, func() error { return writeFiles(n) })
}

// written returns what a process has written so far.
func (g cgroups) written(pid int) (Written, error) {
	dir := g.byPID[pid].dir
	switch g.counter {
	case CgroupV2:
		stat, err := os.ReadFile(filepath.Join(dir, "io.stat"))
		return Written{g.disk.field(stat, "wbytes="), g.disk.field(stat, "wios=")}, err
	case CgroupV1:
		bytes, err1 := os.ReadFile(filepath.Join(dir, "blkio.throttle.io_service_bytes"))
		writes, err2 := os.ReadFile(filepath.Join(dir, "blkio.throttle.io_serviced"))
		return Written{g.disk.field(bytes, "Write "), g.disk.field(writes, "Write ")}, errors.Join(err1, err2)
	}
	bytes, err := dirtiedBytes(pid)
	return Written{Bytes: bytes}, err
}

// field returns the number after a label in the disk's lines of a cgroup's statistics.
func (d disk) field(stat []byte, label string) int64 {
	for line := range strings.Lines(string(stat)) {
		if _, rest, ok := strings.Cut(line, " "+label); ok && strings.HasPrefix(line, string(d)+" ") {
			return number(strings.Fields(rest), 0)
		}
	}
	return 0
}

// writeFiles writes the dirty pages of the files in the data directory of a node or, if that is
// unknown, of the files that the node has open.
func writeFiles(n Node) error {
	write := func(path string, _ fs.FileInfo) error {
		// The number of a descriptor may meanwhile belong to a pipe, on which open must not block.
		f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENXIO) { // closed; now a socket
			return nil
		} else if err != nil {
			return err
		}
		return errors.Join(writePages(f), f.Close())
	}
	if n.Dir != "" {
		return eachFile(n.Dir, write)
	}
	open, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", n.PID)) // the pattern is valid
	for _, path := range open {
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && info.Size() > 0 {
			if err := write(path, info); err != nil {
				return err
			}
		}
	}
	return nil
}
