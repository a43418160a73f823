package index

import (
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/views/search/text"
)

// BlocksMax is the maximum number of blocks of a file. A builder needs 8 KiB for each, and up to 16
// KiB for the values of its fields.
const BlocksMax = 1024

// blockMax limits the keys and values in a block, in bytes. A block ends at this size even if its
// filter is not full, because a search reads whole blocks.
const blockMax = 1 << 20

// Block is a range of offsets whose records share one Bloom filter. It begins where the previous
// block ends.
type Block struct {
	End          kafka.Offset
	MinTimestamp int64 // the smallest timestamp of the block's records, in milliseconds
	MaxTimestamp int64
	Bytes        int32 // size of the batches that have its records
}

// Builder builds the index of a range of offsets. It reuses its memory, at most 40 MiB.
type Builder struct {
	Records int64
	Bytes   int64 // the size of the batches
	// Schemas lists the schemas with which the records were decoded, in at most 4 MiB. If it is
	// nil, the file is written in the version that older releases read.
	Schemas []byte

	start   kafka.Offset
	blocks  []Block
	filters []*[filterWords]uint64 // one for each block, plus spare ones from an earlier, larger range
	values  [][]byte               // each block's summary, as values.appendTo returns it; as many as filters

	open   Filter // the filter of the last block, which is still being filled
	fields values
	block  Block
	filled bool // the last block has records
	lacks  bool // the last block has a record whose words are unknown
	size   int  // the size of the keys and values in the last block
	batch  int32

	undecodable Undecodable // of the last block
}

// Reset empties the builder for a new range of offsets that begins at start.
func (b *Builder) Reset(start kafka.Offset) {
	b.Records, b.Bytes = 0, 0
	b.start = start
	b.blocks = b.blocks[:0]
	b.batch = 0
	b.Schemas = nil
	b.fields.reset()
	b.next()
}

// next begins a block.
func (b *Builder) next() {
	b.open = Filter{}
	b.fields.next()
	b.block = Block{Bytes: b.batch}
	b.filled = false
	b.lacks = false
	b.undecodable = Undecodable{}
	b.size = 0
}

// Batch announces that the next records belong to a batch of this size.
func (b *Builder) Batch(size int) {
	b.batch = int32(size)
	b.block.Bytes += b.batch
	b.Bytes += int64(size)
}

// Blocks returns the number of blocks that have ended.
func (b *Builder) Blocks() int { return len(b.blocks) }

// Full reports whether the range has as many blocks as it can have. Then it must end.
func (b *Builder) Full() bool { return len(b.blocks) == BlocksMax }

// Incomplete announces that the next record has other words than those that Add will get.
func (b *Builder) Incomplete() { b.lacks = true }

// Add adds a record, which the caller has split into words.
func (b *Builder) Add(r *record.View, words *text.Splitter) {
	b.open.Add(words)
	b.fields.add(words)
	if !b.filled {
		b.block.MinTimestamp, b.block.MaxTimestamp = r.Timestamp, r.Timestamp
		b.filled = true
	}
	b.block.MinTimestamp = min(b.block.MinTimestamp, r.Timestamp)
	b.block.MaxTimestamp = max(b.block.MaxTimestamp, r.Timestamp)
	b.Records++
	if b.size += len(r.Key) + len(r.Value); b.open.full() || b.size >= blockMax {
		b.end(r.Offset + 1)
	}
}

func (b *Builder) end(next kafka.Offset) {
	b.block.End = next
	n := b.put(b.block, &b.open.bits)
	b.values[n] = appendMark(b.fields.appendTo(b.values[n]), longPrefixes)
	if b.open.hasPairs() {
		b.values[n] = appendMark(b.values[n], allPairs)
	}
	if b.lacks {
		b.values[n] = appendMark(b.values[n], lacksWords)
	}
	b.values[n] = b.undecodable.appendTo(b.values[n])
	b.next()
}

