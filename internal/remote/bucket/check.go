package bucket

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"
)

// checkPrefix is the key prefix of objects that are written only to test the store.
const checkPrefix = "check/"

// Verify returns an error if the bucket cannot be used: it creates an object, checks that it cannot
// be created again, and deletes it. An error with ErrUnavailable says nothing about the
// configuration.
func Verify(ctx context.Context, b Bucket) error {
	key := checkPrefix + rand.Text()
	err := b.Create(ctx, key, strings.NewReader("test"), 4)
	if err != nil {
		return err
	}
	err = b.Create(ctx, key, strings.NewReader("test"), 4)
	deleted := b.Delete(ctx, key)
	switch {
	case err == nil:
		return overwrites(b)
	case !errors.Is(err, ErrExists):
		return err
	}
	return deleted
}

var errOverwrites = errors.New("the store ignores If-None-Match: it would overwrite objects")

func overwrites(b Bucket) error {
	return &Error{Op: "check", Bucket: b.Name(), Kind: ErrMisconfigured, Err: errOverwrites,
		Advice: "use a store with conditional writes, or accept this one with bucket.conditional.writes=false"}
}

// check tests, before the first write, that the store refuses to overwrite objects, small and
// large ones.
func (s *s3Bucket) check(ctx context.Context) error {
	if s.overwriting {
		return nil
	}
	if err := s.checking.TakeOrEnd(ctx); err != nil {
		return s.error(ctx, "check", "", err)
	}
	defer s.checking.Free()
	if s.checked {
		return nil
	}
	google := s.atGoogle()
	err := s.probe(ctx, google)
	// Behind a proxy or a private endpoint, Google Cloud Storage cannot be recognized by its host
	// name, so try its conditions too.
	if !google && conditionFails(err) {
		if other := s.probe(ctx, true); other == nil || errors.Is(other, ErrUnavailable) {
			err = other
		}
	}
	s.checked = err == nil
	return err
}

func (s *s3Bucket) atGoogle() bool {
	return s.transport.tokens != nil || googleHost(s.client.EndpointURL())
}

// conditionFails reports whether a store has ignored or refused the condition of a write.
func conditionFails(err error) bool {
	var r *refusal
	return errors.Is(err, errOverwrites) || errors.As(err, &r) && r.Code == minio.NotImplemented
}

// probe selects the conditions of Google Cloud Storage or those of S3, and tests them.
func (s *s3Bucket) probe(ctx context.Context, google bool) error {
	s.transport.google.Store(google)
	s.unparted.Store(google)
	key := checkPrefix + rand.Text()
	try := func(run func(*write) error) error {
		return run(&write{s: s, key: key, full: s.prefix + key, writer: rand.Text()})
	}
	once := func(w *write) error {
		p, err := s.readPart(ctx, strings.NewReader("test"), 4, true)
		if err != nil {
			return err
		}
		return w.once(ctx, p)
	}
	large := func(w *write) error { return w.large(ctx, strings.NewReader("test"), 4) }
	if err := try(once); err != nil {
		return err
	}
	refuses := func(run func(*write) error) error {
		switch err := try(run); {
		case err == nil:
			return overwrites(s)
		case !errors.Is(err, ErrExists):
			return err
		}
		return nil
	}
	err := refuses(once)
	if err == nil {
		err = refuses(large)
		if !google && conditionFails(err) { // older releases of Ceph honour the condition only on a PUT
			s.unparted.Store(true)
			err = refuses(large)
		}
	}
	return cmp.Or(err, s.delete(ctx, []minio.ObjectInfo{{Key: s.prefix + key}}))
}

// Step is one part of a [Check].
type Step struct {
	Name  string // such as "read the object"
	Err   error  // nil if it succeeded
	Bytes int64  // bytes transferred; 0 if the step does not measure the rate
	Took  time.Duration
	Note  string // something to know although nothing has failed; such a step has no other fields
}

