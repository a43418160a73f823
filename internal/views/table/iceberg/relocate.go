package iceberg

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"chronik/internal/remote/bucket"
)

var (
	// ErrOutside is returned for a path that is not below the table's directory in this bucket.
	ErrOutside = errors.New("the file is outside of the table's location")
	// ErrIncomplete is returned by Relocate if the bucket lacks a file of the table.
	ErrIncomplete = errors.New("the copy of the table is incomplete")
)

// keptProperty is a time in milliseconds since 1970. Sweep keeps all data files up to that time,
// even if no snapshot names them. It is set when Relocate abandons versions: their files may hold
// the only copy of records that the topic has deleted, and their manifests may be lost.
const keptProperty = "chronik.data-kept-until"

// Moved reports whether the table was written at another location: this bucket is a copy of the
// original bucket, or has been given another name.
func (t *Table) Moved() bool { return t.Meta.Location != Location(t.bucket, t.dir) }

// Holds reports whether a path is below the table's directory in this bucket.
func (t *Table) Holds(location string) bool {
	key := t.Key(location)
	return key != "" && location == Location(t.bucket, key)
}

func (t *Table) outside(location string) error {
	return fmt.Errorf("%s: %w %s; copy it there", location, ErrOutside, Location(t.bucket, t.dir))
}

// Relocation says what Relocate has done.
type Relocation struct {
	Table *Table
	// Version is the version from which the table continues. It is an earlier one if files of the
	// last version are missing.
	Version int
	Dropped int    // earlier snapshots whose manifests are missing
	Missing string // the key of a data file that the table needs and lacks; empty if there is none
}

// Relocate commits a version in which all snapshots have paths in this bucket. It writes manifests
// and manifest lists under new names and changes no object, so it can be interrupted at any time.
// Snapshots keep their IDs.
//
// A store replicates objects in any order, so a copy may have version 12 but not yet one of its
// data files. The error is then ErrIncomplete. If partial is set, a moved table instead continues
// from the newest version that has all its files or, if there is none, all its manifests. Sweep
// then keeps the data files that exist now. The other errors are those of Append.
func (t *Table) Relocate(ctx context.Context, now time.Time, partial bool) (Relocation, error) {
	r := &relocator{t: t, present: map[string]bool{}, manifests: map[string]*moved{}}
	newest := now.UnixMilli() // the store's clock may be ahead
	for o, err := range t.bucket.List(ctx, t.dir+"/", "") {
		if err != nil {
			return Relocation{}, err
		}
		r.present[o.Key], newest = true, max(newest, o.Modified.UnixMilli())
	}
	base, missing, err := r.choose(ctx, partial)
	if err != nil {
		return Relocation{}, err
	}
	next, err := r.rewrite(ctx, base.Meta)
	if err != nil {
		return Relocation{}, err
	}
	done := Relocation{Table: t, Version: base.Version, Missing: missing, Dropped: len(base.Meta.Snapshots) - len(next.Snapshots)}
	if !t.Moved() && slices.EqualFunc(next.Snapshots, t.Meta.Snapshots, func(a, b Snapshot) bool { return a.ManifestList == b.ManifestList }) {
		return done, nil
	}
	if base.Version < t.Version || t.Moved() && t.Meta.Properties[keptProperty] != "" { // copied objects have new modification times
		next.Properties[keptProperty] = strconv.FormatInt(newest, 10)
	}
	next.LastUpdatedMS = max(now.UnixMilli(), t.Meta.LastUpdatedMS)
	next.revise()
	done.Table, err = t.publish(ctx, next, nil)
	return done, err
}

type relocator struct {
	t         *Table
	present   map[string]bool   // the keys of the table's directory
	manifests map[string]*moved // by their former paths
}

// moved is the state of one manifest during a relocation.
type moved struct {
	missing string // the key of one of its data files that the bucket lacks
	stale   bool   // the manifest has paths to rewrite
	path    string // the path at the new location; empty until the manifest is written there
	length  int64
}

// choose returns the version from which the table continues. missing is the key of a data file that
// this version needs and the bucket lacks; "" if there is none.
func (r *relocator) choose(ctx context.Context, partial bool) (base *Table, missing string, err error) {
	t := r.t
	var first error
	for version := t.Version; version > max(0, t.Version-metadataLogMax); version-- {
		var lacks string
		candidate, err := load(ctx, t.bucket, t.dir, version)
		if err == nil {
			lacks, err = r.examine(ctx, candidate.Meta.Snapshot())
		}
		switch {
		case err == nil && (lacks == "" || !t.Moved()):
			return candidate, lacks, nil
		case err == nil:
			if base == nil {
				base, missing = candidate, lacks
			}
			err = fmt.Errorf("%s is missing", Location(t.bucket, lacks))
		case !errors.Is(err, bucket.ErrNotFound):
			return nil, "", err
		}
		if first == nil { // the cause is not wrapped: ErrNotFound means that there is no table
			first = fmt.Errorf("%w: %s", ErrIncomplete, err.Error())
		}
		if !partial || !t.Moved() {
			return nil, "", first
		}
	}
	if base == nil {
		return nil, "", first
	}
	return base, missing, nil
}

