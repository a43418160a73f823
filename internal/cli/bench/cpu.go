package bench

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// CPUOf returns the CPU time of processes, and the part of it that the JIT compilers of Java
// virtual machines have used.
func CPUOf(pids []int) (total, compilers time.Duration) {
	for _, pid := range pids {
		total += processCPU(pid)
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid)) // the pattern is valid
		for _, thread := range threads {
			if name, cpu := readStat(thread); strings.HasSuffix(name, " CompilerThre") { // cut to 15 bytes
				compilers += cpu
			}
		}
	}
	return total, compilers
}

// CPUSince returns the CPU time since a call of CPUOf: without the compilers, and of the compilers.
func CPUSince(pids []int, totalBefore, compilersBefore time.Duration) (work, compiling time.Duration) {
	total, compilers := CPUOf(pids)
	compiling = max(0, compilers-compilersBefore) // an idle compiler's thread may end
	return total - totalBefore - compiling, compiling
}

// processCPU returns the user and system CPU time of a process, or 0 if it is unknown.
func processCPU(pid int) time.Duration {
	_, cpu := readStat(fmt.Sprintf("/proc/%d/stat", pid))
	return cpu
}

// readStat returns the name and the CPU time of a process or thread, or zero values if it has
// ended.
func readStat(file string) (name string, cpu time.Duration) {
	b, _ := os.ReadFile(file)
	stat := string(b)
	// The name in parentheses may contain spaces. The field after it is number 3.
	from, to := strings.IndexByte(stat, '('), strings.LastIndexByte(stat, ')')
	fields := strings.Fields(stat[to+1:])
	if from < 0 || to < from || len(fields) < 13 {
		return "", 0
	}
	user, err1 := strconv.ParseInt(fields[11], 10, 64)
	system, err2 := strconv.ParseInt(fields[12], 10, 64)
	if err1 != nil || err2 != nil {
		return "", 0
	}
	return stat[from+1 : to], time.Duration(user+system) * (time.Second / 100) // in ticks, 100 a second on Linux
}