// Check tries all operations that tiered storage needs, on test objects that it deletes afterwards,
// and calls report after each one. A transfer of size bytes measures the rate. It continues after
// errors, so that all missing permissions are found at once, but skips the reads if it could not
// create an object.
func Check(ctx context.Context, b Bucket, size int64, report func(Step)) {
	small, large := checkPrefix+rand.Text(), checkPrefix+rand.Text()
	step := func(name string, transferred int64, do func() error) bool {
		begun := time.Now()
		err := do()
		report(Step{Name: name, Err: err, Bytes: transferred, Took: time.Since(begun)})
		return err == nil
	}
	create := func() error { return b.Create(ctx, small, strings.NewReader("test"), 4) }
	if !step("create an object", 0, create) {
		return
	}
	step("refuse to overwrite it", 0, func() error {
		err := create()
		if err == nil {
			return overwrites(b)
		}
		if errors.Is(err, ErrExists) {
			return nil
		}
		return err
	})
	step("read it", 0, func() error {
		content, err := ReadAll(ctx, b, small, 100)
		if err == nil && string(content) != "test" {
			err = &Error{Op: "read", Bucket: b.Name(), Key: small, Kind: ErrChanged}
		}
		return err
	})
	if keepsVersions(ctx, b, small) {
		report(Step{Note: "the bucket keeps deleted objects as earlier versions, and charges for them: add a lifecycle rule that " +
			"expires them, above all below transit/ if topics have chronik.replication.via=bucket"})
	}
	step("list it", 0, func() error { return checkListed(ctx, b, small) })
	if step("upload", size, func() error { return b.Create(ctx, large, io.LimitReader(&repeated{block: randomBlock()}, size), size) }) {
		step("download", size, func() error { return fetchBlocks(ctx, b, large, size) })
	}
	step("list after a key", 0, func() error { return checkListing(ctx, b) })
	if a, ok := b.(*azureBucket); ok && a.listsFromStart.Load() {
		report(Step{Note: "the store ignores startFrom, so listings take longer as the bucket grows"})
	}
	step("replace an object", 0, func() error { return checkReplace(ctx, b, small) })
	if step("delete the objects", 0, func() error { return checkDelete(ctx, b, small, large) }) {
		step("delete a missing object", 0, func() error { return b.Delete(ctx, small) })
	}
	if note := softDeleteNote(b); note != "" {
		report(Step{Note: note})
	}
	step("find unfinished uploads", 0, func() error {
		_, err := b.Sweep(ctx, checkPrefix, time.Now().Add(-24*time.Hour))
		return err
	})
	if s, ok := b.(store); ok {
		s.shared().checkEncryption(ctx, report)
	}
}

// checkListed checks that a new test object is listed at once.
func checkListed(ctx context.Context, b Bucket, key string) error {
	found := false
	for o, err := range b.List(ctx, checkPrefix, "") {
		if err != nil {
			return err
		}
		found = found || o.Key == key
	}
	if !found {
		return &Error{Op: "list", Bucket: b.Name(), Key: key, Kind: ErrNotFound, Advice: "use a store that lists new objects at once"}
	}
	return nil
}

// softDeleteNote returns a note if the store keeps deleted objects, or may. Azure says so with each
// deletion. Google's responses do not show it.
func softDeleteNote(b Bucket) string {
	const effect = "purged records can be recovered, and short-lived objects (packs/, transit/) are billed for that long"
	switch b := b.(type) {
	case *azureBucket:
		if b.softDeletes.Load() {
			return "the storage account keeps deleted blobs for a time (soft delete): " + effect + "; turn off soft delete for blobs"
		}
	case *s3Bucket:
		if b.transport.google.Load() || b.atGoogle() {
			return "by default, Google Cloud Storage keeps deleted objects for 7 days (soft delete): " + effect +
				"; this check cannot read the policy, which `gcloud storage buckets update --clear-soft-delete gs://" + b.name + "` turns off"
		}
	}
	return ""
}

// keepsVersions reports whether an object has a version, which needs no further permission. Another
// step reports an object that cannot be read.
func keepsVersions(ctx context.Context, b Bucket, key string) bool {
	s, ok := b.(store)
	if !ok {
		return false
	}
	kept, err := s.keptAs(ctx, key)
	return err == nil && kept.versioned
}

