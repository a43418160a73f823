package vfs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// Unmounted returns the mount point at or above dir that /etc/fstab or a mount unit lists and that
// is not mounted; "" if there is none, or if the system has no such files.
func Unmounted(dir string) string {
	fstab, _ := os.ReadFile("/etc/fstab") // without it, no disk is listed
	listed := string(fstab) + "\n" + mountUnits(os.DirFS("/"))
	return inMounts(dir, func(mounts, dir string) string { return unmounted(listed, mounts, dir) })
}

// mountUnits returns the disks that enabled units make systemd mount at each boot, as lines of
// fstab(5). It returns none unless systemd runs, because a container's image may have such files.
func mountUnits(root fs.FS) string {
	if _, err := fs.Stat(root, "run/systemd/system"); err != nil {
		return ""
	}
	var lines strings.Builder
	names, _ := fs.Glob(root, "etc/systemd/system/*.target.*/*.mount") // the pattern is valid
	for _, name := range names {
		unit, _ := fs.ReadFile(root, name) // a unit that was removed lists nothing
		where, certain := "", true
		for line := range strings.Lines(string(unit)) {
			key, value, _ := strings.Cut(line, "=")
			switch key, value = strings.TrimSpace(key), strings.TrimSpace(value); {
			case key == "Where":
				where = strings.ReplaceAll(value, " ", `\040`)
			case strings.HasPrefix(key, "Condition"), key == "Type" && value == "tmpfs":
				certain = false
			}
		}
		if where != "" && certain {
			lines.WriteString("unit " + where + " auto\n")
		}
	}
	return lines.String()
}

// VolumeOf returns the mount point of the file system that contains dir, if that file system
// outlasts a container. It returns "" for the root file system and for in-memory file systems.
func VolumeOf(dir string) string { return inMounts(dir, volumeOf) }

// Volumes returns the mount points of the writable file systems that outlast a container.
func Volumes() (points []string) {
	mounts, _ := os.ReadFile(mountsFile) // other systems than Linux have no containers
	for _, m := range parseMounts(string(mounts)) {
		if m.isVolume() && m.writable {
			points = append(points, m.point)
		}
	}
	return points
}

// WithFileSystem completes the error of a file system that cannot lock or sync, as some shared
// folders of virtual machines and network drives cannot. It returns other errors unchanged.
func WithFileSystem(err error) error {
	var failed *fs.PathError
	unsupported := IsAny(err, errors.ErrUnsupported, syscall.EINVAL, syscall.ENOLCK)
	if !unsupported || !errors.As(err, &failed) {
		return err
	}
	call := "sync"
	if failed.Op == "flock" {
		call = "lock"
	} else if !IsSync(failed) {
		return err
	}
	which := inMounts(failed.Path, func(mounts, dir string) string {
		m := mountOf(mounts, dir)
		return fmt.Sprintf(" (%s, mounted on %s)", m.kind, m.point)
	})
	return fmt.Errorf("%w: the file system%s cannot %s files, which a node needs: keep the data on a local disk "+
		"(--data DIR), and in a container on a named volume instead of a shared folder", err, which, call)
}

const mountsFile = "/proc/self/mountinfo"

// inMounts calls find with the process's mounts and the real path of dir. It returns "" if either
// is unknown.
func inMounts(dir string, find func(mounts, dir string) string) string {
	mounts, err := os.ReadFile(mountsFile)
	if err != nil {
		return ""
	}
	dir, err = filepath.Abs(dir)
	if err != nil {
		return ""
	}
	return find(string(mounts), resolve(dir))
}

// mount is a line of proc_pid_mountinfo(5).
type mount struct {
	point, kind string
	writable    bool
}

func (m mount) isVolume() bool { return m.point != "/" && m.kind != "tmpfs" && m.kind != "ramfs" }

func parseMounts(mounts string) (all []mount) {
	for line := range strings.Lines(mounts) {
		place, source, _ := strings.Cut(line, " - ")
		fields := append(strings.Fields(place), "")
		if len(fields) < 6 {
			continue
		}
		kind, _, _ := strings.Cut(source, " ")
		all = append(all, mount{point: unescape(fields[4]), kind: kind, writable: strings.HasPrefix(fields[5], "rw")})
	}
	return all
}

// mountOf returns the innermost mount at or above dir.
func mountOf(mounts, dir string) (innermost mount) {
	for _, m := range parseMounts(mounts) {
		above := m.point == "/" || strings.HasPrefix(dir+"/", m.point+"/")
		if above && len(m.point) >= len(innermost.point) {
			innermost = m
		}
	}
	return innermost
}

func volumeOf(mounts, dir string) string {
	if m := mountOf(mounts, dir); m.isVolume() {
		return m.point
	}
	return ""
}

// resolve resolves symbolic links in the part of a path that exists.
func resolve(dir string) string {
	if real, err := filepath.EvalSymlinks(dir); err == nil || dir == filepath.Dir(dir) {
		return real
	}
	return filepath.Join(resolve(filepath.Dir(dir)), filepath.Base(dir))
}

// unmounted finds the innermost mount point above dir in fstab(5), and looks for it in
// proc_pid_mountinfo(5).
func unmounted(fstab, mounts, dir string) string {
	expected := ""
	for line := range strings.Lines(fstab) {
		fields := strings.Fields(line)
		if len(fields) < 3 || strings.HasPrefix(fields[0], "#") {
			continue
		}
		point := filepath.Clean(unescape(fields[1]))
		if point != "/" && strings.HasPrefix(dir+"/", point+"/") && len(point) > len(expected) {
			expected = point
		}
	}
	if mountOf(mounts, expected).point == expected {
		return ""
	}
	return expected
}

// unescape decodes the octal escapes in fstab and mountinfo, such as \040 for a space.
func unescape(s string) string {
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] == '\\' && i+3 < len(s) {
			if c, err := strconv.ParseUint(s[i+1:i+4], 8, 8); err == nil {
				b.WriteByte(byte(c))
				i += 3
				continue
			}
		}
		b.WriteByte(s[i])
	}
	return b.String()
}
