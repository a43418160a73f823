package bucket

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/minio/minio-go/v7"
	"go.uber.org/goleak"

	"chronik/internal/testing/vfstest"
)

func TestMain(m *testing.M) {
	minio.DefaultRetryUnit = 0 // the library waits after failures, although it does not retry
	goleak.VerifyTestMain(m)
}

func TestDir(t *testing.T) {
	b, err := Open(Config{URL: "file://" + t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	testBucket(t, b)
}

func TestDirInMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fsys := vfstest.NewMem(0)
		if err := fsys.MkdirAll("/bucket"); err != nil {
			t.Fatal(err)
		}
		b, err := Open(Config{URL: "file:///bucket", FS: fsys})
		if err != nil {
			t.Fatal(err)
		}
		testBucket(t, b)
	})
}

// testBucket checks what all kinds of buckets have in common. The bucket is empty before and after.
func testBucket(t *testing.T, b Bucket) {
	ctx := t.Context()
	for _, test := range []struct {
		name string
		run  func(context.Context, *testing.T, Bucket)
	}{
		{"create once", testCreateOnce}, {"race", testRace}, {"content", testContent}, {"read", testRead}, {"list", testList}, {"delete", testDelete},
		{"replace", testReplace},
		{"keys", testKeys}, {"cancel", testCancel},
	} {
		if test.run(ctx, t, b); t.Failed() {
			t.Fatalf("%s has failed", test.name)
		}
		for o, err := range b.List(ctx, "", "") {
			t.Fatalf("after %s: %v, %v", test.name, o, err)
		}
	}
}

func put(ctx context.Context, t *testing.T, b Bucket, key, content string) {
	t.Helper()
	if err := b.Create(ctx, key, strings.NewReader(content), int64(len(content))); err != nil {
		t.Fatal(err)
	}
}

func remove(ctx context.Context, t *testing.T, b Bucket, keys ...string) {
	t.Helper()
	if err := b.Delete(ctx, keys...); err != nil {
		t.Fatal(err)
	}
}

// wantError checks the kind of an error, and that it names the bucket and the key.
func wantError(t *testing.T, err, kind error, b Bucket, key string) {
	t.Helper()
	var e *Error
	if !errors.As(err, &e) || !errors.Is(err, kind) || e.Key != key || !strings.Contains(err.Error(), b.Name()) {
		t.Errorf("%v; want %v with bucket and key %s", err, kind, key)
	}
}

func testCreateOnce(ctx context.Context, t *testing.T, b Bucket) {
	begun := time.Now()
	put(ctx, t, b, "a/b/first", "one")
	wantError(t, b.Create(ctx, "a/b/first", strings.NewReader("other"), 5), ErrExists, b, "a/b/first")
	if got, err := ReadAll(ctx, b, "a/b/first", 100); err != nil || string(got) != "one" {
		t.Errorf("%q, %v", got, err)
	}
	o, err := b.Stat(ctx, "a/b/first")
	if err != nil || o.Key != "a/b/first" || o.Size != 3 || o.Modified.Before(begun.Add(-time.Minute)) || o.Modified.After(time.Now().Add(time.Minute)) {
		t.Errorf("%+v, %v", o, err)
	}
	remove(ctx, t, b, "a/b/first")
	put(ctx, t, b, "a/b/first", "again")
	remove(ctx, t, b, "a/b/first")
}

// testRace creates one key many times at once: one wins, and its content stays.
func testRace(ctx context.Context, t *testing.T, b Bucket) {
	var all sync.WaitGroup
	errs := make([]error, 8)
	for i := range errs {
		all.Go(func() { errs[i] = b.Create(ctx, "race", strings.NewReader(fmt.Sprint(i)), 1) })
	}
	all.Wait()
	winner := slices.Index(errs, nil)
	for i, err := range errs {
		if i != winner && !errors.Is(err, ErrExists) {
			t.Errorf("%d, beside %d: %v", i, winner, err)
		}
	}
	if got, err := ReadAll(ctx, b, "race", 10); err != nil || string(got) != fmt.Sprint(winner) {
		t.Errorf("%q, %v; want %d", got, err, winner)
	}
	remove(ctx, t, b, "race")
}

func random(size int) []byte {
	content := make([]byte, size)
	rng := rand.NewChaCha8([32]byte{1})
	_, _ = rng.Read(content)
	return content
}

