package bucket

import (
	"context"
	"iter"
	"path"
	"slices"
	"strings"

	"chronik/internal/base/vfs"
)

func (d *dir) List(ctx context.Context, prefix, after string) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		below := prefix[:max(strings.LastIndexByte(prefix, '/'), 0)]
		err := d.present()
		if err == nil && below != "" {
			_, err = d.file(below)
		}
		if err != nil {
			yield(Object{}, d.error("list", prefix, err))
			return
		}
		l := &listing{dir: d, prefix: prefix, after: after, yield: yield}
		l.walk(ctx, below)
	}
}

type listing struct {
	dir           *dir
	prefix, after string
	yield         func(Object, error) bool
}

// walk yields the objects below a directory. It returns false to end the listing.
func (l *listing) walk(ctx context.Context, below string) bool {
	entries, err := l.entries(below)
	if err == nil {
		err = ctx.Err()
	}
	if err != nil {
		l.yield(Object{}, l.dir.error("list", l.prefix, err))
		return false
	}
	for _, e := range entries {
		if e.info.Dir {
			if !l.walk(ctx, strings.TrimSuffix(e.key, "/")) {
				return false
			}
		} else if !l.yield(Object{Key: e.key, Size: e.info.Size, Modified: e.info.Modified}, nil) {
			return false
		}
	}
	return true
}

// entry is a file, or a directory, whose key ends with a slash.
type entry struct {
	key  string
	info vfs.Info
}

// entries returns the entries of a directory that the listing needs, in the order of the keys.
func (l *listing) entries(below string) ([]entry, error) {
	names, err := l.dir.fs.ReadDir(path.Join(l.dir.root, below))
	if err != nil {
		return nil, l.dir.unlessMissing(err)
	}
	var entries []entry
	for _, name := range names {
		key := path.Join(below, name)
		asFile := strings.HasPrefix(key, l.prefix) && key > l.after
		// A directory matters if the keys below it are greater than after, or if after is one of
		// them.
		asDir := (strings.HasPrefix(key+"/", l.prefix) || strings.HasPrefix(l.prefix, key+"/")) && (key+"/" > l.after || strings.HasPrefix(l.after, key+"/"))
		if Foreign(key) || !asFile && !asDir { // uploads, and NFS's remains of deleted files, begin with a dot
			continue
		}
		info, err := l.dir.fs.Stat(path.Join(l.dir.root, key))
		if err := l.dir.unlessMissing(err); err != nil {
			return nil, err
		}
		switch {
		case err != nil: // deleted meanwhile
		case info.Dir && asDir:
			entries = append(entries, entry{key + "/", info})
		case !info.Dir && asFile:
			entries = append(entries, entry{key, info})
		}
	}
	slices.SortFunc(entries, func(a, b entry) int { return strings.Compare(a.key, b.key) })
	return entries, nil
}
