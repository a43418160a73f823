package record

// Inspector applies rules to the content of records; see [Limits].
type Inspector interface {
	// Inspect returns an error if the record is refused. The Exempt, which may be nil, describes
	// later records that need no call. Inspect must not wait for I/O, nor keep the slices. It may
	// be called twice for one record.
	Inspect(key, value []byte, headers RawHeaders) (*Exempt, error)
}

// RawHeaders are the well-formed headers of a record, after their count. They are empty if the
// record has none.
type RawHeaders []byte

// Next returns the first header and the others. h must not be empty.
func (h RawHeaders) Next() (name, value []byte, rest RawHeaders) {
	f := fields{b: h}
	name, value = f.bytes(), f.bytes()
	return name, value, h[f.p:]
}

// inspect passes a well-formed record to the inspector. r is the record without its length prefix.
func (w *walker) inspect(i int32, r []byte) {
	switch n := len(w.errs); {
	case n > 0 && w.errs[n-1].Index == i:
		return
	case n == maxRecordErrors:
		w.unfinished = true // an inspector's errors are expensive
		return
	}
	f := fields{b: r, p: 1}
	f.varint()
	f.varint32()
	key, value := f.bytes(), f.bytes()
	f.varint32()
	var err error
	if w.exempt, err = w.inspector.Inspect(key, value, r[f.p:]); err != nil {
		w.wrong++
		w.errs = append(w.errs, RecordError{Index: i, Message: err.Error()})
	}
}

// gatherShared is the largest record that many streams may hold at the same time, in bytes. Only
// one stream at a time holds a larger record, because a small compressed request can contain a
// record of hundreds of megabytes.
const gatherShared = 2 << 20

// gather makes the window contain the next n bytes. If it returns false, err is set.
func (s *stream) gather(n int) bool {
	for s.end-s.p < n {
		if s.err != nil {
			return false
		}
		if s.p > 0 {
			s.p, s.end = 0, copy(s.buf, s.buf[s.p:s.end])
		}
		if s.end == len(s.buf) { // grow with the data, not with the length that the record claims
			s.grow()
		}
		var read int
		read, s.err = s.r.Read(s.buf[s.end:])
		s.end += read
		if s.left -= int64(read); s.left < 0 {
			s.p, s.end, s.err = 0, 0, errTooMuchOutput
		}
	}
	return true
}

func (s *stream) grow() {
	size := 2 * len(s.buf)
	if size <= cap(s.buf) {
		s.buf = s.buf[:size]
		return
	}
	if len(s.buf) == gatherShared {
		s.large.Lock()
	}
	s.buf = append(make([]byte, 0, size), s.buf...)[:size]
}

// shrink undoes grow.
func (s *stream) shrink() {
	if len(s.buf) > gatherShared {
		s.buf = make([]byte, streamWindow)
		s.large.Unlock()
	}
	s.buf = s.buf[:streamWindow]
}
