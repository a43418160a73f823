package bucket

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/vfs"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

func openMem(t *testing.T, fsys vfs.FS) Bucket {
	t.Helper()
	b, err := Open(Config{URL: "file:///bucket", FS: fsys})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// TestDirAfterPowerLoss cuts the power during random operations. What was acknowledged is there
// afterwards, and every object is whole.
func TestDirAfterPowerLoss(t *testing.T) {
	for seed := range testkit.Seeds(t, 300, 30) {
		rng := rand.New(rand.NewPCG(seed, 0))
		disk := vfstest.NewMem(0)
		if err := errors.Join(disk.MkdirAll("/bucket"), disk.SyncDir("/")); err != nil {
			t.Fatal(err)
		}
		content := func(key string) []byte { return bytes.Repeat([]byte(key), 2000) }
		want := map[string]bool{} // present or not; missing if it is unknown
		for range 4 {
			b := openMem(t, disk)
			disk.KillAfter(1+rng.Int64N(60), rng)
			for {
				key := fmt.Sprintf("%d/%d/%d", rng.IntN(2), rng.IntN(2), rng.IntN(3))
				var err error
				present := rng.IntN(3) > 0
				if present {
					err = b.Create(t.Context(), key, bytes.NewReader(content(key)), int64(len(content(key))))
				} else {
					err = b.Delete(t.Context(), key)
				}
				if err != nil && !errors.Is(err, ErrExists) {
					delete(want, key)
					break // killed
				}
				want[key] = present
			}
			disk = disk.PowerLoss(rng)
			b = openMem(t, disk)
			found := map[string]bool{}
			for o, err := range b.List(t.Context(), "", "") {
				got, readErr := ReadAll(t.Context(), b, o.Key, 1<<20)
				if err := errors.Join(err, readErr); err != nil || !bytes.Equal(got, content(o.Key)) {
					t.Fatalf("seed %d: %s has %d bytes, %v", seed, o.Key, len(got), err)
				}
				found[o.Key] = true
			}
			for key, present := range want {
				if found[key] != present {
					t.Fatalf("seed %d: %s: present %v, want %v", seed, key, found[key], present)
				}
			}
			if _, err := b.Sweep(t.Context(), "", time.Now().Add(time.Hour)); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			if left, err := disk.ReadDir("/bucket/" + uploads); len(left) > 0 || err != nil && !errors.Is(err, fs.ErrNotExist) {
				t.Fatalf("seed %d: %q is left of unfinished uploads, %v", seed, left, err)
			}
		}
	}
}

// TestDirFailures checks the kinds of the file system's errors, and that a failed sync is not taken
// for success.
func TestDirFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewMem(0)
		if err := disk.MkdirAll("/bucket"); err != nil {
			t.Fatal(err)
		}
		faulty := vfstest.NewFault(disk, clock.System{})
		b := openMem(t, faulty)
		for _, test := range []struct {
			rule   vfstest.Rule
			kind   error
			advice string
		}{
			{vfstest.Rule{Op: vfstest.OpSync, Err: syscall.EIO}, ErrUnavailable, "input/output error"},
			{vfstest.Rule{Op: vfstest.OpSyncDir, Err: syscall.EIO}, ErrUnavailable, "input/output error"},
			{vfstest.Rule{Op: vfstest.OpWrite, Err: syscall.ENOSPC}, ErrUnavailable, "free space on the file system"},
			{vfstest.Rule{Op: vfstest.OpCreate, Err: syscall.EACCES}, ErrNotPermitted, "allow the user that runs chronik"},
			{vfstest.Rule{Op: vfstest.OpRename, Err: syscall.EINVAL}, ErrMisconfigured, "use a file system that can rename"},
		} {
			remove := faulty.Add(test.rule)
			err := b.Create(t.Context(), "a", strings.NewReader("x"), 1)
			remove()
			wantError(t, err, test.kind, b, "a")
			if err != nil && !strings.Contains(err.Error(), test.advice) {
				t.Errorf("%v; want %q", err, test.advice)
			}
			if err := b.Delete(t.Context(), "a"); err != nil {
				t.Error(err)
			}
		}
		if err := disk.Rename("/bucket", "/unmounted"); err != nil {
			t.Fatal(err)
		}
		err := b.Create(t.Context(), "a", strings.NewReader("x"), 1)
		wantError(t, err, ErrUnavailable, b, "a")
		if _, e := disk.Stat("/bucket"); !errors.Is(e, fs.ErrNotExist) || !strings.Contains(err.Error(), "mount its file system") {
			t.Errorf("%v, %v", err, e)
		}
	})
}

// TestDirVanishes takes the bucket's directory away before each call of an operation. The operation
// is complete or names the directory as the cause, and does not create the directory again.
func TestDirVanishes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		keys := []string{"a/b/1", "a/b/2", "a/c/1", "d"}
		list := func(b Bucket, want ...string) error {
			var found []string
			for o, err := range b.List(ctx, "", "") {
				if err != nil {
					return err
				}
				found = append(found, o.Key)
			}
			if !slices.Equal(found, want) {
				return fmt.Errorf("found %q, want %q", found, want)
			}
			return nil
		}
		for name, test := range map[string]struct {
			do   func(Bucket) error
			want []string // after success
		}{
			"create":  {func(b Bucket) error { return b.Create(ctx, "e/f/1", strings.NewReader("x"), 1) }, append(keys, "e/f/1")},
			"replace": {func(b Bucket) error { return b.(*dir).Replace(ctx, "d", []byte("y")) }, keys},
			"delete":  {func(b Bucket) error { return b.Delete(ctx, keys[:3]...) }, keys[3:]},
			"list":    {func(b Bucket) error { return list(b, keys...) }, keys},
			"read":    {func(b Bucket) error { _, err := ReadAll(ctx, b, "a/b/1", 100); return err }, keys},
		} {
			for calls, vanished := 0, true; vanished; calls++ {
				disk := vfstest.NewMem(0)
				if err := disk.MkdirAll("/bucket"); err != nil {
					t.Fatal(err)
				}
				faulty := vfstest.NewFault(disk, clock.System{})
				b := openMem(t, faulty)
				for _, key := range keys {
					put(ctx, t, b, key, "x")
				}
				vanished = false
				faulty.Add(vfstest.Rule{After: calls, Times: 1, Hook: func(vfstest.Operation, string) {
					vanished = disk.Rename("/bucket", "/away") == nil
				}})
				err := test.do(b)
				faulty.Clear()
				if vanished && disk.RenameNew("/away", "/bucket") != nil {
					t.Errorf("%s, after %d calls: the directory was created again", name, calls)
					continue
				}
				if err == nil {
					err = list(b, test.want...)
				}
				if err != nil && !(vanished && errors.Is(err, ErrNoDirectory) && errors.Is(err, ErrUnavailable)) {
					t.Errorf("%s, after %d calls: %v", name, calls, err)
				}
			}
		}
	})
}
