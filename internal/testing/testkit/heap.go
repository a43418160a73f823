package testkit

import "runtime"

// HeapOf returns how many bytes each of n values from build keeps in memory. The result depends
// neither on time nor on other processes, but no other goroutine should allocate meanwhile.
func HeapOf(n int, build func(i int) any) int64 {
	values := make([]any, n)
	before := liveHeap()
	for i := range values {
		values[i] = build(i)
	}
	each := (liveHeap() - before) / int64(n)
	runtime.KeepAlive(values)
	return each
}

func liveHeap() int64 {
	runtime.GC()
	runtime.GC() // the second collection empties the pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}
