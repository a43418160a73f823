// Package jsonscan reads the JSON of records, several times faster than encoding/json.
//
// It accepts the same texts as encoding/json, and reads the same values from them. jsonlite reads
// the escapes.
//
//   - [Valid] checks a text, and a [Reader] then walks through it (text.go, reader.go).
//   - A [Tree] checks a text and notes its values in one pass, for those who look at a value more
//     than once (tree.go, tree_parse.go).
//   - [Unmarshal] fills a struct (unmarshal.go), and a [Decoder] does so for each value of a stream
//     (decoder.go). They leave unusual and invalid input to encoding/json, so the errors are that
//     package's. BenchmarkRecords compares them with encoding/json/v2.
package jsonscan
