// Package index reads and writes the files of the search index. A file covers a range of offsets of
// a partition.
//
// The records of a range are cut into blocks. For each word, the index says which blocks may
// contain it, but not which records: a search reads these blocks from the log and compares the
// records themselves. So a file is small and cheap to build, and a search is exact.
//
// A block's words are in a [Filter], a Bloom filter of fixed size. A block ends when its filter is
// full enough, so blocks of repetitive records are longer. The file stores the filters transposed:
// one row for each bit, with a column for each block. A search for a word reads four rows.
//
// Each block also has a summary: the texts or numbers of its fields, and the words that occur in
// all its records. With it, a search can skip blocks for ranges of numbers and for negations.
// Numbers are stored approximately, by the gaps between them (gaps.go). For a query with several
// ranges, a block also records roughly where each number occurs (places.go).
//
// The file stores the leader epoch of its last record. Two logs that have the same record of an
// epoch are equal up to that record, so that one comparison shows whether the file belongs to a
// log.
//
// Every page of a file has a checksum. A damaged file is rebuilt from the log. The format is in
// internal/views/search/format-search.md. Start reading at filter.go, then values.go, gaps.go,
// places.go, builder.go, range.go and expression.go.
package index