// checkListing checks the kinds of listings that are used to find backups: sorted, in pages, with a
// prefix that ends within a name, and starting after a key that may not exist.
func checkListing(ctx context.Context, b Bucket) (err error) {
	dir := checkPrefix + rand.Text() + "/"
	keys := []string{dir + "a/1", dir + "a/3", dir + "b/1", dir + "c1"}
	defer func() { err = cmp.Or(err, b.Delete(ctx, keys...)) }()
	for _, i := range []int{2, 0, 3, 1} {
		if err := b.Create(ctx, keys[i], strings.NewReader("test"), 4); err != nil {
			return err
		}
	}
	for _, l := range []struct {
		prefix, after string
		want          []string
	}{{dir, "", keys}, {dir + "c", "", keys[3:]}, {dir, keys[0], keys[1:]}, {dir, dir + "a0", keys[2:]}, {dir, keys[3], nil}} {
		objects := b.List(ctx, l.prefix, l.after)
		if s, ok := b.(store); ok {
			objects = s.list(ctx, l.prefix, l.after, 2)
		}
		var got []string
		for o, err := range objects {
			if err != nil {
				return err
			}
			if !Foreign(o.Key) {
				got = append(got, o.Key)
			}
			if len(got) > len(keys) { // the store repeats a page
				break
			}
		}
		if !slices.Equal(got, l.want) {
			return &Error{Op: "list", Bucket: b.Name(), Key: l.prefix, Kind: ErrMisconfigured,
				Err:    fmt.Errorf("after %q the store lists %q, want %q", l.after, got, l.want),
				Advice: "use a store that lists keys in order, by prefix, after a key and in pages"}
		}
	}
	return nil
}

// checkReplace checks that an object can be overwritten, as the version hint of a table must be.
func checkReplace(ctx context.Context, b Bucket, key string) error {
	if err := b.Replace(ctx, key, []byte("other")); err != nil {
		return err
	}
	o, err := b.Stat(ctx, key)
	if err == nil && o.Size != int64(len("other")) {
		err = &Error{Op: "replace", Bucket: b.Name(), Key: key, Kind: ErrMisconfigured, Err: errors.New("the store still returns the old content of an object that was replaced"),
			Advice: "turn off the cache in front of the store"}
	}
	return err
}

func checkDelete(ctx context.Context, b Bucket, keys ...string) error {
	if err := b.Delete(ctx, keys...); err != nil {
		return err
	}
	switch _, err := b.Stat(ctx, keys[0]); {
	case err == nil:
		return &Error{Op: "delete", Bucket: b.Name(), Key: keys[0], Kind: ErrMisconfigured, Err: errors.New("the store still has the object after its deletion")}
	case !errors.Is(err, ErrNotFound):
		return err
	}
	return nil
}

func randomBlock() []byte {
	block := make([]byte, 1<<20)
	_, _ = rand.Read(block) // never fails
	return block
}

// repeated reads the same block forever.
type repeated struct {
	block []byte
	at    int
}

func (r *repeated) Read(p []byte) (int, error) {
	n := copy(p, r.block[r.at:])
	r.at = (r.at + n) % len(r.block)
	return n, nil
}

// fetchBlocks reads an object made of equal blocks of 1 MiB, several parts at a time.
func fetchBlocks(ctx context.Context, b Bucket, key string, size int64) error {
	var reading sync.WaitGroup
	errs := make([]error, partsInFlight)
	for i := range errs {
		reading.Go(func() {
			part := make([]byte, min(PartSize, size))
			for at := int64(i) * PartSize; at < size && errs[i] == nil; at += partsInFlight * PartSize {
				p := part[:min(PartSize, size-at)]
				_, err := b.ReadAt(ctx, key, p, at)
				if err == nil && len(p) > 2<<20 && !bytes.Equal(p[:1<<20], p[1<<20:2<<20]) {
					err = &Error{Op: "read", Bucket: b.Name(), Key: key, Kind: ErrChanged, Err: fmt.Errorf("other content at %d", at)}
				}
				errs[i] = err
			}
		})
	}
	reading.Wait()
	return errors.Join(errs...)
}
