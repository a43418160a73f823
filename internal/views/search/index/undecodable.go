package index

import "chronik/internal/views/search/text"

// undecodableField is the pseudo field under which a block stores its Undecodable, unless that is
// zero. No real field has this name.
const undecodableField text.FieldName = 8

// Documents is a set of the parts of a record that can have fields.
type Documents uint8

// The members of Documents.
const (
	InKey Documents = 1 << iota
	InValue
)

// Undecodable has the number of a block's undecodable records, for each set of parts in which a
// query can name fields. With it, a search can report the records of blocks that it does not read.
type Undecodable [InKey | InValue + 1]uint32

// Undecodable announces that the next record does not fit its schema, or that some of its parts are
// not JSON.
func (b *Builder) Undecodable(misfit bool, opaque Documents) {
	for named := range b.undecodable {
		if misfit || Documents(named)&opaque != 0 {
			b.undecodable[named]++
		}
	}
}

func (u *Undecodable) appendTo(dst []byte) []byte {
	if *u == (Undecodable{}) {
		return dst
	}
	return appendEntry(dst, undecodableField, func(dst []byte) []byte {
		for _, n := range u {
			dst = le.AppendUint32(dst, n)
		}
		return dst
	})
}

// Undecodable returns the number of undecodable records in each block, for a query that names
// fields in these parts.
func (r *Range) Undecodable(named Documents) ([]uint32, error) {
	counts := make([]uint32, len(r.Blocks))
	err := r.column(undecodableField, func(block int, content []byte) { counts[block] = le.Uint32(content[4*named:]) })
	return counts, err
}
