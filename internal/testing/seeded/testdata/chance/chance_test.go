// Package chance prints a digest of each source of chance in a bubble.
package chance

import (
	"context"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"weak"
)

type note func(any)

var sources = map[string]func(note){
	"rand": func(note note) { note(rand.Uint64()) },
	"maps": func(note note) {
		m := map[string]bool{}
		for i := range 100 {
			m[fmt.Sprint(i)] = true
		}
		for k := range m {
			note(k)
		}
	},
	"select": func(note note) {
		c := make(chan int)
		close(c)
		for range 100 {
			select {
			case <-c:
				note(1)
			case <-c:
				note(2)
			}
		}
	},
	"timers": func(note note) {
		together(100, func(i int) { time.Sleep(time.Second); note(i) })
	},
	"queue": func(note note) {
		together(1000, func(i int) { runtime.Gosched(); note(i) })
	},
	"preemption": func(note note) {
		together(4, func(i int) {
			for range 30 {
				sha256.Sum256(make([]byte, 1<<20))
				_, _ = os.Stat(".")
				note(i)
			}
			time.Sleep(time.Duration(rand.IntN(1000)))
			note(time.Now())
		})
	},
	"mutex": func(note note) {
		var mu sync.Mutex
		together(8, func(i int) {
			for range 50 {
				mu.Lock()
				sha256.Sum256(make([]byte, 32<<10))
				runtime.Gosched()
				note(i)
				mu.Unlock()
			}
		})
	},
	"contexts": func(note note) {
		ctx, cancel := context.WithCancel(context.Background())
		for i := range 2000 {
			context.AfterFunc(ctx, func() { note(i) })
		}
		cancel()
		synctest.Wait()
	},
	"collector": func(note note) {
		for range 10 {
			for p := weak.Make(new([1 << 20]byte)); p.Value() != nil; {
				time.Sleep(time.Duration(rand.IntN(1e9)))
			}
			note(time.Now())
		}
	},
}

func together(n int, f func(int)) {
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() { f(i) })
	}
	all.Wait()
}

func TestChance(t *testing.T) {
	// A goroutine outside the bubble wakes at real times, and moves the addresses inside.
	go func() {
		for ; ; time.Sleep(50 * time.Microsecond) {
			_, cancel := context.WithCancel(context.Background())
			context.AfterFunc(context.Background(), cancel)
		}
	}()
	for name, source := range sources { // a map of package initialization
		h := sha256.New()
		synctest.Test(t, func(*testing.T) { source(func(v any) { fmt.Fprintln(h, v) }) })
		fmt.Printf("%s %x\n", name, h.Sum(nil)[:8])
	}
}