// testContent writes objects around the sizes at which the way of writing changes.
func testContent(ctx context.Context, t *testing.T, b Bucket) {
	all := random(2*PartSize + 100)
	for _, size := range []int{0, 1, 1 << 20, PartSize - 1, PartSize, PartSize + 1, 2 * PartSize, len(all)} {
		key := fmt.Sprintf("content/%d", size)
		if err := b.Create(ctx, key, onlyReader{bytes.NewReader(all[:size])}, int64(size)); err != nil {
			t.Fatal(err)
		}
		got, err := ReadAll(ctx, b, key, size)
		if err != nil || !bytes.Equal(got, all[:size]) {
			t.Fatalf("%d bytes: %d read, %v", size, len(got), err)
		}
		if size > 0 {
			_, err = ReadAll(ctx, b, key, size-1)
			wantError(t, err, ErrTooLarge, b, key)
		}
		wantError(t, b.Create(ctx, key, bytes.NewReader(all[:size]), int64(size)), ErrExists, b, key)
		remove(ctx, t, b, key)
	}
	for _, size := range []int{10, 2*PartSize + 10} {
		for _, wrong := range []int{-1, 1} {
			wantError(t, b.Create(ctx, "wrong/size", bytes.NewReader(all[:size]), int64(size+wrong)), ErrContent, b, "wrong/size")
		}
		broken := io.MultiReader(bytes.NewReader(all[:size]), brokenReader{})
		err := b.Create(ctx, "wrong/read", broken, int64(size+10))
		wantError(t, err, ErrContent, b, "wrong/read")
		if !errors.Is(err, errBroken) {
			t.Errorf("the cause is missing: %v", err)
		}
	}
}

type onlyReader struct{ io.Reader }

var errBroken = errors.New("broken disk")

type brokenReader struct{}

func (brokenReader) Read([]byte) (int, error) { return 0, errBroken }

func testRead(ctx context.Context, t *testing.T, b Bucket) {
	put(ctx, t, b, "read", "0123456789")
	for _, test := range []struct {
		offset int64
		length int
		want   string
		err    error
	}{{0, 10, "0123456789", nil}, {3, 4, "3456", nil}, {8, 4, "89", io.EOF}, {9, 1, "9", nil}, {10, 1, "", io.EOF}, {20, 5, "", io.EOF}, {4, 0, "", nil}} {
		p := make([]byte, test.length)
		n, err := b.ReadAt(ctx, "read", p, test.offset)
		if n == len(p) && errors.Is(err, io.EOF) {
			err = nil // both are right at the end, as for io.ReaderAt
		}
		if string(p[:n]) != test.want || !errors.Is(err, test.err) {
			t.Errorf("%d bytes at %d: %q, %v; want %q, %v", test.length, test.offset, p[:n], err, test.want, test.err)
		}
	}
	if got, err := io.ReadAll(io.NewSectionReader(NewReader(ctx, b, "read"), 2, 5)); err != nil || string(got) != "23456" {
		t.Errorf("%q, %v", got, err)
	}
	testDownload(ctx, t, b)
	_, err := b.ReadAt(ctx, "none", make([]byte, 1), 0)
	wantError(t, err, ErrNotFound, b, "none")
	_, err = b.Stat(ctx, "none")
	wantError(t, err, ErrNotFound, b, "none")
	_, err = b.Stat(ctx, "read/below")
	wantError(t, err, ErrNotFound, b, "read/below")
	remove(ctx, t, b, "read")
}

// testDownload reads ranges in small steps. The object "read" has ten digits.
func testDownload(ctx context.Context, t *testing.T, b Bucket) {
	t.Helper()
	for _, test := range []struct {
		offset, length int64
		want           string
	}{{0, 10, "0123456789"}, {3, 4, "3456"}, {8, 4, "89"}, {10, 1, ""}, {4, 0, ""}} {
		d := Download(ctx, b, "read", test.offset, test.length)
		if got, err := io.ReadAll(iotest.OneByteReader(d)); err != nil || string(got) != test.want {
			t.Errorf("download of %d bytes at %d: %q, %v; want %q", test.length, test.offset, got, err, test.want)
		}
		if err := d.Close(); err != nil {
			t.Error(err)
		}
	}
	d := Download(ctx, b, "none", 0, 1)
	_, err := io.ReadAll(d)
	wantError(t, err, ErrNotFound, b, "none")
	_ = d.Close()
}

