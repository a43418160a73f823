// Package chunk is the memory in which a node gathers the newest bytes of its segments, and from
// which it serves the consumers that keep up.
//
// A [Pool] hands out chunks of one size, which are aligned for direct writes. A [Chunk] counts its
// holders, and is reused only after the last has released it. A file whose end is in chunks is a
// [Lender]: it lends them for one system call at a time, so that a slow reader holds none.
//
// The memory is outside Go's heap. There it would raise the garbage collector's target by its own
// size, and could not be given huge pages, which make direct writes a fifth cheaper.
package chunk
