package broker

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strconv"
	"strings"

	"chronik/internal/base/config"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/store"
)

// Names in the data directory, in addition to the names of package store.
const (
	pidName         = "chronik.pid"
	changesName     = "http.changes"      // see httpChanges
	variablesName   = config.VariablesKey // see PredatesVariables
	metadataDirName = "metadata"
	lockName        = "lock" // of package store
)

func (b *Broker) metadataDir() string { return path.Join(b.cfg.DataDir, metadataDirName) }
func (b *Broker) pidFile() string     { return path.Join(b.cfg.DataDir, pidName) }

// checkMounted returns an error if the data directory would be created below the mount point of a
// disk that is not mounted: the node would start without its data.
func (b *Broker) checkMounted() error {
	_, err := b.deps.FS.Stat(path.Join(b.cfg.DataDir, store.IdentityName))
	b.newData = errors.Is(err, fs.ErrNotExist)
	point := ""
	if b.deps.Unmounted != nil {
		point = b.deps.Unmounted(b.cfg.DataDir)
	}
	if point == "" {
		return nil
	}
	if b.newData {
		return fmt.Errorf("no disk is mounted on %s, where /etc/fstab expects one, and %s has no data: mount the disk and start again; "+
			"to create the data directory on the root file system instead, remove the line from /etc/fstab", point, b.cfg.DataDir)
	}
	b.log.Warn("no disk is mounted on a mount point listed in /etc/fstab; using the data directory found below it", "mount point", point, "dir", b.cfg.DataDir)
	return nil
}

// NewData reports whether Start created the data directory or found it empty.
func (b *Broker) NewData() bool { return b.newData }

// PredatesVariables reports whether the data directory was created by a release that ignored
// KAFKA_* environment variables. Applying such variables now could change the node's ID or delete
// its records.
func PredatesVariables(fsys vfs.FS, dir string) bool {
	_, noMetadata := fsys.Stat(path.Join(dir, metadataDirName))
	_, noMark := fsys.Stat(path.Join(dir, variablesName))
	return noMetadata == nil && noMark != nil
}

// markForVariables marks a directory that has no metadata yet as created by a release that reads
// KAFKA_* variables. It does so before the metadata are created, in case the first start is killed.
func (b *Broker) markForVariables() {
	if _, err := b.deps.FS.Stat(b.metadataDir()); !errors.Is(err, fs.ErrNotExist) {
		return
	}
	if err := vfs.ReplaceFile(b.deps.FS, path.Join(b.cfg.DataDir, variablesName), nil); err != nil {
		b.log.Warn("cannot mark the data directory as new; later starts read KAFKA_* variables only with kafka.variables=on", "error", err)
	}
}

// RecordedProtection reports whether Start has recorded the protections of the configuration in the
// data directory. Later starts then need them, even if this start has failed.
func (b *Broker) RecordedProtection() bool { return b.recorded }

// writePid writes the process file, for scripts. A failure is only logged, so that a node can start
// on a full disk; a lock, not this file, protects the directory.
func (b *Broker) writePid() {
	b.removePid()
	f, err := b.deps.FS.Create(b.pidFile())
	if err == nil {
		_, err = f.WriteAt([]byte(strconv.Itoa(os.Getpid())+"\n"), 0)
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		b.log.Warn("process file not written", "file", b.pidFile(), "error", err)
	}
}

// readPid returns the ID in the process file, or "" if the file cannot be read.
func (b *Broker) readPid() string {
	text, err := vfs.ReadFile(b.deps.FS, b.pidFile())
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(text))
}

func (b *Broker) removePid() { _ = b.deps.FS.Remove(b.pidFile()) }

// lockedByOther reports whether another process holds the data directory's lock. The process file
// is no proof, since it survives a crash and is part of a copied directory. The test briefly takes
// the lock, which could fail a concurrent start, so call it only if that file exists.
func (b *Broker) lockedByOther() bool {
	lock, err := b.deps.FS.Lock(path.Join(b.cfg.DataDir, lockName))
	if err == nil {
		_ = lock.Close()
	}
	return errors.Is(err, vfs.ErrLocked)
}

// locked adds the ID of the process that holds the data directory to a locking error.
func (b *Broker) locked(err error) error {
	if !errors.Is(err, vfs.ErrLocked) {
		return err
	}
	who := "another process"
	if pid := b.readPid(); pid != "" {
		who = "process " + pid
	}
	return fmt.Errorf("the data directory %s is in use by %s: stop it, or choose another directory with --data (%w)", b.cfg.DataDir, who, err)
}
