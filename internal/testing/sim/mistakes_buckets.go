package sim

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/testing/buckettest"
)

// oneWrongBucket gives one node another bucket or none, before or after the first uploads.
func (m *mistakes) oneWrongBucket() {
	s := m.original
	n := s.nodes[m.rng.IntN(len(s.nodes))]
	right, cfg := n.bucket, *n.cfg
	wrong := &watchedBucket{buckettest.NewMem(clock.System{}, 0), m, &site{cluster: s.cluster}}
	wrong.site.barred.Store(true)
	late := m.round%2 == 1
	if late && !m.begin() {
		return
	}
	n.stop(20 * time.Second)
	want := "do not share a bucket"
	if n.bucket = wrong; late && m.rng.IntN(2) == 0 {
		n.bucket, n.cfg.Bucket, want = nil, "", fmt.Sprintf("broker %d has no bucket", n.id)
	}
	n.start()
	if !late && (!s.start() || !s.createTopics() || m.produce(s) != nil) {
		s.fail("the cluster does not work with a node that has another bucket")
		return
	}
	time.Sleep(settleTime)
	switch {
	case !s.wantProblem(want):
		return
	case late && n.image() != nil:
		s.fail("invariant 31: node %d serves without the bucket", n.id)
	}
	if s.wantRecords(); !late && slices.ContainsFunc(s.nodes, func(n *node) bool { return n.localStart() > 0 }) {
		s.fail("invariant 31: a replica has deleted records that node %d cannot read", n.id)
	}
	unlock := n.lock()
	n.crashLocked(nil, false)
	n.bucket, *n.cfg = right, cfg
	unlock()
	if s.start() {
		m.finish(s)
	}
}

// allWrongBuckets starts the cluster with an empty bucket, with an old copy of its bucket, and with
// a complete copy.
func (m *mistakes) allWrongBuckets() {
	s := m.original
	if !m.begin() {
		return
	}
	old := s.copyBucket()
	if !m.work(s, m.rng.IntN(2)) {
		return
	}
	use := func(b *buckettest.Mem) bool {
		s.stop()
		if b == nil {
			b = s.copyBucket()
		}
		for _, n := range s.nodes {
			n.bucket = &watchedBucket{b, m, s}
		}
		return s.start()
	}
	for _, wrong := range []*buckettest.Mem{buckettest.NewMem(clock.System{}, 0), old} {
		s.stop()
		if s.barred.Store(true); !use(wrong) {
			return
		}
		time.Sleep(3 * time.Second)
		if !s.wantProblem("not the one that this cluster has used") {
			return
		}
	}
	s.stop()
	if s.barred.Store(false); use(nil) {
		m.finish(s)
	}
}

// vanishedMount empties the bucket of the running cluster just before an upload, and later brings
// its objects back without the objects that were written meanwhile.
func (m *mistakes) vanishedMount() {
	s, ctx := m.original, context.Background()
	if !m.begin() {
		return
	}
	mount := func(b *buckettest.Mem) {
		for o, err := range s.bucket.List(ctx, "", "") {
			if err = cmp.Or(err, s.bucket.Delete(ctx, o.Key)); err != nil {
				s.fail("unmount: %v", err)
			}
		}
		s.copyObjects(s.bucket, b)
	}
	if err := m.produce(s); err != nil {
		s.fail("produce: %v", err)
	}
	mounted := s.copyBucket()
	mount(buckettest.NewMem(clock.System{}, 0))
	s.background.Go(func() { s.flush() })
	time.Sleep(settleTime)
	if !s.wantProblem("not the one that this cluster has used") {
		return
	}
	mount(mounted)
	time.Sleep(settleTime)
	m.finish(s)
}

func (s *site) copyBucket() *buckettest.Mem {
	to := buckettest.NewMem(clock.System{}, 0)
	s.copyObjects(to, s.bucket)
	return to
}

func (s *site) copyObjects(to, from *buckettest.Mem) {
	ctx := context.Background()
	for o, err := range from.List(ctx, "", "") {
		var content []byte
		if err == nil {
			content, err = bucket.ReadAll(ctx, from, o.Key, int(o.Size))
		}
		if err == nil {
			err = to.Create(ctx, o.Key, bytes.NewReader(content), o.Size)
		}
		if err != nil { // deleted meanwhile
			s.trace.note("copy the bucket: %v", err)
		}
	}
}

// watchedBucket checks the changes that the nodes of a site make.
type watchedBucket struct {
	*buckettest.Mem
	m    *mistakes
	site *site
}

func (w *watchedBucket) changes(op, key string) {
	if w.site.barred.Load() && !strings.HasPrefix(key, "check-") && !strings.HasPrefix(key, "transit/") {
		w.site.fail("invariant 31: %s %s in a bucket that is not the node's to change", op, key)
	}
}

func (w *watchedBucket) Create(ctx context.Context, key string, content io.Reader, size int64) error {
	w.changes("create", key)
	return w.Mem.Create(ctx, key, content, size)
}

func (w *watchedBucket) Replace(ctx context.Context, key string, content []byte) error {
	w.changes("replace", key)
	return w.Mem.Replace(ctx, key, content)
}

func (w *watchedBucket) Sweep(ctx context.Context, prefix string, before time.Time) (int, error) {
	w.changes("sweep", prefix)
	return w.Mem.Sweep(ctx, prefix, before)
}

func (w *watchedBucket) Delete(ctx context.Context, keys ...string) error {
	for _, key := range keys {
		if w.changes("delete", key); w.live(ctx, key) {
			w.site.fail("invariant 28: the live object %s is deleted", key)
		}
	}
	return w.Mem.Delete(ctx, keys...)
}

// live reports whether the owner's topic needs an object. The topic's records never expire.
func (w *watchedBucket) live(ctx context.Context, key string) bool {
	name, ok := format.ParseKey(key)
	for _, n := range w.m.owner.Load().nodes {
		image := n.image()
		if !ok || image == nil || image.Partition(name.Partition) == nil || image.Partition(name.Partition).Tier == nil {
			continue
		}
		id := format.ID(image.Partition(name.Partition).Tier.Manifest)
		content, err := bucket.ReadAll(ctx, w.Mem, format.ManifestKey(name.Cluster, name.Partition, id), format.ManifestBytesMax)
		if err != nil { // a fault of the bucket
			continue
		}
		manifest, err := format.DecodeManifest(id, content)
		if name.ID == id || err == nil && slices.ContainsFunc(manifest.Objects, func(o format.Object) bool { return o.Key == key }) {
			return true
		}
	}
	return false
}

// bucketProblems returns the problems that a serving node reports, except failures of the object
// store.
func (n *node) bucketProblems() []string {
	inc := n.running()
	if n.image() == nil || inc != n.running() {
		return nil
	}
	return slices.DeleteFunc(inc.broker.BucketProblems(), func(problem string) bool {
		return strings.Contains(problem, "cannot read its bucket") || strings.Contains(problem, "has written nothing")
	})
}

// localStart returns the first offset of the topic that the node has on its disk.
func (n *node) localStart() kafka.Offset {
	image := n.image()
	if image == nil {
		return 0
	}
	p, err := n.running().broker.Parts().Replicas.Partition(image.Topic(topic).TopicPartition(0))
	if err != nil {
		return 0
	}
	return p.LocalStart()
}
