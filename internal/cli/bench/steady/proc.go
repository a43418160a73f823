package steady

import (
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	tick         = time.Second / 100 // the unit of CPU times in /proc
	kernelThread = 0x00200000        // PF_KTHREAD in the flags of a process
	sectorBytes  = 512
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

// disk is the number of a block device, such as "254:0"; "" for a file system without one.
type disk string

// diskOf returns the whole disk that has the file system of dir.
func diskOf(dir string) (disk, error) {
	var stat unix.Stat_t
	if err := unix.Stat(dir, &stat); err != nil {
		return "", fmt.Errorf("stat %s: %w", dir, err)
	}
	device := fmt.Sprintf("/sys/dev/block/%d:%d/", unix.Major(uint64(stat.Dev)), unix.Minor(uint64(stat.Dev)))
	if _, err := os.Stat(device + "partition"); err == nil {
		device += "../"
	}
	id, _ := os.ReadFile(device + "dev") // empty without a block device
	return disk(strings.TrimSpace(string(id))), nil
}

// written returns what all programs have written to the disk, or zero if that is unknown.
func (d disk) written() Written {
	stat, _ := os.ReadFile("/sys/dev/block/" + string(d) + "/stat")
	fields := strings.Fields(string(stat))
	return Written{Bytes: number(fields, 6) * sectorBytes, Writes: number(fields, 4)}
}

// WrittenTo returns what all programs have written to the disk of dir, or zero if that is unknown.
func WrittenTo(dir string) (Written, error) {
	d, err := diskOf(dir)
	return d.written(), err
}
