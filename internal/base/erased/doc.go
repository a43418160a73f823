// Package erased has the list of a partition's erased offsets, and the filter that makes a record
// batch match it. The metadata store the lists. Segments, objects and tables all use this filter.
//
// An offset alone does not name a record, because an unclean election reuses offsets. So each
// [Range] also has the leader epoch of its batches.
//
// Start reading at list.go.
package erased
