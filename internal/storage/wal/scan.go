package wal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"syscall"

	"chronik/internal/base/lists"
	"chronik/internal/base/vfs"
)

// CorruptionError reports damage that a crash cannot explain: data that was durable is broken.
type CorruptionError struct {
	File   string
	Offset int64 // position of the damage in the file, in bytes
	Detail string
}

func (e *CorruptionError) Error() string {
	return fmt.Sprintf("write-ahead log is corrupt: %s at byte %d: %s", e.File, e.Offset, e.Detail)
}

// scannedFile describes a file as Open found it.
type scannedFile struct {
	header
	path  string
	size  int64
	state headerState
	end   int64 // position after the last complete group

	confirmed  LSN  // see confirm.go
	final      bool // the log has failed at confirmed
	unreadable bool // the disk cannot read the header, which counts as damaged
}

// scan reads the files of a log that is not open. It changes nothing.
type scan struct {
	fs    vfs.FS
	dir   string
	all   []scannedFile // every file of the directory
	run   []scannedFile // the files of the log: consecutive numbers up to the highest
	end   LSN           // the LSN after the last complete group
	names int           // the highest number in a file name
	again bool          // the files were read before, so their tails are already checked

	confirmed LSN // the highest confirmation in run

	strays []string // names that only resemble those of the log
}

// scanHeaders reads the headers of all files.
func scanHeaders(fsys vfs.FS, dir string) (*scan, error) {
	s := &scan{fs: fsys, dir: dir}
	names, err := fsys.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("list write-ahead log: %w", err)
	}
	for _, name := range names {
		n, ours := numberIn(name)
		if !ours {
			if strings.HasSuffix(name, suffix) {
				s.strays = append(s.strays, name)
			}
			continue
		}
		s.names = max(s.names, n)
		f, err := s.scanHeader(path.Join(dir, name))
		if err != nil {
			return nil, err
		}
		s.all = append(s.all, f)
	}
	s.run = lists.Filter(s.all, func(f scannedFile) bool { return f.state == headerValid })
	slices.SortFunc(s.run, func(a, b scannedFile) int {
		if a.number < b.number {
			return -1
		}
		return 1
	})
	for i := len(s.run) - 1; i > 0; i-- {
		if s.run[i].number == s.run[i-1].number {
			return nil, &CorruptionError{s.run[i].path, 0, fmt.Sprintf("it has the same number %d as %s", s.run[i].number, s.run[i-1].path)}
		}
	}
	return s, nil
}

func (s *scan) scanHeader(name string) (scannedFile, error) {
	f, err := s.fs.Open(name)
	if err != nil {
		return scannedFile{}, fmt.Errorf("open write-ahead log: %w", err)
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return scannedFile{}, fmt.Errorf("open write-ahead log: %w", err)
	}
	b := make([]byte, min(size, headerBlock))
	if _, err = f.ReadAt(b, 0); badSector(err) { // try again: a single error does not prove damage
		_, err = f.ReadAt(b, 0)
	}
	if badSector(err) {
		return scannedFile{path: name, size: size, state: headerDamaged, unreadable: true}, nil
	}
	if err != nil && size > 0 {
		return scannedFile{}, fmt.Errorf("read write-ahead log %s: %w", name, err)
	}
	h, state, err := decodeHeader(b)
	if err != nil {
		return scannedFile{}, fmt.Errorf("%s: %w", name, err)
	}
	// A spare file has only zeros, and a header is synced before the first group.
	var magic [4]byte
	if state == headerZero && size > headerBlock {
		_, err := f.ReadAt(magic[:], headerBlock)
		if err == nil && binary.LittleEndian.Uint32(magic[:]) == groupMagic {
			state = headerDamaged
		}
	}
	return scannedFile{
		header: h, path: name, size: size, state: state, confirmed: h.decodeConfirmation(b), final: h.isFinal(b),
	}, nil
}

