package vfs

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// timedFiles are files whose syncs take a second. They note when each call began, in seconds.
type timedFiles struct {
	start  time.Time
	bytes  int64
	failed map[int]error

	mu            sync.Mutex
	begun, synced map[int][]int
}

func (f *timedFiles) note(calls map[int][]int, file int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	calls[file] = append(calls[file], int(time.Since(f.start)/time.Second))
}

func (f *timedFiles) begin(file int) int64 {
	f.note(f.begun, file)
	return f.bytes
}

func (f *timedFiles) sync(file int) error {
	f.note(f.synced, file)
	time.Sleep(time.Second)
	return f.failed[file]
}

// syncAll syncs n files, each exactly once.
func (f *timedFiles) syncAll(t *testing.T, n int, begin func(int) int64) error {
	f.start, f.begun, f.synced = time.Now(), map[int][]int{}, map[int][]int{}
	files := make([]int, n)
	for i := range files {
		files[i] = i
	}
	err := SyncAll(files, begin, f.sync)
	for _, file := range files {
		if at := f.synced[file]; len(at) != 1 || at[0] >= int(time.Since(f.start)/time.Second) {
			t.Fatalf("file %d was synced at %v, and the call has ended after %v", file, at, time.Since(f.start))
		}
	}
	return err
}

func TestSyncAllTakesWindows(t *testing.T) {
	const smallFiles = windowBytes / fileBytesMin
	for name, c := range map[string]struct {
		files int
		bytes int64
		want  map[int]string // for some files, when their write and their sync begin
	}{
		"one file":          {1, 1, map[int]string{0: "[] [0]"}},
		"a few large files": {4, windowBytes / 2, map[int]string{0: "[0] [0]", 1: "[0] [0]", 2: "[1] [1]"}},
		"many files": {32, windowBytes / 16, map[int]string{
			0: "[0] [1]", 14: "[0] [1]", 15: "[0] [0]", 16: "[1] [2]", 31: "[1] [1]",
		}},
		"many small files": {smallFiles + 1, 1, map[int]string{smallFiles - 1: "[0] [0]", smallFiles: "[1] [1]"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := &timedFiles{bytes: c.bytes}
			if err := f.syncAll(t, c.files, f.begin); err != nil {
				t.Fatal(err)
			}
			for file, want := range c.want {
				if got := fmt.Sprint(f.begun[file], f.synced[file]); got != want {
					t.Errorf("%s: file %d: %s, want %s", name, file, got, want)
				}
			}
		})
	}
}

func TestSyncAllLimitsTheSyncsInProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := new(timedFiles)
		if err := f.syncAll(t, 3*syncsMax, nil); err != nil || time.Since(f.start) != 3*time.Second {
			t.Errorf("%v after %v", err, time.Since(f.start))
		}
	})
}

func TestSyncAllReturnsTheErrorOfEachFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const files = 35 // two full windows, and a few more
		for file := range files {
			failure := errors.New("failure")
			f := &timedFiles{bytes: windowBytes / 16, failed: map[int]error{file: failure}}
			if err := f.syncAll(t, files, f.begin); !errors.Is(err, failure) {
				t.Errorf("the error of file %d has become %v", file, err)
			}
		}
	})
}