// examine reads the manifests of a snapshot, and returns the key of a data file that is missing.
func (r *relocator) examine(ctx context.Context, s *Snapshot) (missing string, err error) {
	if s == nil {
		return "", nil
	}
	list, err := r.t.listOf(ctx, s)
	if err != nil {
		return "", err
	}
	for i := range list {
		m, err := r.manifest(ctx, &list[i])
		if err != nil {
			return "", err
		}
		missing = cmp.Or(missing, m.missing)
	}
	return missing, nil
}

func (r *relocator) manifest(ctx context.Context, m *manifest) (*moved, error) {
	if known := r.manifests[m.Path]; known != nil {
		return known, nil
	}
	entries, err := r.t.entries(ctx, m)
	if err != nil {
		return nil, err
	}
	found := new(moved)
	for i := range entries {
		e := &entries[i]
		path := r.path(e)
		found.stale = found.stale || path != e.File.Path
		if key := r.t.Key(path); e.Status != deleted && r.t.Holds(path) && !r.present[key] {
			found.missing = key
		}
	}
	r.manifests[m.Path] = found
	return found, nil
}

// path returns the new path of a data file. A file that a node wrote to the wrong bucket keeps its
// path until it is copied here: engines may still read it there.
func (r *relocator) path(e *entry) string {
	key := r.t.Key(e.File.Path)
	if key != "" && (r.present[key] || e.Status == deleted || strings.HasPrefix(e.File.Path, r.t.Meta.Location+"/")) {
		return Location(r.t.bucket, key)
	}
	return e.File.Path
}

// rewrite writes the new manifests, and returns the metadata for the new location.
func (r *relocator) rewrite(ctx context.Context, from *Metadata) (*Metadata, error) {
	named := map[int64]bool{}
	for _, ref := range from.Refs {
		named[ref.SnapshotID] = true
	}
	next := from.next()
	// Drop the metadata log: earlier versions have the old paths.
	next.Location, next.MetadataLog, next.Snapshots = Location(r.t.bucket, r.t.dir), []MetadataLogged{}, []Snapshot{}
	for _, s := range from.Snapshots {
		path, err := r.rewriteList(ctx, &s)
		switch {
		case err == nil:
			s.ManifestList = path
		case !errors.Is(err, bucket.ErrNotFound) || s.SnapshotID == from.CurrentSnapshotID:
			return nil, err
		case !named[s.SnapshotID]:
			// Drop the snapshot; it would expire within days. A tagged one keeps its old path,
			// which prevents sweeps.
			continue
		}
		next.Snapshots = append(next.Snapshots, s)
	}
	next.SnapshotLog = next.history()
	return next, nil
}

// rewriteList returns the path of a snapshot's manifest list at the new location.
func (r *relocator) rewriteList(ctx context.Context, s *Snapshot) (string, error) {
	list, err := r.t.listOf(ctx, s)
	if err != nil {
		return "", err
	}
	for i := range list { // nothing is written for a snapshot that lacks a manifest
		if _, err := r.manifest(ctx, &list[i]); err != nil {
			return "", err
		}
	}
	stale := false
	for i := range list {
		m, to := &list[i], r.manifests[list[i].Path]
		if to.path == "" {
			if err := r.rewriteManifest(ctx, m, to); err != nil {
				return "", err
			}
		}
		stale = stale || to.path != m.Path
		m.Path, m.Length = to.path, to.length
	}
	if !stale {
		return Location(r.t.bucket, r.t.Key(s.ManifestList)), nil
	}
	return r.t.writeList(ctx, s, list)
}

// rewriteManifest writes a manifest with the new paths. It reads the manifest again, because the
// entries of all manifests may not fit into memory.
func (r *relocator) rewriteManifest(ctx context.Context, m *manifest, to *moved) error {
	if !to.stale {
		to.path, to.length = Location(r.t.bucket, r.t.Key(m.Path)), m.Length
		return nil
	}
	content, err := r.t.read(ctx, m.Path)
	if err != nil {
		return err
	}
	entries, err := decode[entry](r.t.Codecs, content, m.Path)
	if err != nil {
		return err
	}
	for i := range entries {
		entries[i].File.Path = r.path(&entries[i])
	}
	if content, err = reencodeManifest(r.t.Codecs, content, entries); err != nil {
		return fmt.Errorf("encode %s: %w", m.Path, err)
	}
	key := r.t.newManifestKey()
	if err := r.t.write(ctx, key, content); err != nil {
		return err
	}
	to.path, to.length = Location(r.t.bucket, key), int64(len(content))
	return nil
}
