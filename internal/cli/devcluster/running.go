package devcluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"chronik/internal/base/vfs"
)

// supervisorFile is in the cluster's directory. The process that restarts the nodes has locked it,
// and has written its ID into it.
const supervisorFile = "dev.pid"

// Running returns the ID of the process that uses the node's directory; 0 if there is none, -1 if
// its ID is unknown.
func (n *Node) Running() int {
	return holder(filepath.Join(n.Dir, "lock"), filepath.Join(n.Dir, "chronik.pid"))
}

// holder is like Running, for a lock and the file with the ID of the process that has taken it.
func holder(lockFile, pidFile string) int {
	if _, err := os.Stat(lockFile); err != nil {
		return 0
	}
	lock, err := vfs.OS{}.Lock(lockFile)
	if err == nil {
		_ = lock.Close()
	}
	if !errors.Is(err, vfs.ErrLocked) {
		return 0
	}
	text, err := os.ReadFile(pidFile)
	if err != nil {
		return -1
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil {
		return -1
	}
	return pid
}

// LockForSupervisor marks the directory of a cluster as used by this process, until unlock.
func LockForSupervisor(dir string) (unlock func(), err error) {
	name := filepath.Join(dir, supervisorFile)
	lock, err := vfs.OS{}.Lock(name)
	if err != nil {
		return nil, vfs.WithFileSystem(err)
	}
	// The lock protects the directory, so a full disk does not prevent the start.
	_ = os.WriteFile(name, fmt.Appendln(nil, os.Getpid()), 0o644)
	return func() { _ = lock.Close() }, nil
}

// checkSupervisor returns an error if `chronik dev` runs on a directory.
func checkSupervisor(dir string) error {
	name := filepath.Join(dir, supervisorFile)
	if pid := holder(name, name); pid != 0 {
		return alreadyRunning("chronik dev", pid, dir)
	}
	return nil
}

func alreadyRunning(who string, pid int, dir string) error {
	if pid < 0 { // never advise kill -1
		return fmt.Errorf("%s is already running on %s: stop it first, or choose another directory with --data",
			who, dir)
	}
	return fmt.Errorf("%s is already running as process %d on %s: "+
		"stop it first (kill %[2]d), or choose another directory with --data", who, pid, dir)
}
