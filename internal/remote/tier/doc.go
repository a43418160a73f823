// Package tier moves the older part of partitions' logs to a bucket. Package recall reads it back.
//
// [Manager] uploads the closed segments of led partitions and deletes expired objects. Invariants:
//
//   - A partition's objects form one chain of offsets: an upload begins where the tier ends, or
//     replaces the last small objects of a copy (small.go). One metadata record commits an upload,
//     if neither the leader epoch nor the manifest has changed.
//   - Merging the small objects of a tiered topic changes no record (merge.go).
//   - An object that the bucket has lost is replaced by one with the same records (reupload.go).
//   - An object is deleted only if no committed manifest can name it, now or later, and no fork
//     uses it. If the outcome of a commit is unknown, everything stays until a listing can tell.
//   - The tier's start moves before objects are deleted.
//   - A copy, the backup of a log without tiered storage, is the state that the log had at the
//     copy's end, whatever was compacted since.
//   - Objects with kept records are deleted only after the metadata have released them.
//   - A copy whose backup was turned off is kept before it is emptied (ended_backup.go).
//   - Records that have left a log leave its copy within an hour (erase.go).
//   - No upload has a record that was erased before it began. The leader replaces older objects
//     that have one (erased_objects.go), and one node proves that none is left (erased_survey.go).
//
// Start reading at manager.go, then pass.go, upload.go, expire.go, copy.go and keep.go.
package tier
