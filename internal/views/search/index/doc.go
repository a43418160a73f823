// Package index reads and writes the files of the search index. A file covers a range of offsets of
// a partition.
//
// The records of a range are cut into blocks. The index says for each word in which blocks it may
// be, not in which records: a search reads these blocks from the log and compares the records
// themselves. So a file is small and cheap to build, and a search is exact.
//
// A block's words are in a [Filter], a Bloom filter of fixed size. A block ends when its filter is
// full enough, so blocks of repetitive records are longer. The file stores the filters transposed:
// one row for each bit, with a column for each block. A search for a word reads four rows.
//
// A block also says which texts or numbers its fields have, and which words are in all its records.
// So a search finds a range of numbers, and passes over the blocks that a negation excludes.
// Numbers are a set with gaps: a block is read if a range of the query is not in a gap. For a query
// with several ranges, places say whether the numbers may be in the same record.
//
// The file has the leader epoch of its last record. Two logs that have the same record of an epoch
// are equal up to that record, so that one comparison shows whether the file belongs to a log.
//
// Every page of a file has a checksum. A damaged file is rebuilt from the log. The format is in
// docs/internals/format/search.md. Start reading at filter.go, then values.go, gaps.go, places.go,
// builder.go, range.go and match.go.
package index
