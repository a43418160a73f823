package memory

// Limit is the memory that a node may use together with its page cache, in bytes. A value of 0 or
// less means no limit.
type Limit int64

const (
	// Plenty is the limit from which all budgets have their full size.
	Plenty Limit = 2 << 30
	// Least is the limit below which budgets shrink no further. The program itself does not shrink.
	Least Limit = 128 << 20
)

// Small reports whether budgets are below their full size.
func (l Limit) Small() bool { return 0 < l && l < Plenty }

// Scale returns the part of a budget that fits the limit: an eighth with 256 MiB, all of it from
// Plenty on. full must be below 2^40.
func (l Limit) Scale(full int64) int64 {
	if !l.Small() {
		return full
	}
	return full * int64(max(l, Least)>>20) / int64(Plenty>>20)
}

// Count is like Scale, for a number of things that each take memory. The result is never below
// least.
func (l Limit) Count(full, least int) int { return max(least, int(l.Scale(int64(full)))) }

// Runtime returns the soft limit for Go's runtime. Two fifths are left to the page cache, the
// buffers of sockets and the program's code.
func (l Limit) Runtime() int64 { return int64(l) / 5 * 3 }
