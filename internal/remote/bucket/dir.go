package bucket

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"chronik/internal/base/vfs"
)

// uploads is the directory of unfinished files below the bucket's directory. No valid key can refer
// to it.
const uploads = ".uploads"

// dir keeps each object in a file below a directory, which can be on a network file system that
// several nodes use. A file is written and synced in the directory uploads and then renamed, which
// fails if the object exists.
type dir struct {
	fs   vfs.FS
	root string
}

// ErrNoDirectory is the cause of errors while the bucket's directory is missing. It is not created,
// because it may be on a file system that is not mounted.
var ErrNoDirectory = errors.New("the directory does not exist")

func (d *dir) present() error {
	info, err := d.fs.Stat(d.root)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return ErrNoDirectory
	case err == nil && !info.Dir:
		return syscall.ENOTDIR
	}
	return err
}

// makeDir creates a directory and its parents, but never the bucket's directory, which can vanish
// at any moment.
func (d *dir) makeDir(name string) error {
	if name == d.root {
		return d.present()
	}
	err := d.fs.Mkdir(name)
	if errors.Is(err, fs.ErrNotExist) {
		if err = d.makeDir(path.Dir(name)); err == nil {
			err = d.fs.Mkdir(name)
		}
	}
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	return err
}

// unlessMissing ignores a not-exist error, unless the bucket's directory itself is missing: then it
// returns ErrNoDirectory. It returns other errors unchanged.
func (d *dir) unlessMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return d.present()
	}
	return err
}

func (d *dir) Name() string { return "file://" + d.root }

func (d *dir) Close() error { return nil }

func (d *dir) Create(ctx context.Context, key string, content io.Reader, size int64) error {
	return d.error("create", key, d.create(ctx, key, content, size))
}

func (d *dir) create(ctx context.Context, key string, content io.Reader, size int64) error {
	name, err := d.file(key)
	if err != nil {
		return err
	}
	if err := d.present(); err != nil {
		return err
	}
	if _, err := d.fs.Stat(name); err == nil {
		return fs.ErrExist
	}
	return d.writeAs(ctx, name, content, size, d.fs.RenameNew)
}

func (d *dir) Replace(ctx context.Context, key string, content []byte) error {
	name, err := d.file(key)
	if err == nil {
		err = d.present()
	}
	if err == nil {
		err = d.writeAs(ctx, name, bytes.NewReader(content), int64(len(content)), d.fs.Rename)
	}
	return d.error("replace", key, err)
}

// writeAs writes a temporary file, and renames it to name.
func (d *dir) writeAs(ctx context.Context, name string, content io.Reader, size int64, rename func(oldName, newName string) error) error {
	if err := d.makeDir(path.Join(d.root, uploads)); err != nil {
		return err
	}
	temp := path.Join(d.root, uploads, rand.Text())
	err := d.write(ctx, temp, content, size)
	if err == nil {
		err = d.publish(temp, name, rename)
	}
	if err != nil {
		_ = d.fs.Remove(temp) // on failure, Sweep removes it later
	}
	return err
}

// write writes and syncs a new file, but does not sync its directory entry.
func (d *dir) write(ctx context.Context, name string, content io.Reader, size int64) error {
	f, err := d.fs.Create(name)
	if err != nil {
		return err
	}
	err = copyExactly(ctx, f, content, size)
	if err == nil {
		err = f.Sync()
	}
	return cmp.Or(err, f.Close())
}

func copyExactly(ctx context.Context, f vfs.File, content io.Reader, size int64) error {
	buffer := make([]byte, min(1<<20, size+1))
	for at := int64(0); ; {
		if err := ctx.Err(); err != nil {
			return err
		}
		n, err := io.ReadFull(content, buffer[:min(int64(len(buffer)), size+1-at)])
		if at+int64(n) > size {
			return errLonger
		}
		if _, err := f.WriteAt(buffer[:n], at); err != nil {
			return err
		}
		at += int64(n)
		switch {
		case err == nil:
		case !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF):
			return &contentError{err}
		case at < size:
			return &contentError{fmt.Errorf("%w after %d bytes, want %d", io.ErrUnexpectedEOF, at, size)}
		default:
			return nil
		}
	}
}

// publish renames a finished file to its final name, durably.
func (d *dir) publish(temp, name string, rename func(oldName, newName string) error) error {
	for attempt := 0; ; attempt++ {
		err := d.makeDir(path.Dir(name))
		if err == nil {
			err = rename(temp, name)
		}
		if err == nil {
			break
		}
		if !errors.Is(err, fs.ErrNotExist) || attempt == 10 { // Delete may just have removed an empty directory
			return err
		}
	}
	for parent := path.Dir(name); ; parent = path.Dir(parent) {
		if err := d.fs.SyncDir(parent); err != nil || parent == d.root {
			return err
		}
	}
}

func (d *dir) ReadAt(ctx context.Context, key string, p []byte, offset int64) (int, error) {
	f := &fileDownload{d: d, ctx: ctx, key: key, at: offset}
	defer func() { _ = f.Close() }()
	n, err := f.read(p)
	if errors.Is(err, io.EOF) {
		return n, io.EOF
	}
	return n, d.error("read", key, err)
}

