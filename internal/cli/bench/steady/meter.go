package steady

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
	"time"

	"chronik/internal/cli/bench"
)

// Usage is what a run has cost, and what else the machine did meanwhile.
type Usage struct {
	Nodes     []NodeUsage   `json:"nodes"`
	Counter   Counter       `json:"counter"`
	ClientCPU time.Duration `json:"client_cpu_ns"`
	Foreign   time.Duration `json:"foreign_cpu_ns"`  // of all other processes
	Steal     time.Duration `json:"steal_ns"`        // withheld by the hypervisor
	Capacity  time.Duration `json:"capacity_cpu_ns"` // the elapsed time of all cores
	// IdleShare is the idle share of the machine's CPU time; nil if unknown.
	IdleShare *float64 `json:"idle_cpu_share,omitempty"`

	Device       Written `json:"device"`              // by all programs; zero if unknown
	WALDevice    Written `json:"wal_device,omitzero"` // likewise, to the WALs' own disk
	Background   Written `json:"background"`          // the part of the nodes' writes that no cgroup has counted
	ForeignBytes int64   `json:"foreign_bytes"`       // of the pages that all other processes have dirtied
}

// NodeUsage is what a run has cost one node.
type NodeUsage struct {
	CPU       time.Duration `json:"cpu_ns"`       // user and system time, without Compiling
	Compiling time.Duration `json:"compiling_ns"` // CPU time of the JIT compilers of a Java process
	Written
	// Files counts the files that were written or replaced, by extension. It is nil if the data
	// directory is unknown.
	Files map[string]int `json:"files,omitempty"`
	// Beside counts those of Files that belong to a partition of chronik and are not segments.
	Beside int `json:"files_beside_segments,omitempty"`
}

// Written counts writes to a disk.
type Written struct {
	Bytes  int64 `json:"bytes"`
	Writes int64 `json:"writes"`
}

func (w Written) minus(v Written) Written { return Written{w.Bytes - v.Bytes, w.Writes - v.Writes} }

// Meter measures what nodes use. It needs Linux.
type Meter struct {
	disk    disk
	walDisk disk // "" unless the WALs are on another block device
	pids    []int
	cgroups cgroups
}

// NewMeter returns a meter for clusters whose data is on the disk of dir. If it is permitted to,
// it moves each node into a new cgroup until Close.
func NewMeter(dir string, clusters ...*Cluster) (*Meter, error) {
	var pids []int
	for _, c := range clusters {
		for _, n := range c.Nodes {
			if _, err := dirtiedBytes(n.PID); err != nil {
				return nil, fmt.Errorf("bench: cannot measure process %d of %s, which needs Linux and the same user: %w", n.PID, c.Name, err)
			}
			pids = append(pids, n.PID)
		}
	}
	d, err := diskOf(dir)
	if err != nil {
		return nil, fmt.Errorf("bench: %w", err)
	}
	var walDisk disk
	for _, c := range clusters {
		if c.WALDir == "" {
			continue
		}
		if walDisk, err = diskOf(c.WALDir); err != nil {
			return nil, fmt.Errorf("bench: %w", err)
		}
	}
	if walDisk == d {
		walDisk = ""
	}
	groups, err := openCgroups(cgroupRoot, d, pids)
	return &Meter{disk: d, walDisk: walDisk, pids: pids, cgroups: groups}, err
}

// Counter returns how the meter counts writes.
func (m *Meter) Counter() Counter { return m.cgroups.counter }

// Disk returns the number of the block device; "" if there is none.
func (m *Meter) Disk() string { return string(m.disk) }

// WALDisk returns the number of the WALs' block device; "" unless they have one of their own.
func (m *Meter) WALDisk() string { return string(m.walDisk) }

// Limit gives each node the limited disk, or the whole one, if the kernel can enforce that.
func (m *Meter) Limit(limited bool) error {
	if err := m.cgroups.limit(limited); err != nil || m.walDisk == "" {
		return err
	}
	second := m.cgroups
	second.disk = m.walDisk
	return second.limit(limited)
}

// Close returns the nodes to their former cgroups, and removes the meter's own.
func (m *Meter) Close() error { return m.cgroups.close() }

// begin starts a measurement of the cluster, which the result ends.
func (m *Meter) begin(c *Cluster) (end func() (Usage, error), err error) {
	before, err := m.readDisk(c)
	if err != nil {
		return nil, err
	}
	machine := readMachine(c)
	cpu, compiling := make([]time.Duration, len(c.Nodes)), make([]time.Duration, len(c.Nodes))
	for i, n := range c.Nodes {
		cpu[i], compiling[i] = bench.CPUOf([]int{n.PID})
	}
	return func() (Usage, error) {
		u := Usage{Counter: m.cgroups.counter, Nodes: make([]NodeUsage, len(c.Nodes))}
		for i, n := range c.Nodes {
			u.Nodes[i].CPU, u.Nodes[i].Compiling = bench.CPUSince([]int{n.PID}, cpu[i], compiling[i])
		}
		u.setMachine(machine, readMachine(c))
		after, err := m.readDisk(c)
		if err != nil {
			return u, err
		}
		u.setDisk(c, before, after)
		u.WALDevice = after.wal.minus(before.wal)
		for i, n := range c.Nodes {
			if err := u.Nodes[i].countFiles(n.Dir, machine.at); err != nil {
				return u, err
			}
		}
		return u, nil
	}, nil
}

