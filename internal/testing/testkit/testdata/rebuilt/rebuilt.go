// Package rebuilt has a test that covers one of two statements.
package rebuilt

func called() bool   { return true }
func uncalled() bool { return false }
