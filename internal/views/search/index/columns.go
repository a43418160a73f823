package index

import (
	"cmp"
	"fmt"
	"slices"

	"chronik/internal/views/search/text"
)

// The last pages hold the summaries of the blocks' field values, field by field.
const (
	columnsVersion = 1
	columnsHead    = 8
	columnSize     = 12
	entryHead      = 4
)

// entry is a block's summary of one field.
type entry struct {
	name    text.FieldName
	block   int
	content []byte
}

// entriesOf calls visit for the entries of a block.
func entriesOf(values []byte, visit func(name text.FieldName, content []byte)) {
	for rest := values[1:]; len(rest) > 0; {
		end := 10 + int(le.Uint16(rest[8:]))
		visit(text.FieldName(le.Uint64(rest)), rest[10:end])
		rest = rest[end:]
	}
}

// writeColumns writes the values of all blocks.
func (b *Builder) writeColumns(w *pageWriter) {
	var entries []entry
	complete := make([]byte, (len(b.blocks)+7)/8)
	for i, values := range b.values[:len(b.blocks)] {
		complete[i/8] |= values[0] << (i % 8)
		entriesOf(values, func(name text.FieldName, content []byte) { entries = append(entries, entry{name, i, content}) })
	}
	slices.SortStableFunc(entries, func(a, b entry) int { return cmp.Compare(a.name, b.name) })
	var names []byte
	for i, size := 0, 0; i < len(entries); i++ {
		size += entryHead + len(entries[i].content)
		if i+1 == len(entries) || entries[i+1].name != entries[i].name {
			names = le.AppendUint64(names, uint64(entries[i].name))
			names = le.AppendUint32(names, uint32(size))
			size = 0
		}
	}
	head := le.AppendUint32(make([]byte, 0, columnsHead), columnsVersion)
	head = le.AppendUint32(head, uint32(len(names)/columnSize))
	w.spread(head)
	w.spread(complete)
	w.spread(names)
	for _, e := range entries {
		head = le.AppendUint16(le.AppendUint16(head[:0], uint16(e.block)), uint16(len(e.content)))
		w.spread(head)
		w.spread(e.content)
	}
	w.seal()
}

// columns are the last pages of an open file.
type columns struct {
	complete []byte // bitmap of the blocks that name all their fields
	names    []text.FieldName
	ends     []int // of the columns, after start
	start    int
}

// filterPages returns the number of pages before the pages of the columns.
func (r *Range) filterPages() int {
	perPage := pageContent / r.width
	return r.rows + (filterBits+perPage-1)/perPage
}

// openColumns reads the list of columns.
func (r *Range) openColumns() error {
	if r.columns != nil {
		return nil
	}
	head, err := r.read(0, columnsHead+r.width)
	if err != nil {
		return err
	}
	if le.Uint32(head) != columnsVersion {
		return fmt.Errorf("%w: unknown format of the values", ErrDamaged)
	}
	n := int(le.Uint32(head[4:]))
	names, err := r.read(len(head), n*columnSize)
	if err != nil {
		return err
	}
	c := &columns{complete: head[columnsHead:], start: len(head) + len(names)}
	end := 0
	for ; len(names) > 0; names = names[columnSize:] {
		end += int(le.Uint32(names[8:]))
		c.names, c.ends = append(c.names, text.FieldName(le.Uint64(names))), append(c.ends, end)
	}
	r.columns = c
	return nil
}

// read reads size bytes of the columns, skipping the pages' checksums.
func (r *Range) read(from, size int) ([]byte, error) {
	first := r.filterPages()
	b := make([]byte, 0, size)
	for len(b) < size {
		at := from + len(b)
		if err := r.load(first + at/pageContent); err != nil {
			return nil, err
		}
		b = append(b, r.page[at%pageContent:min(pageContent, at%pageContent+size-len(b))]...)
	}
	return b, nil
}

// column calls visit for each block that has an entry for a field.
func (r *Range) column(name text.FieldName, visit func(block int, content []byte)) error {
	if err := r.openColumns(); err != nil {
		return err
	}
	i, found := slices.BinarySearch(r.columns.names, name)
	if !found {
		return nil
	}
	return r.visit(i, visit)
}

func (r *Range) visit(column int, visit func(block int, content []byte)) error {
	c, from := r.columns, 0
	if column > 0 {
		from = c.ends[column-1]
	}
	rest, err := r.read(c.start+from, c.ends[column]-from)
	if err != nil {
		return err
	}
	for len(rest) > 0 {
		block, end := int(le.Uint16(rest)), entryHead+int(le.Uint16(rest[2:]))
		visit(block, rest[entryHead:end])
		rest = rest[end:]
	}
	return nil
}

// appendValues appends the values of blocks that begin at position n of the builder.
func (b *Builder) appendValues(r *Range, n int) error {
	if err := r.openColumns(); err != nil {
		return err
	}
	for i := range r.Blocks {
		b.values[n+i] = append(b.values[n+i], r.columns.complete[i/8]>>(i%8)&1)
	}
	for column, name := range r.columns.names {
		err := r.visit(column, func(block int, content []byte) {
			b.values[n+block] = appendEntry(b.values[n+block], name, func(dst []byte) []byte { return append(dst, content...) })
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// spread adds content that may continue on the next page.
func (w *pageWriter) spread(content []byte) {
	for len(content) > 0 {
		if w.filled == pageContent {
			w.seal()
		}
		n := min(len(content), pageContent-w.filled)
		w.add(content[:n])
		content = content[n:]
	}
}
