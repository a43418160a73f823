// Package text splits records into words and fields, for the search index and for the comparison of
// records with a query.
//
// A word is a run of letters, digits and marks of any script, fully case folded. In scripts without
// spaces between words, each character is a word. Every other character only separates words, so
// that `order_id=4711` has three. Words are compared by their 64-bit hashes.
//
// A record has words in its key, its value and the values of its headers. If a key or value is
// JSON, each of its scalars is also a [Field] with the words in it, and a string's escapes are
// decoded. So are those of JSON inside a string, whose fields count as nested in the string's. JSON
// may have a byte-order mark, NaN and Infinity. Bytes that are not UTF-8 separate words, so that
// the readable parts of binary values are found.
//
// Index files depend on these rules. A change of them needs a new index.Rules.
//
// A [Splitter] reuses its memory. Start reading at splitter.go, then json.go.
package text
