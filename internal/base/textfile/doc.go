// Package textfile reads text files in the encodings that editors and other programs save them in:
// UTF-8 with or without a byte-order mark, UTF-16, others by name, and with Windows line ends.
//
// Decode is for files that are text and read as a whole, such as configuration. Reader and Lines
// are for streams whose lines may also be binary data: without a byte-order mark, bytes pass
// unchanged.
package textfile
