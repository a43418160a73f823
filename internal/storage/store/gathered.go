package store

import (
	"encoding/binary"

	"chronik/internal/storage/wal"
)

// gathered holds one partition's WAL records that are not applied yet, each encoded as LSN (8
// bytes), length (4), data.
type gathered []byte

const (
	gatheredHead      = 8 + 4
	gatheredReference = 1 << 31 // a flag in the length field
)

// add copies a record.
func (g *gathered) add(r wal.Record) {
	n := uint32(len(r.Data))
	if r.ByReference {
		n |= gatheredReference
	}
	b := binary.LittleEndian.AppendUint64(*g, uint64(r.LSN))
	b = binary.LittleEndian.AppendUint32(b, n)
	*g = append(b, r.Data...)
}

// each calls fn for the records in order, and returns the first error of fn.
func (g gathered) each(fn func(wal.Record) error) error {
	for len(g) > 0 {
		n := binary.LittleEndian.Uint32(g[8:])
		end := gatheredHead + int(n&^gatheredReference)
		if err := fn(wal.Record{LSN: wal.LSN(binary.LittleEndian.Uint64(g)), Data: g[gatheredHead:end], ByReference: n&gatheredReference != 0}); err != nil {
			return err
		}
		g = g[end:]
	}
	return nil
}
