// Package coverage decides, from a partition's offsets alone, which of its records may be uploaded
// to the bucket, and which the bucket still needs. It does no I/O.
//
// Each record reaches the bucket twice. Package publish writes it in a pack within seconds, like an
// entry of a write-ahead log. Package tier uploads it again with its segment, and the pack can then
// be deleted. A cut (backup.Cut) is the commit record: it lists the transactions that the bucket
// has in all their partitions.
//
//	Log.Start           Uploaded       InCut       Packs.End        Log.End
//	    |--segment objects--|-------packs------------|--only on disks--|
//
// Both packages fill in a [Coverage]. Package tier asks [Coverage.MayUpload] before an upload, and
// package publish asks [Coverage.Needs] before a deletion.
package coverage
