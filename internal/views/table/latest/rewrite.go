package latest

import (
	"cmp"
	"context"
	"slices"

	"chronik/internal/base/contain"
	"chronik/internal/base/lists"
	"chronik/internal/views/table/datafile"
	"chronik/internal/views/table/iceberg"
)

const (
	// A file is small if it has less than 1/smallShare of Host.FileBytes. Small files are combined
	// once there are smallMax of them.
	smallShare = 4
	smallMax   = 8
)

// rewrite replaces the second table's files that have rows to drop, and adds the new rows. Then
// Round.own has the files of the next version.
func (r *Round) rewrite(ctx context.Context) error {
	if err := r.combine(ctx, lists.Filter(r.files, func(f *file) bool { return !f.marked.empty() })); err != nil {
		return err
	}
	small := lists.Filter(r.own, func(f *file) bool { return f.bytes < r.FileBytes/smallShare })
	if len(small) < smallMax {
		return nil
	}
	if err := r.combine(ctx, small); err != nil {
		return err
	}
	// A large round may have combined files that it has written itself.
	replaced := func(d iceberg.DataFile) bool { return r.gone[r.Second.Key(d.Path)] }
	needless := lists.Filter(r.added, replaced)
	r.added = slices.DeleteFunc(r.added, replaced)
	return r.discard(ctx, needless)
}

// combine writes the wanted rows of files to new ones. Each step reads at most Host.FileBytes, or
// one larger file.
func (r *Round) combine(ctx context.Context, files []*file) error {
	// Rows stay in the order of time, so that engines skip files by it, and cold rows stay
	// together.
	slices.SortStableFunc(files, func(a, b *file) int { return cmp.Compare(a.newest, b.newest) })
	for _, f := range files {
		if f.own {
			r.gone[f.key] = true
		}
	}
	r.own = slices.DeleteFunc(r.own, func(f *file) bool { return r.gone[f.key] })
	files = slices.DeleteFunc(files, func(f *file) bool { return f.own && f.marks().count() == f.rows })
	for len(files) > 0 {
		n := 1
		for size := files[0].bytes; n < len(files) && size+files[n].bytes <= r.FileBytes; n++ {
			size += files[n].bytes
		}
		batch := files[:n]
		if err := r.Step(ctx, func(ctx context.Context) error { return r.write(ctx, batch) }); err != nil {
			return err
		}
		files = files[n:]
	}
	return nil
}

func (r *Round) write(ctx context.Context, files []*file) error {
	w := datafile.NewWriter(r.First.Meta.Schema(), datafile.Format{Codecs: r.Codecs})
	for _, f := range files {
		content, err := r.download(ctx, f, 0, f.bytes)
		if err != nil {
			return err
		}
		if err := r.copy(w, f, content); err != nil {
			return f.damaged(err)
		}
		f.marked = rowSet{}
	}
	written, err := w.Close()
	if err != nil || written.Rows == 0 {
		return err
	}
	d, err := r.Upload(ctx, r.Second.NewDataKey(), written)
	if err != nil {
		return err
	}
	r.added, r.own = append(r.added, *d), append(r.own, r.fileOf(r.Second, d))
	return nil
}

// copy adds the rows of a file that belong into the second table.
func (r *Round) copy(w *datafile.Writer, f *file, content []byte) (err error) {
	defer contain.Recover(&err) // a damaged file can contain anything
	marks := f.marks()
	drops := marks.has
	if !f.own {
		tombstones, err := r.reader.Tombstones(content, marks.has)
		if err != nil {
			return err
		}
		if slices.Contains(tombstones, true) {
			r.after.DeletedUntil = max(r.after.DeletedUntil, f.newest)
		}
		drops = func(row int) bool { return !marks.has(row) || tombstones[row] }
	}
	row := -1
	return w.Copy(content, func(int32, int64) bool { // it is called for each row, in order
		row++
		return drops(row)
	})
}