func testList(ctx context.Context, t *testing.T, b Bucket) {
	begun := time.Now()
	keys := []string{"t/a-b", "t/a/1", "t/a/2", "t/a/b/3", "t/a0", "t/b", "t/ä", "t2", "u/ v+%"}
	for _, key := range slices.Backward(keys) {
		put(ctx, t, b, key, key)
	}
	less := strings.Compare
	_, byDirectory := b.(byDirectory)
	if byDirectory {
		less = func(a, b string) int { return slices.Compare(strings.Split(a, "/"), strings.Split(b, "/")) }
	}
	slices.SortFunc(keys, less)
	for _, prefix := range []string{"", "t", "t/", "t/a", "t/a/", "t/a/b/3", "t/x", "x/y", "u/"} {
		for _, after := range append([]string{"", "t", "t/a/", "t/a/15", "t/zz", "zz"}, keys...) {
			if byDirectory && (!strings.HasPrefix(after, prefix) || after == "t") {
				continue // it would skip the directory t
			}
			var want, got []string
			for _, key := range keys {
				if strings.HasPrefix(key, prefix) && less(key, after) > 0 {
					want = append(want, key)
				}
			}
			for o, err := range b.List(ctx, prefix, after) {
				if err != nil || o.Size != int64(len(o.Key)) || o.Modified.Before(begun.Add(-time.Minute)) || o.Modified.After(time.Now().Add(time.Minute)) {
					t.Fatalf("%+v, %v", o, err)
				}
				got = append(got, o.Key)
			}
			if !slices.Equal(got, want) {
				t.Errorf("prefix %q after %q: %q, want %q", prefix, after, got, want)
			}
		}
	}
	for o := range b.List(ctx, "t", "") { // a listing may end early
		if o.Key != keys[0] {
			t.Errorf("%+v", o)
		}
		break
	}
	remove(ctx, t, b, keys...)
}

// byDirectory is a bucket whose store sorts keys directory by directory.
type byDirectory struct{ Bucket }

func testDelete(ctx context.Context, t *testing.T, b Bucket) {
	put(ctx, t, b, "d/1", "1")
	put(ctx, t, b, "d/2", "2")
	remove(ctx, t, b)
	remove(ctx, t, b, "d/1", "d/none", "none/at/all", "d/1/below")
	if got, err := ReadAll(ctx, b, "d/2", 10); err != nil || string(got) != "2" {
		t.Errorf("%q, %v", got, err)
	}
	remove(ctx, t, b, "d/2")
}

func testReplace(ctx context.Context, t *testing.T, b Bucket) {
	for _, want := range []string{"1", "second", ""} {
		if err := b.Replace(ctx, "r/hint", []byte(want)); err != nil {
			t.Fatal(err)
		}
		if got, err := ReadAll(ctx, b, "r/hint", 10); err != nil || string(got) != want {
			t.Errorf("%q, %v; want %q", got, err, want)
		}
	}
	remove(ctx, t, b, "r/hint")
}

func testKeys(ctx context.Context, t *testing.T, b Bucket) {
	for _, key := range []string{"", "/a", "a/", "a//b", ".", "../a", "a/../b", "a/.b", `a\b`, "a\x00", "a\xff", strings.Repeat("x", 300), strings.Repeat("x/", 600) + "x"} {
		wantError(t, b.Create(ctx, key, strings.NewReader(""), 0), ErrMisconfigured, b, key)
		_, err := b.ReadAt(ctx, key, make([]byte, 1), 0)
		wantError(t, err, ErrMisconfigured, b, key)
		_, err = b.Stat(ctx, key)
		wantError(t, err, ErrMisconfigured, b, key)
		wantError(t, b.Delete(ctx, key), ErrMisconfigured, b, key)
		wantError(t, b.Replace(ctx, key, nil), ErrMisconfigured, b, key)
	}
	long := strings.Repeat(strings.Repeat("k", 250)+"/", 3) + "end=;,'() é€𝄞"
	put(ctx, t, b, long, "x")
	if got, err := ReadAll(ctx, b, long, 10); err != nil || string(got) != "x" {
		t.Errorf("%q, %v", got, err)
	}
	remove(ctx, t, b, long)
}

func testCancel(ctx context.Context, t *testing.T, b Bucket) {
	canceled, cancel := context.WithCancel(ctx)
	cancel()
	_, readErr := b.ReadAt(canceled, "x", make([]byte, 1), 0)
	var listErr error
	for _, listErr = range b.List(canceled, "", "") {
	}
	for _, err := range []error{b.Create(canceled, "x", strings.NewReader("x"), 1), readErr, listErr, b.Delete(canceled, "x")} {
		if !errors.Is(err, context.Canceled) || !errors.Is(err, ErrUnavailable) {
			t.Errorf("%v; want %v", err, context.Canceled)
		}
	}
}
