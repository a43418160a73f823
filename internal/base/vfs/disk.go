package vfs

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Disk is the number of a block device, such as "254:0". It is "" for a file system without one,
// and on other systems than Linux.
type Disk string

const blockDevices = "/sys/dev/block/"

// DiskOf returns the whole disk that has the file system of dir.
func DiskOf(dir string) (Disk, error) {
	var stat unix.Stat_t
	if err := unix.Stat(dir, &stat); err != nil {
		return "", fmt.Errorf("stat %s: %w", dir, err)
	}
	device := fmt.Sprintf("%s%d:%d/", blockDevices, unix.Major(uint64(stat.Dev)), unix.Minor(uint64(stat.Dev)))
	if _, err := os.Stat(device + "partition"); err == nil {
		device += "../"
	}
	id, _ := os.ReadFile(device + "dev") // empty without a block device
	return Disk(strings.TrimSpace(string(id))), nil
}

// DiskCounts is what a disk has done for all programs. Requests count once they are complete.
type DiskCounts struct {
	ReadBytes, WrittenBytes int64
	Writes                  int64
	Busy                    time.Duration // the time with at least one request
	// Flushing is the time of the flushes of its cache. It is 0 before Linux 5.5, and for LVM and
	// software RAID.
	Flushing time.Duration
}

// Counts returns zeros if they are unknown. It does not wait for the disk.
func (d Disk) Counts() DiskCounts {
	if d == "" {
		return DiskCounts{}
	}
	stat, _ := os.ReadFile(blockDevices + string(d) + "/stat")
	return parseDiskCounts(string(stat))
}

// parseDiskCounts reads the format of Linux's Documentation/block/stat.rst.
func parseDiskCounts(stat string) DiskCounts {
	const sectorBytes = 512
	fields := strings.Fields(stat)
	number := func(i int) (n int64) {
		if i < len(fields) {
			n, _ = strconv.ParseInt(fields[i], 10, 64)
		}
		return n
	}
	return DiskCounts{
		ReadBytes: number(2) * sectorBytes, WrittenBytes: number(6) * sectorBytes, Writes: number(4),
		Busy: time.Duration(number(9)) * time.Millisecond, Flushing: time.Duration(number(16)) * time.Millisecond,
	}
}
