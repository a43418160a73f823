package index

import (
	"slices"

	"chronik/internal/views/search/text"
)

// commonWords is the pseudo field under which a block stores the hashes of the words that occur in
// all its records. No real field has this name.
const commonWords text.FieldName = 4

// commonMax limits the words of the first record that are candidates for being in all records.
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
	kept, shift := (*c)[:0], 0 // most words have the same position in all records, or follow a longer text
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