func badSector(err error) bool { return errors.Is(err, syscall.EIO) }

// cut drops the files of run that end before LSN from. A missing file after that LSN is corruption.
func (s *scan) cut(from LSN) error {
	start := 0
	for i := 1; i < len(s.run); i++ {
		if s.run[i].first <= from {
			start = i
		} else if s.run[i].number != s.run[i-1].number+1 {
			if from == 0 { // the caller named no first LSN, so the log begins after the missing file
				start = i
				continue
			}
			return s.lacks(s.run[i].path, fmt.Sprintf("the previous file, number %d, is missing or its header is damaged", s.run[i].number-1))
		}
	}
	if len(s.run) == 0 {
		if from > 1 {
			return s.lacks(s.dir, fmt.Sprintf("record %d, the first one needed, is in no file", from))
		}
		return nil
	}
	s.run = s.run[start:]
	if from > 0 && s.run[0].first > from {
		return s.lacks(s.run[0].path, fmt.Sprintf("the oldest record is %d, but records from %d on are needed", s.run[0].first, from))
	}
	return nil
}

// lacks returns the error for records that are in no file. It names the files with damaged headers,
// which probably have them.
func (s *scan) lacks(name, detail string) error {
	for _, f := range s.all {
		if f.state == headerDamaged {
			detail += fmt.Sprintf("; %s has a damaged header", f.path)
		}
	}
	return &CorruptionError{name, 0, detail}
}

// read reads all groups of run in order, calls fn for their records from LSN from on, and finds the
// end.
func (s *scan) read(from LSN, fn func(Record) error) error {
	s.end = max(from, 1)
	if len(s.run) > 0 {
		s.end = s.run[0].first
	}
	for i, f := range s.run {
		if i+1 < len(s.run) { // if the file has lost its end, the next one has used those LSNs again
			f.confirmed = min(f.confirmed, s.run[i+1].first)
		}
		s.confirmed = max(s.confirmed, f.confirmed)
	}
	for i := range s.run {
		f := &s.run[i]
		if f.first != s.end {
			p := &s.run[i-1]
			return &CorruptionError{p.path, p.end, fmt.Sprintf("its groups end at record %d, but the next file %s starts at %d", s.end, f.path, f.first)}
		}
		if err := s.readFile(f, from, fn, s.run[i+1:]); err != nil {
			return err
		}
	}
	if len(s.run) == 0 {
		if err := s.checkDamagedHeaders(); err != nil {
			return err
		}
	}
	if s.end < from {
		return &CorruptionError{s.dir, 0, fmt.Sprintf("the log ends at record %d, but is needed from %d on", s.end, from)}
	}
	return nil
}

// readFile reads the groups of a file, which the files in later follow.
func (s *scan) readFile(f *scannedFile, from LSN, fn func(Record) error, later []scannedFile) error {
	r, err := s.open(f)
	if err != nil {
		return err
	}
	defer r.f.Close()
	f.end = headerBlock
	for {
		g, records, next, err := r.group(f.end)
		if badSector(err) && len(later) > 0 && later[0].first == s.end {
			break // the sector is after the file's last group
		}
		if badSector(err) {
			if err = s.skipUnreadable(&r, f, from, err); err == nil {
				continue
			}
		}
		if err != nil {
			return err
		}
		if next == 0 || g.salt != f.salt || g.first != s.end {
			break
		}
		visit := func(rec Record) error {
			if fn == nil || rec.LSN < from {
				return nil
			}
			rec.ReferencesUntil = max(rec.ReferencesUntil, s.confirmed)
			return fn(rec)
		}
		if _, err := decodeRecords(g, records, visit); err != nil {
			return err
		}
		s.end = g.first + LSN(g.count)
		f.end = next
	}
	if len(later) > 0 || s.again {
		return nil
	}
	return s.checkTail(r, f)
}

