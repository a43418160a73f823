package steady

import (
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/vfs"
)

const (
	tick         = time.Second / 100 // the unit of CPU times in /proc
	kernelThread = 0x00200000        // PF_KTHREAD in the flags of a process
)

// number returns field i of a line of the kernel, or 0 if there is no such number.
func number(fields []string, i int) int64 {
	if i >= len(fields) {
		return 0
	}
	n, _ := strconv.ParseInt(fields[i], 10, 64) // 0 after an error
	return n
}

// processTimes yields the ID of each process that is not a thread of the kernel, with its CPU time
// and that of its ended children. The sum thus includes processes that have come and gone.
func processTimes() iter.Seq2[int, time.Duration] {
	return func(yield func(int, time.Duration) bool) {
		files, _ := filepath.Glob("/proc/[0-9]*/stat") // the pattern is valid
		for _, file := range files {
			stat, err := os.ReadFile(file)
			if err != nil { // the process has ended
				continue
			}
			if pid, cpu, user := parseStat(string(stat)); user && !yield(pid, cpu) {
				return
			}
		}
	}
}

// parseStat parses /proc/PID/stat. user is false for a thread of the kernel.
func parseStat(stat string) (pid int, cpu time.Duration, user bool) {
	fields := strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:]) // the name may have spaces
	for i := 11; i <= 14; i++ {
		cpu += time.Duration(number(fields, i)) * tick
	}
	return int(number(strings.Fields(stat), 0)), cpu, number(fields, 6)&kernelThread == 0
}

// dirtiedBytes returns the bytes of the pages that a process has dirtied, without those of files
// that it has deleted before they were written. A large page (folio) counts whole each time, even
// if the file system writes only one of its blocks.
func dirtiedBytes(pid int) (bytes int64, err error) {
	io, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
	for line := range strings.Lines(string(io)) {
		switch fields := strings.Fields(line); {
		case strings.HasPrefix(line, "write_bytes:"):
			bytes += number(fields, 1)
		case strings.HasPrefix(line, "cancelled_write_bytes:"):
			bytes -= number(fields, 1)
		}
	}
	return bytes, err
}

// disk is a block device; "" for a file system without one.
type disk vfs.Disk

func diskOf(dir string) (disk, error) {
	d, err := vfs.DiskOf(dir)
	return disk(d), err
}

// written returns what all programs have written to the disk, or zero if that is unknown.
func (d disk) written() Written {
	counts := vfs.Disk(d).Counts()
	return Written{Bytes: counts.WrittenBytes, Writes: counts.Writes}
}

// WrittenTo returns what all programs have written to the disk of dir, or zero if that is unknown.
func WrittenTo(dir string) (Written, error) {
	d, err := diskOf(dir)
	return d.written(), err
}
