package restore

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/ownership"
)

// resultBytesMax limits the size of the object that holds a restore's Result.
const resultBytesMax = 256 << 20

// Overview lists the clusters in the bucket.
type Overview struct {
	Bucket    string
	Directory string   // this cluster's directory in the bucket
	Fenced    error    // why this cluster must not use the directory; nil if it may
	Clusters  []*Saved // sorted by directory
}

// Saved is a directory in the bucket with backups.
type Saved struct {
	Directory string
	Entry     *ownership.Entry // the newest backup
	// Source is the backup that a restore uses. It is older than Entry while a restore is in
	// progress.
	Source  *ownership.Entry
	Objects bool // objects of topics exist; they may be newer than the backup
	// Restored is the result of this cluster's restore from the directory; nil if it has not
	// finished, or there was none.
	Restored *Result
	Unsaved  bool // this cluster has not yet saved the records that it took over in a restore or promotion
}

// Overview reads which clusters have backups in the bucket.
func (s *Service) Overview(ctx context.Context) (*Overview, error) {
	img := s.o.Store.Image()
	o := &Overview{Bucket: s.o.Bucket.Name(), Directory: img.BucketDirectory(), Fenced: s.o.Guard.Fenced()}
	for directory, err := range directories(ctx, s.o.Bucket) {
		if err != nil {
			return nil, err
		}
		saved, err := s.describe(ctx, directory, img.ClusterID())
		if err != nil {
			return nil, err
		}
		if saved != nil {
			o.Clusters = append(o.Clusters, saved)
		}
	}
	return o, nil
}

// Plan returns what a restore from the directory would do.
func (s *Service) Plan(ctx context.Context, directory string) (*Result, error) {
	return s.plan(ctx, s.o.Bucket, planRequest{directory: directory})
}

// planRequest has the arguments of AwaitPlan.
type planRequest struct {
	directory string
	quick     bool
}

func (s *Service) plan(ctx context.Context, b bucket.Bucket, q planRequest) (*Result, error) {
	r, err := s.planOnce(ctx, b, q)
	if err != nil {
		return nil, err
	}
	return s.confirmMissing(ctx, b, q, r)
}

func (s *Service) planOnce(ctx context.Context, b bucket.Bucket, q planRequest) (*Result, error) {
	directory := q.directory
	c := ownership.NewChain(b, directory)
	entry, err := c.Latest(ctx, nil)
	if err != nil {
		return nil, err
	}
	from, err := s.inspect(ctx, c, cmp.Or(entry.Restoring, entry.Number), q.quick)
	if err != nil {
		return nil, err
	}
	img := s.o.Store.Image()
	var copied Copied
	if isStandby(img) {
		copied = s.o.Standby.Copied(ctx)
	}
	if err := from.surveyPacks(ctx, c, copied, s.o.Clock.Now(), surveysAtOnce(s.o.Static)); err != nil {
		return nil, err
	}
	r := from.result(directory, target{img: img, static: s.o.Static, kept: copied.Kept, differing: copied.Differing})
	r.Notes = append(r.Notes, from.surveyNotes()...)
	if isStandby(img) { // a standby replaces conflicting topics and schemas
		if len(r.Lost)+len(r.Hazards) > 0 {
			r.Notes = append(r.Notes, "these are the losses of the bucket: this cluster keeps the records that it has already copied")
		}
		return r, nil
	}
	if why := entry.Reserved(wall.Now(s.o.Clock)); why != "" && entry.Owner() != img.ClusterID() {
		r.Failed = append(r.Failed, why)
	}
	for topic := range from.topics() {
		r.Failed = append(r.Failed, from.nameTaken(img, topic)...)
	}
	taken, err := s.schemasTaken(ctx, img, from.img, directory)
	if err != nil {
		return nil, fmt.Errorf("compare the schemas in the bucket with those of this cluster: %w", err)
	}
	r.Failed = append(r.Failed, taken...)
	return r, nil
}

// describe returns the state of a directory; nil if it has no backup.
func (s *Service) describe(ctx context.Context, directory, cluster string) (*Saved, error) {
	c := ownership.NewChain(s.o.Bucket, directory)
	entry, err := c.Newest(ctx, nil)
	if entry == nil || err != nil {
		return nil, err
	}
	saved := &Saved{Directory: directory, Entry: entry}
	if saved.Source, err = c.Origin(ctx, entry); err != nil {
		return nil, err
	}
	for _, element := range []string{"/topics/", "/packs/"} {
		for _, err := range s.o.Bucket.List(ctx, directory+element, "") {
			if err != nil {
				return nil, err
			}
			saved.Objects = true
			break
		}
		if saved.Objects || saved.Source.Topics > 0 {
			break
		}
	}
	saved.Restored, saved.Unsaved, err = Takeover(ctx, s.o.Bucket, directory, cluster)
	return saved, err
}

// directories yields the top-level directories of the bucket. It lists one object of each.
func directories(ctx context.Context, b bucket.Bucket) func(yield func(string, error) bool) {
	return func(yield func(string, error) bool) {
		for after := ""; ; {
			directory := ""
			for o, err := range b.List(ctx, "", after) {
				if err != nil {
					yield("", err)
					return
				}
				if first, _, below := strings.Cut(o.Key, "/"); below {
					directory = first
					break
				}
			}
			if directory == "" || !yield(directory, nil) {
				return
			}
			after = directory + "0" // follows every key that begins with directory and a slash
		}
	}
}

func readResult(ctx context.Context, b bucket.Bucket, key string) (*Result, error) {
	content, err := bucket.ReadAll(ctx, b, key, resultBytesMax)
	if errors.Is(err, bucket.ErrNotFound) {
		return nil, nil
	}
	r := &Result{}
	if err == nil {
		err = json.Unmarshal(content, r)
	}
	if err == nil && r.Version != ownership.Version {
		err = ownership.UnsupportedVersion(r.Version)
	}
	if err != nil {
		return nil, fmt.Errorf("result %s/%s: %w", b.Name(), key, err)
	}
	return r, nil
}

// schemasTaken returns the reasons why this cluster (img) cannot take over the schemas that are
// saved in a bucket directory; nil if it can. saved is the metadata of that directory's backup.
// Without its schemas, restored records would be decoded wrongly or not at all.
func (s *Service) schemasTaken(ctx context.Context, img, saved *metadata.Image, directory string) ([]string, error) {
	const name = metadata.SchemasTopic
	own, theirs := img.Topic(name), saved.Topic(name)
	switch {
	case directory == img.BucketDirectory():
		return nil, nil
	case theirs != nil && !theirs.HoldsSchemas(): // the saved copies date from before another registry took over the topic
		return nil, nil
	}
	records, found, err := backup.ReadSchemas(ctx, s.o.Bucket, directory)
	if err != nil || !found || own == nil { // a damaged copy is named before the restore begins
		return nil, err
	}
	if !own.HoldsSchemas() {
		return []string{"schemas: this cluster has a topic " + name + " that is not the built-in registry's"}, nil
	}
	conflicts, err := s.o.Schemas.Conflicts(ctx, records)
	if err != nil || conflicts == 0 {
		return nil, err
	}
	return []string{fmt.Sprintf("schemas: this cluster has given the IDs or version numbers of %d of them to other schemas; "+
		"to drop all its schemas, set %s=false on the topic %s, and delete that topic", conflicts, metadata.SchemasKey, name)}, nil
}
