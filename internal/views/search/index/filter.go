package index

import (
	"chronik/internal/views/search/text"
)

const (
	filterBits = 1 << 16
	// filterFull is the number of set bits in a block's Bloom filter at which the block ends. With
	// 30% of the bits set, the false positive rate is 1 in 123. A false positive costs a needless
	// read of the block.
	filterFull = filterBits * 3 / 10
	// prefixShort and prefixLong are the lengths of the prefixes that the index has, in bytes. A
	// word of prefixLong bytes has only the short prefix.
	prefixShort = 3
	prefixLong  = 5
	// pairsMax is the maximum number of bits that pairs of words may set. Logs have few different
	// pairs. Prose has so many that they would double the index, and its words alone exclude most
	// blocks.
	pairsMax = filterFull / 4
)

// Term is the set of bits that a word, prefix or field sets in a block's Bloom filter.
type Term [4]uint16

// wordTerm returns the term of the hash of a word, of a word in a field, or of a pair of words.
func wordTerm(hash uint64) Term {
	return Term{uint16(hash), uint16(hash >> 16), uint16(hash >> 32), uint16(hash >> 47)} // the highest bit is always set
}

// prefixTerm returns the term of the first bytes of a folded word. It has only two bits, because
// there are many prefixes and each excludes little.
func prefixTerm(head uint64, bytes int) Term {
	h := (head & (1<<(8*bytes) - 1)) * 0x9e3779b97f4a7c15
	return Term{uint16(h >> 48), uint16(h >> 32), uint16(h >> 48), uint16(h >> 32)}
}

// containerOf returns the hash that marks a field as an object or an array.
func containerOf(field text.FieldName) uint64 { return field.With(8) }

// hasDigit reports whether a word's first 8 bytes (text.Word.Head) have a digit. The index has no
// pairs with such words, of which there are too many.
func hasDigit(head uint64) bool {
	const ones = 0x0101010101010101
	return (head+(0x80-'0')*ones)&^(head+(0x7f-'9')*ones)&(0x80*ones) != 0
}

// rare guesses from the beginning of a word whether it is rare, such as an identifier. The index
// stores such words without their field: the combination would exclude few more blocks, and would
// take half of the index.
func rare(head uint64) bool { return head>>32 != 0 && hasDigit(head) }

const recentHashes = 1 << 10

// Filter is the Bloom filter of the words in a block of records.
type Filter struct {
	bits  [filterWords]uint64
	set   int
	pairs int // how many of the set bits are due to pairs of consecutive words
	// recent avoids setting the bits of frequent words again.
	recent [recentHashes]uint64
}

func (f *Filter) full() bool { return f.set >= filterFull }

func (f *Filter) put(place uint16) {
	word := &f.bits[place>>6]
	f.set += int(^*word >> (place & 63) & 1)
	*word |= 1 << (place & 63)
}

// hasPairs reports whether the filter has all pairs of consecutive words in its records.
func (f *Filter) hasPairs() bool { return f.pairs < pairsMax }

// add sets the bits of a hash. It returns false, and does nothing, if the hash was added recently.
func (f *Filter) add(hash uint64) bool {
	recent := &f.recent[hash%recentHashes]
	if *recent == hash {
		return false
	}
	*recent = hash
	t := wordTerm(hash)
	f.put(t[0])
	f.put(t[1])
	f.put(t[2])
	f.put(t[3])
	return true
}

func (f *Filter) addPrefix(head uint64, bytes int) {
	t := prefixTerm(head, bytes)
	f.put(t[0])
	f.put(t[1])
}

func (f *Filter) addPairs(words []text.Word) {
	var last uint64
	for i := 0; i < len(words) && f.hasPairs(); i++ {
		first := last
		if last = words[i].Hash; hasDigit(words[i].Head) {
			last = 0
		}
		if first != 0 && last != 0 {
			before := f.set
			f.add(text.Pair(first, last))
			f.pairs += f.set - before
		}
	}
}

// addNumber adds the value of a number such as 4.2e1, which the words of 42 would not find.
func (f *Filter) addNumber(field text.FieldName, number []byte) {
	if text.IsPlain(number) {
		return
	}
	if n, ok := text.NumberOf(number); ok {
		f.add(field.With(uint64(n)))
	}
}

// Add adds the words and fields of a record.
func (f *Filter) Add(s *text.Splitter) {
	f.addPairs(s.Words)
	for i := range s.Words {
		w := &s.Words[i]
		if w.Hash != 0 && f.add(w.Hash) && w.Head >= 1<<(8*(prefixShort-1)) {
			f.addPrefix(w.Head, prefixShort)
			if w.Head >= 1<<(8*prefixLong) {
				f.addPrefix(w.Head, prefixLong)
			}
		}
	}
	for _, name := range s.Containers {
		f.add(containerOf(name))
	}
	for i := range s.Fields {
		field := &s.Fields[i]
		f.add(uint64(field.Name))
		if field.Bare {
			f.addNumber(field.Name, s.TextOf(field))
		}
		if field.Name == text.Value {
			continue // the filter has these words only without their field; see rare
		}
		for _, w := range s.Words[field.From:field.To] {
			if w.Hash != 0 && !rare(w.Head) {
				f.add(field.Name.With(w.Hash))
			}
		}
	}
}