// diskReading is a reading of the counters of writes.
type diskReading struct {
	device  Written
	wal     Written
	nodes   map[int]Written // by process ID, for the nodes of all clusters
	foreign int64           // bytes that all other processes have dirtied
}

// readDisk writes all dirty pages to the disk, and then reads the counters.
func (m *Meter) readDisk(c *Cluster) (r diskReading, err error) {
	for _, n := range c.Nodes {
		if err := m.cgroups.writeBack(n); err != nil {
			return r, fmt.Errorf("write the dirty pages of process %d: %w", n.PID, err)
		}
	}
	syscall.Sync()
	if m.walDisk != "" && c.WALDir != "" {
		r.wal = m.walDisk.written()
	}
	r.device, r.nodes = m.disk.written(), map[int]Written{}
	for _, pid := range m.pids {
		if r.nodes[pid], err = m.cgroups.written(pid); err != nil {
			return r, fmt.Errorf("count the writes of process %d: %w", pid, err)
		}
	}
	for pid := range processTimes() {
		// When this process writes the nodes' pages, it dirties the blocks that describe their
		// files.
		if pid != os.Getpid() && !slices.Contains(m.pids, pid) {
			dirtied, _ := dirtiedBytes(pid) // 0 if the process has ended, or belongs to another user
			r.foreign += dirtied
		}
	}
	return r, nil
}

// setDisk sets what the nodes of c have written between two readings. A cgroup misses the file
// system's journal and, in version 1, the pages that the kernel writes back on its own. If no other
// program has written, the nodes have caused these writes, and share them equally as replicas.
// The number of such writes can be negative, because a cgroup counts writes before they are merged.
func (u *Usage) setDisk(c *Cluster, before, after diskReading) {
	u.Device, u.ForeignBytes = after.device.minus(before.device), max(0, after.foreign-before.foreign)
	rest := u.Device
	for pid, w := range after.nodes {
		rest = rest.minus(w.minus(before.nodes[pid]))
	}
	if u.Counter != ProcIO && u.AloneOnDisk() {
		u.Background = Written{max(0, rest.Bytes-u.ForeignBytes), rest.Writes}
	}
	for i, n := range c.Nodes {
		own, count := after.nodes[n.PID].minus(before.nodes[n.PID]), int64(len(c.Nodes))
		u.Nodes[i].Written = Written{own.Bytes + u.Background.Bytes/count, max(0, own.Writes+u.Background.Writes/count)}
	}
}

// AloneOnDisk reports whether other programs have written no more than a few logs.
func (u *Usage) AloneOnDisk() bool { return u.ForeignBytes <= 1<<20+u.Device.Bytes/100 }

// eachFile visits the regular files under dir. Files may vanish meanwhile.
func eachFile(dir string, visit func(path string, info fs.FileInfo) error) error {
	return filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			var info fs.FileInfo
			if info, err = d.Info(); err == nil {
				err = visit(path, info)
			}
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	})
}

// Names in the data directory of chronik.
const (
	partitionsDir  = "partitions"
	SegmentSuffix  = ".log"
	CheckpointName = "checkpoint"
)

// countFiles counts the files under dir that were written since a time, by their extension, or
// their name if they have none.
func (u *NodeUsage) countFiles(dir string, since time.Time) error {
	if dir == "" {
		return nil
	}
	u.Files = map[string]int{}
	return eachFile(dir, func(path string, info fs.FileInfo) error {
		if info.ModTime().Before(since) {
			return nil
		}
		kind := cmp.Or(filepath.Ext(path), info.Name())
		u.Files[kind]++
		if kind != SegmentSuffix && filepath.Dir(filepath.Dir(path)) == filepath.Join(dir, partitionsDir) {
			u.Beside++
		}
		return nil
	})
}

// machine is a reading of the CPU time that the nodes under test have not used.
type machine struct {
	at              time.Time
	client, foreign time.Duration
	cpu             bench.MachineCPU
}

// readMachine reads the machine's CPU time. All processes are foreign but this one and the nodes of
// c. The threads of the kernel are not, because they also work for the nodes.
func readMachine(c *Cluster) machine {
	m := machine{at: time.Now(), client: bench.ProcessCPU(os.Getpid()), cpu: bench.ReadMachineCPU()}
	for pid, cpu := range processTimes() {
		if pid != os.Getpid() && !slices.ContainsFunc(c.Nodes, func(n Node) bool { return n.PID == pid }) {
			m.foreign += cpu
		}
	}
	return m
}

func (u *Usage) setMachine(before, after machine) {
	u.ClientCPU = after.client - before.client
	u.Steal = after.cpu.Steal - before.cpu.Steal
	u.IdleShare = after.cpu.IdleShareSince(before.cpu)
	u.Capacity = after.at.Sub(before.at) * time.Duration(cmp.Or(after.cpu.Cores, runtime.NumCPU()))
	// The sum falls if no process waits for one that ends, and jumps if a process is read both
	// before its end and as a part of its parent.
	u.Foreign = max(0, min(after.foreign-before.foreign, u.Capacity-u.Steal))
}
