package vfs

import (
	"errors"
	"fmt"
	"io/fs"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"testing/fstest"
)

func TestUnmounted(t *testing.T) {
	const fstab = `# <file system> <mount point> <type> <options>
UUID=1 / ext4 defaults 0 1
UUID=2 none swap sw 0 0
UUID=3 /mnt/disk ext4 defaults 0 2
UUID=4	/mnt/disk/inner/ xfs noauto
UUID=5 /mnt/two\040words ext4 defaults
/dev/sdx1 /srv ext4 defaults
`
	const mounts = `21 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw
30 21 8:17 / /srv rw,relatime shared:2 - ext4 /dev/sdx1 rw
31 21 0:40 / /mnt/disk/inner rw - xfs /dev/sdy rw
`
	for dir, want := range map[string]string{
		"/var/lib/chronik":         "",
		"/srv/chronik":             "",
		"/srv":                     "",
		"/mnt/disk":                "/mnt/disk",
		"/mnt/disk/chronik":        "/mnt/disk",
		"/mnt/disks/chronik":       "",
		"/mnt/disk/inner/chronik":  "",
		"/mnt/two words/a/chronik": "/mnt/two words",
	} {
		if got := unmounted(fstab, mounts, dir); got != want {
			t.Errorf("%s: %q, want %q", dir, got, want)
		}
	}
	if got := unmounted("UNCONFIGURED FSTAB FOR BASE SYSTEM\n", mounts, "/data"); got != "" {
		t.Errorf("%q", got)
	}
}

func TestMountUnits(t *testing.T) {
	unit := func(text string) *fstest.MapFile { return &fstest.MapFile{Data: []byte(text)} }
	const enabled = "etc/systemd/system/local-fs.target.wants/"
	root := fstest.MapFS{
		enabled + "mnt-disk.mount":         unit("[Mount]\nWhat=/dev/sdb\nWhere = /mnt/two words\n"),
		enabled + "tmp.mount":              unit("[Mount]\nWhere=/tmp\nType=tmpfs\n"),
		enabled + "mnt-maybe.mount":        unit("[Unit]\nConditionPathExists=/dev/sdc\n[Mount]\nWhere=/mnt/maybe\n"),
		"etc/systemd/system/mnt-off.mount": unit("[Mount]\nWhere=/mnt/off\n"),
	}
	if got := mountUnits(root); got != "" {
		t.Errorf("without systemd: %q", got)
	}
	root["run/systemd/system"] = &fstest.MapFile{Mode: fs.ModeDir}
	const mounts = "21 1 8:1 / / rw - ext4 /dev/sda1 rw\n"
	for dir, want := range map[string]string{
		"/mnt/two words/data": "/mnt/two words", "/tmp/data": "", "/mnt/maybe/data": "", "/mnt/off/data": "",
	} {
		if got := unmounted(mountUnits(root), mounts, dir); got != want {
			t.Errorf("%s: %q, want %q", dir, got, want)
		}
	}
}

func TestVolumeOf(t *testing.T) {
	const mounts = `21 1 0:40 / / ro - overlay overlay rw
22 21 8:1 /volumes/a /data rw master:1 - ext4 /dev/sda1 rw
23 21 0:41 / /tmp rw - tmpfs tmpfs rw
24 23 8:1 /volumes/b /tmp/two\040words rw - ext4 /dev/sda1 rw
`
	for dir, want := range map[string]string{"/data": "/data", "/data/x": "/data", "/tmp/two words": "/tmp/two words", "/database": "", "/tmp/logs": "", "/": ""} {
		if got := volumeOf(mounts, dir); got != want {
			t.Errorf("%s: %q", dir, got)
		}
	}
}

func TestWithFileSystem(t *testing.T) {
	dir := t.TempDir()
	for _, row := range []struct {
		op    string
		cause syscall.Errno
		want  string
	}{
		{"flock", syscall.ENOLCK, "cannot lock files"},
		{"flock", syscall.ENOSYS, "cannot lock files"},
		{"sync", syscall.EINVAL, "cannot sync files"},
		{"fdatasync", syscall.EOPNOTSUPP, "cannot sync files"},
		{"sync", syscall.EIO, ""},
		{"open", syscall.EINVAL, ""},
	} {
		err := fmt.Errorf("start: %w", &fs.PathError{Op: row.op, Path: dir, Err: row.cause})
		got := WithFileSystem(err)
		if row.want == "" && got != err || !strings.Contains(got.Error(), row.want) || !errors.Is(got, row.cause) {
			t.Errorf("%s, %v: %v", row.op, row.cause, got)
		}
		if row.want != "" && runtime.GOOS == "linux" && !strings.Contains(got.Error(), ", mounted on /") {
			t.Errorf("no file system in %q", got)
		}
	}
}
