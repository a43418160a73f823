package wal

import (
	"bytes"
	"cmp"
	"slices"

	"chronik/internal/base/vfs"
)

// Salvage returns the intact records from LSN from on of a damaged log that is not open, in order.
// There may be gaps between them.
func Salvage(fsys vfs.FS, dir string, from LSN) (records []Record, err error) {
	s, err := scanHeaders(fsys, dir)
	if err != nil {
		return nil, err
	}
	keep := func(rec Record) error {
		if rec.LSN >= from {
			rec.Data = bytes.Clone(rec.Data)
			records = append(records, rec)
		}
		return nil
	}
	for _, f := range s.all {
		r, err := s.open(&f)
		if err != nil {
			return nil, err
		}
		_, _, err = r.findReadable(headerBlock, func(g groupHead, data []byte) bool {
			// Without the header, only their LSNs tell the groups of the file's earlier uses apart.
			if g.salt == f.salt || f.state == headerDamaged {
				_, _ = decodeRecords(g, data, keep) // keep does not fail
			}
			return false // go on to the file's end
		})
		_ = r.f.Close()
		if err != nil {
			return nil, err
		}
	}
	slices.SortFunc(records, func(a, b Record) int { return cmp.Compare(a.LSN, b.LSN) })
	return records, nil
}
