//go:build !linux || portable

package process

// ReleaseProgram does nothing: only Linux lists the mappings of a process in /proc.
func ReleaseProgram() {}