func (b *Builder) put(block Block, bits *[filterWords]uint64) (n int) {
	n = len(b.blocks)
	if n == len(b.filters) {
		b.filters = append(b.filters, new([filterWords]uint64))
		b.values = append(b.values, nil)
	}
	*b.filters[n] = *bits
	b.values[n] = b.values[n][:0]
	b.blocks = append(b.blocks, block)
	return n
}

// End ends the range at the offset next. All records below next must have been added.
func (b *Builder) End(next kafka.Offset) {
	switch n := len(b.blocks); {
	case b.filled && !b.Full():
		b.end(next)
	case n > 0:
		b.blocks[n-1].End = next
	default: // a range without records, such as one of markers
		b.end(next)
	}
}

// Append adds the blocks of r, which must directly follow the builder's range. It returns an error
// if r's file is damaged.
func (b *Builder) Append(r *Range) error {
	n := len(b.blocks)
	for i := range r.Blocks {
		b.put(r.Blocks[i], new([filterWords]uint64))
	}
	b.Records += r.Records
	b.Bytes += r.Bytes
	var columns [64]uint64
	row := make([]byte, r.width)
	for word := range filterWords {
		for group := 0; group < len(r.Blocks); group += 64 {
			for bit := range 64 {
				if err := r.row(word*64+bit, row); err != nil {
					return err
				}
				columns[bit] = wordOf(row[group/8:])
			}
			transpose(&columns)
			for i := range min(64, len(r.Blocks)-group) {
				b.filters[n+group+i][word] = columns[i]
			}
		}
	}
	return b.appendValues(r, n)
}

// wordOf returns up to eight bytes of a row as the bits of 64 columns.
func wordOf(row []byte) (x uint64) {
	for i := range min(8, len(row)) {
		x |= uint64(row[i]) << (8 * i)
	}
	return x
}

// transpose exchanges rows and columns: bit i of word k becomes bit k of word i.
func transpose(m *[64]uint64) {
	mask := uint64(1<<32 - 1)
	for j := 32; j != 0; j, mask = j>>1, mask^mask<<(j>>1) {
		for k := 0; k < 64; k = (k + j + 1) &^ j {
			t := (m[k]>>j ^ m[k+j]) & mask
			m[k] ^= t << j
			m[k+j] ^= t
		}
	}
}

// commonWords is the pseudo field under which a block stores the hashes of the words that occur in
// all its records. No real field has this name.
const commonWords text.FieldName = 4

// commonMax limits how many words of a block's first record are checked for occurring in all its
// records.
const commonMax = 128

// common finds the words that all records of a block have.
type common []commonWord

type commonWord struct {
	hash uint64
	at   int // position in the last record
}

func (c *common) add(words []text.Word, record int) {
	if record == 1 {
		c.first(words)
		return
	}
	// Try the word's previous position first: most words have the same one in all records, or are
	// shifted by a longer text before them.
	kept, shift := (*c)[:0], 0
	for _, w := range *c {
		at := w.at + shift
		if at < 0 || at >= len(words) || words[at].Hash != w.hash {
			if at = slices.IndexFunc(words, func(other text.Word) bool { return other.Hash == w.hash }); at < 0 {
				continue
			}
			shift = at - w.at
		}
		kept = append(kept, commonWord{w.hash, at})
	}
	*c = kept
}

func (c *common) first(words []text.Word) {
	*c = (*c)[:0]
	for i := range words {
		hash := words[i].Hash
		if hash != 0 && !slices.ContainsFunc(*c, func(w commonWord) bool { return w.hash == hash }) {
			*c = append(*c, commonWord{hash, i})
		}
		if len(*c) == commonMax {
			return
		}
	}
}

// appendTo appends the hashes of the words.
func (c common) appendTo(dst []byte) []byte {
	for _, w := range c {
		dst = le.AppendUint64(dst, w.hash)
	}
	return dst
}