// skipUnreadable moves past groups that the disk cannot read, if all their records are below LSN
// from. Any other group may have operations on any partition, so nothing can be recovered without
// it.
func (s *scan) skipUnreadable(r *groupReader, f *scannedFile, from LSN, cause error) error {
	at, g, err := r.findReadable(f.end, s.continues(f))
	if err != nil {
		return err
	}
	if at <= f.end || g.first > from {
		detail := fmt.Sprintf(
			"the disk cannot read record %d; the error may pass when the disk is mounted again", s.end)
		return fmt.Errorf("%w (%w)", &CorruptionError{f.path, f.end, detail}, cause)
	}
	f.end, s.end = at, g.first
	return nil
}

// continues accepts the groups of a file's current use that were not read yet.
func (s *scan) continues(f *scannedFile) groupFilter {
	return func(g groupHead, _ []byte) bool { return g.salt == f.salt && g.first >= s.end }
}

// checkTail tells a write that a crash has torn from corruption. A group gets its header only after
// the previous one is synced, so a crash can break only the last group. If the group with records
// 41 to 45 is broken and nothing follows, they were never acknowledged, and the log ends at 40. If
// a complete group with record 46 follows, they had been synced, and ending the log at 40 would
// silently lose them.
//
// Likewise, a damaged header is corruption if its file has a group that continues the log.
func (s *scan) checkTail(r groupReader, f *scannedFile) error {
	at, g, err := r.findReadable(f.end, s.continues(f))
	if err != nil {
		return err
	}
	if at > 0 {
		return &CorruptionError{f.path, f.end,
			fmt.Sprintf("record %d is unreadable, but a later group with record %d at byte %d is complete, so this is damage and not a torn tail",
				s.end, g.first, at)}
	}
	return s.checkDamagedHeaders()
}

func (s *scan) checkDamagedHeaders() error {
	for i := range s.all {
		d := &s.all[i]
		if d.state != headerDamaged {
			continue
		}
		r, err := s.open(d)
		if err != nil {
			return err
		}
		at, g, err := r.find(headerBlock, func(g groupHead, _ []byte) bool { return g.first >= s.end })
		_ = r.f.Close()
		if err != nil {
			return err
		}
		if at > 0 {
			return &CorruptionError{d.path, 0, fmt.Sprintf("the header is damaged, but the file has record %d, which is needed, at byte %d", g.first, at)}
		}
	}
	return nil
}

// groupReader reads the groups of a file through a window.
type groupReader struct {
	f      vfs.File
	name   string
	size   int64
	window []byte
	at     int64 // position of the window in the file
	failed int64 // position up to which the last failed read has got
}

const windowBytes = 1 << 20

func (s *scan) open(f *scannedFile) (groupReader, error) {
	in, err := s.fs.Open(f.path)
	return groupReader{f: in, name: f.path, size: f.size}, err
}

// bytes returns n bytes from a position; nil if the file ends before.
func (r *groupReader) bytes(at, n int64) ([]byte, error) {
	if at < 0 || n < 0 || at+n > r.size {
		return nil, nil
	}
	if at < r.at || at+n > r.at+int64(len(r.window)) {
		want := min(max(n, windowBytes), r.size-at)
		if int64(cap(r.window)) < want {
			r.window = make([]byte, want)
		}
		m, err := r.f.ReadAt(r.window[:want], at)
		if int64(m) < n && badSector(err) { // the bad sector may be among the bytes that were read ahead
			m, err = r.f.ReadAt(r.window[:n], at)
		}
		r.window, r.at = r.window[:m], at
		if int64(m) < n {
			r.failed = at + int64(m)
			return nil, fmt.Errorf("read write-ahead log %s at byte %d: %w", r.name, r.failed, err)
		}
	}
	return r.window[at-r.at : at-r.at+n], nil
}

