package start

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"chronik/internal/base/config"
	"chronik/internal/base/human"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/store"
)

// smallFilesBytes is the space for the smallest reserve files, the first WAL files and a topic.
const smallFilesBytes = 5 << 20

// fitDisk returns the configuration for the size of the data disk. It refuses a new data directory
// that could not take a record, unless the user has said how much to keep free. A node with data
// always starts, so that its records can be read and deleted.
func fitDisk(cfg *config.Config, fsys vfs.FS) (*config.Config, error) {
	dir := cfg.DataDir
	size, err := fsys.Capacity(dir)
	for errors.Is(err, fs.ErrNotExist) && dir != filepath.Dir(dir) {
		dir = filepath.Dir(dir)
		size, err = fsys.Capacity(dir)
	}
	if err != nil {
		return cfg, nil // the store reports what is wrong with the directory
	}
	cfg = cfg.WithDiskSize(size)
	_, err = fsys.Stat(filepath.Join(cfg.DataDir, store.IdentityName))
	if _, stated := cfg.Given()[config.FreeMinKey]; stated || !errors.Is(err, fs.ErrNotExist) {
		return cfg, nil
	}
	needed := cfg.FreeSpaceReserveBytes*5/4 + smallFilesBytes // the reserve files take the quarter
	if free, err := fsys.Free(dir); err == nil && free < needed {
		return nil, fmt.Errorf("the disk of %s has %s free, and a new node needs %s: "+
			"free space, choose another disk with --data, or lower %s",
			cfg.DataDir, human.Size(free), human.Size(needed), config.FreeMinKey)
	}
	return cfg, nil
}

// warnVolumes warns if a container has a volume that was probably meant for the data, which is in a
// place that may not outlast the container.
func warnVolumes(cfg *config.Config, logger *slog.Logger) {
	own := os.Getenv(config.EnvImageData)
	byDefault := cfg.DataDir == own && cfg.Given()["data"].Place == config.EnvImageData
	if own == "" || !byDefault && vfs.VolumeOf(cfg.DataDir) != "" {
		return
	}
	for _, volume := range unusedVolumes(cfg, vfs.Volumes()) {
		logger.Warn("a mounted volume is not used, and the data will not outlast this container unless its directory "+
			"is on a named volume; mount the volume there, or name it in CHRONIK_DATA",
			"volume", volume, "data", cfg.DataDir)
	}
}

// systemDirs have mounts of the container's runtime, secrets and scratch space.
var systemDirs = []string{"/proc/", "/sys/", "/dev/", "/run/", "/var/run/", "/etc/", "/var/log/"}

// unusedVolumes returns the volumes that no setting names, and that are empty or have the data of
// another broker. Other volumes have files for the node to read.
func unusedVolumes(cfg *config.Config, volumes []string) []string {
	return slices.DeleteFunc(volumes, func(volume string) bool {
		system := slices.ContainsFunc(systemDirs, func(dir string) bool { return strings.HasPrefix(volume+"/", dir) })
		if system || volume == "/tmp" {
			return true
		}
		for key, s := range cfg.Given() {
			value := strings.TrimPrefix(s.Value, "file://")
			if !strings.HasPrefix(key, "log.dir") && strings.HasPrefix(value+"/", volume+"/") {
				return true
			}
		}
		return !isForBroker(volume)
	})
}

func isForBroker(dir string) bool {
	entries, err := os.ReadDir(dir)
	if err != nil { // a mounted file
		return false
	}
	empty := !slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() != "lost+found" })
	return empty || slices.ContainsFunc([]string{"meta.properties", "*/meta.properties", "redpanda/controller"},
		func(pattern string) bool {
			found, _ := fs.Glob(os.DirFS(dir), pattern) // the pattern is valid
			return len(found) > 0
		})
}
