package compat

import "fmt"

// Level is the cluster's feature level. It determines which records, messages and file formats the
// nodes may write.
type Level int32

const (
	// Oldest is the lowest level whose data this release opens, and at which its nodes register.
	Oldest Level = 0
	// Floor is the lowest level at which a node serves. It raises an older cluster to it first.
	Floor Level = 17
	// Newest is the highest level that this release supports.
	Newest Level = 19
)

// Release is a release of chronik with the levels that it supports. The zero value is a release
// from before levels, which supports only level 0.
type Release struct {
	Name            string // the version, as `chronik version` prints it
	Lowest, Highest Level
}

// This returns the release of this program.
func This(name string) Release { return Release{Name: name, Lowest: Oldest, Highest: Newest} }

// RunsAt reports whether the release supports the level.
func (r Release) RunsAt(l Level) bool { return r.Lowest <= l && l <= r.Highest }

// Floor returns the lowest level at which the release serves. That is [Floor], except in tests that
// imitate an older release to write an old data directory.
func (r Release) Floor() Level { return min(Floor, r.Highest) }

// String returns the release for messages, for example "release 0.9.0 (levels 0 to 9)".
func (r Release) String() string {
	if r == (Release{}) {
		return "an older release (level 0)"
	}
	return fmt.Sprintf("release %s (levels %d to %d)", r.Name, r.Lowest, r.Highest)
}