func (d *dir) Stat(_ context.Context, key string) (Object, error) {
	name, err := d.file(key)
	if err != nil {
		return Object{}, d.error("stat", key, err)
	}
	info, err := d.fs.Stat(name)
	if err == nil && info.Dir {
		err = fs.ErrNotExist
	}
	if err != nil {
		return Object{}, d.error("stat", key, err)
	}
	return Object{Key: key, Size: info.Size, Modified: info.Modified}, nil
}

func (d *dir) Delete(ctx context.Context, keys ...string) error {
	changed := map[string]bool{}
	for _, key := range keys {
		name, err := d.file(key)
		if err == nil {
			err = ctx.Err()
		}
		if err == nil {
			err = d.unlessMissing(d.fs.Remove(name))
		}
		if err != nil && !errors.Is(err, syscall.ENOTDIR) {
			return d.error("delete", key, err)
		}
		changed[path.Dir(name)] = true
	}
	for parent := range changed {
		for parent != d.root && d.fs.Remove(parent) == nil { // only an empty directory can be removed
			parent = path.Dir(parent)
		}
		if err := d.unlessMissing(d.fs.SyncDir(parent)); err != nil {
			return d.error("delete", "", err)
		}
	}
	return nil
}

// Sweep ignores prefix, because the names of unfinished files do not contain their keys.
func (d *dir) Sweep(ctx context.Context, _ string, before time.Time) (int, error) {
	removed := 0
	names, err := d.fs.ReadDir(path.Join(d.root, uploads))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, d.error("sweep", "", d.present())
	}
	for _, name := range names {
		name = path.Join(d.root, uploads, name)
		info, err := d.fs.Stat(name)
		if err != nil || !info.Modified.Before(before) {
			continue
		}
		if err := errors.Join(ctx.Err(), d.fs.Remove(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return removed, d.error("sweep", "", err)
		}
		removed++
	}
	return removed, d.error("sweep", "", err)
}

func (d *dir) file(key string) (string, error) {
	if err := CheckKey(key); err != nil {
		return "", &keyError{err}
	}
	return path.Join(d.root, key), nil
}

// error returns the Error for a failed call; nil if err is nil.
func (d *dir) error(op, key string, err error) error {
	if err == nil {
		return nil
	}
	e := &Error{Op: op, Bucket: d.Name(), Key: key, Kind: ErrUnavailable, Err: err}
	switch {
	case errors.As(err, new(*keyError)):
		e.Kind = ErrMisconfigured
	case errors.As(err, new(*contentError)):
		e.Kind = ErrContent
	case errors.Is(err, ErrNoDirectory):
		e.Advice = "create it, or mount its file system"
	case errors.Is(err, fs.ErrExist):
		e.Kind, e.Err = ErrExists, nil
	case errors.Is(err, fs.ErrNotExist):
		e.Kind, e.Err = ErrNotFound, nil
		if gone := d.present(); gone != nil {
			return d.error(op, key, gone)
		}
	case errors.Is(err, syscall.ENOTDIR) && key != "" && op != "create" && op != "replace" && d.present() == nil:
		e.Kind, e.Err = ErrNotFound, nil
	case errors.Is(err, syscall.ENOTDIR), errors.Is(err, syscall.EISDIR):
		e.Kind = ErrMisconfigured
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		e.Kind, e.Advice = ErrNotPermitted, "allow the user that runs chronik to read and write the directory and all files below it"
	case errors.Is(err, syscall.EINVAL), errors.Is(err, syscall.ENOSYS):
		e.Kind, e.Advice = ErrMisconfigured, "use a file system that can rename a file without replacing another"
	case vfs.NoSpace(err):
		e.Advice = "free space on the file system of the bucket"
	}
	return e
}

// Download implements Downloader. It opens the file once: on a network file system, each open costs
// a request.
func (d *dir) Download(ctx context.Context, key string, offset, length int64) io.ReadCloser {
	return &fileDownload{d: d, ctx: ctx, key: key, at: offset, left: length}
}

// fileDownload is a range of a file.
type fileDownload struct {
	d        *dir
	ctx      context.Context
	key      string
	at, left int64
	file     vfs.File // nil before the first read
}

func (f *fileDownload) Read(p []byte) (int, error) {
	if f.left <= 0 {
		return 0, io.EOF
	}
	n, err := f.read(p[:min(int64(len(p)), f.left)])
	f.at += int64(n)
	f.left -= int64(n)
	if errors.Is(err, io.EOF) {
		return n, io.EOF
	}
	return n, f.d.error("read", f.key, err)
}

func (f *fileDownload) read(p []byte) (int, error) {
	if err := f.ctx.Err(); err != nil {
		return 0, err
	}
	if f.file == nil {
		name, err := f.d.file(f.key)
		if err != nil {
			return 0, err
		}
		if f.file, err = f.d.fs.Open(name); err != nil {
			f.file = nil
			return 0, err
		}
	}
	return f.file.ReadAt(p, f.at)
}

func (f *fileDownload) Close() error {
	if f.file == nil {
		return nil
	}
	err := f.file.Close()
	f.file = nil
	return err
}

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

// entry is a file or a directory. A directory's key ends with a slash.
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
		case err != nil: // the file was deleted meanwhile
		case info.Dir && asDir:
			entries = append(entries, entry{key + "/", info})
		case !info.Dir && asFile:
			entries = append(entries, entry{key, info})
		}
	}
	slices.SortFunc(entries, func(a, b entry) int { return strings.Compare(a.key, b.key) })
	return entries, nil
}