// group reads the group at a position. next is the position of the following group; 0 if there is
// no complete group here.
func (r *groupReader) group(at int64) (g groupHead, records []byte, next int64, err error) {
	b, err := r.bytes(at, groupHeader)
	if b == nil {
		return g, nil, 0, err
	}
	g, ok := decodeGroupHead(b)
	if !ok || int64(g.count)*recordHeader > int64(g.length) {
		return g, nil, 0, nil
	}
	b, err = r.bytes(at, groupHeader+int64(g.length))
	if b == nil {
		return g, nil, 0, err
	}
	if groupCRC(b, g.salt) != g.crc {
		return g, nil, 0, nil
	}
	if ok, _ := decodeRecords(g, b[groupHeader:], nil); !ok {
		return g, nil, 0, nil
	}
	return g, b[groupHeader:], at + align(groupHeader+int64(g.length)), nil
}

type groupFilter func(g groupHead, records []byte) bool

// find returns the position of the first complete group that want accepts, searching from a given
// position; 0 if there is none. It reads each byte only once, because a reused file may have a
// hundred thousand old groups.
func (r *groupReader) find(at int64, want groupFilter) (int64, groupHead, error) {
	for at = align(at); at+groupHeader <= r.size; {
		if _, err := r.bytes(at, groupHeader); err != nil {
			return 0, groupHead{}, err
		}
		b := r.window[at-r.at:]
		i := 0
		for i+4 <= len(b) && binary.LittleEndian.Uint32(b[i:]) != groupMagic {
			i += groupAlign
		}
		at += int64(i)
		if i+4 > len(b) {
			continue
		}
		g, records, next, err := r.group(at)
		if err != nil {
			return 0, groupHead{}, err
		}
		switch {
		case next == 0:
			at += groupAlign
		case want(g, records):
			return at, g, nil
		default:
			at = next // skip the whole group: a complete one cannot contain a newer group
		}
	}
	return 0, groupHead{}, nil
}

// findReadable is like find, but continues after the pages that the disk cannot read.
func (r *groupReader) findReadable(at int64, want groupFilter) (int64, groupHead, error) {
	for {
		found, g, err := r.find(at, want)
		if !badSector(err) {
			return found, g, err
		}
		at = wholePages(r.failed + 1)
	}
}

// Inspection describes a log that is not open.
type Inspection struct {
	Files []FileInfo // all files of the directory
	Next  LSN        // LSN after the last record
	Lost  bool       // the last records are gone; see Log.Lost
	names int        // the highest number in a file name
}

// FileInfo describes a file of a log.
type FileInfo struct {
	Path    string
	Size    int64  // in bytes
	Number  uint64 // 0 for a spare file, or if the header is damaged
	First   LSN
	Damaged bool  // the header is neither valid nor zero: the file was about to be used, or it is damaged
	Needed  bool  // the file has needed records, which were read
	End     int64 // position after the last complete group; set if Needed
}

// Inspect reads the log in a directory that no process uses, like Open, without changing it. It
// calls fn, which may be nil, for the records from LSN from on (0: all). The error is a
// *CorruptionError for damage, and the Inspection covers the data read before the damage.
func Inspect(fsys vfs.FS, dir string, from LSN, fn func(Record) error) (Inspection, error) {
	s, err := scanHeaders(fsys, dir)
	if err != nil {
		return Inspection{}, err
	}
	if err = s.cut(from); err == nil {
		err = s.read(from, fn)
	}
	in := Inspection{Next: s.end, Lost: s.confirmed > s.end, names: s.names}
	read := map[string]scannedFile{}
	for _, f := range s.run {
		read[f.path] = f
	}
	for _, f := range s.all {
		info := FileInfo{Path: f.path, Size: f.size, Number: f.number, First: f.first, Damaged: f.state == headerDamaged}
		if r, ok := read[f.path]; ok {
			info.Needed, info.End = true, r.end
		}
		in.Files = append(in.Files, info)
	}
	return in, err
}
