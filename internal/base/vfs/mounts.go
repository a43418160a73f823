package vfs

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// Unmounted returns the mount point at or above dir that /etc/fstab lists and that is not mounted;
// "" if there is none, or if the system has no such files.
func Unmounted(dir string) string {
	fstab, err := os.ReadFile("/etc/fstab")
	if err != nil {
		return ""
	}
	return inMounts(dir, func(mounts, dir string) string { return unmounted(string(fstab), mounts, dir) })
}

// VolumeOf returns the mount point of the file system that contains dir, if that file system
// outlasts a container. It returns "" for the root file system and for in-memory file systems.
func VolumeOf(dir string) string { return inMounts(dir, volumeOf) }

// inMounts calls find with the process's mounts and the real path of dir. It returns "" if either
// is unknown.
func inMounts(dir string, find func(mounts, dir string) string) string {
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return ""
	}
	dir, err = filepath.Abs(dir)
	if err != nil {
		return ""
	}
	return find(string(mounts), resolve(dir))
}

func volumeOf(mounts, dir string) (volume string) {
	innermost := ""
	for line := range strings.Lines(mounts) {
		mount, source, _ := strings.Cut(line, " - ")
		fields := strings.Fields(mount)
		if len(fields) < 5 {
			continue
		}
		if point := unescape(fields[4]); point != "/" && strings.HasPrefix(dir+"/", point+"/") && len(point) >= len(innermost) {
			innermost, volume = point, point
			if kind, _, _ := strings.Cut(source, " "); kind == "tmpfs" || kind == "ramfs" {
				volume = ""
			}
		}
	}
	return volume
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
	if expected == "" {
		return ""
	}
	for line := range strings.Lines(mounts) {
		if fields := strings.Fields(line); len(fields) > 4 && unescape(fields[4]) == expected {
			return ""
		}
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
