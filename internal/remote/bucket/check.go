package bucket

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"strings"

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

// check tests, before the first write, that the store refuses to overwrite objects, both with a
// single PUT and with a multipart upload.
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
	google := strings.HasSuffix(s.client.EndpointURL().Hostname(), ".googleapis.com")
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

// conditionFails reports whether a store has ignored or refused the condition of a write.
func conditionFails(err error) bool {
	var r *refusal
	return errors.Is(err, errOverwrites) || errors.As(err, &r) && r.Code == minio.NotImplemented
}

// probe selects the conditions of Google Cloud Storage or those of S3, and tests them.
func (s *s3Bucket) probe(ctx context.Context, google bool) error {
	s.transport.google.Store(google)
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
	var err error
	for _, run := range []func(*write) error{once, large} {
		if err = try(run); err == nil {
			err = overwrites(s)
		}
		if !errors.Is(err, ErrExists) {
			break
		}
		err = nil
	}
	return cmp.Or(err, s.delete(ctx, []minio.ObjectInfo{{Key: s.prefix + key}}))
}
