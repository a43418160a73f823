// Package region implements `chronik region`: a cluster follows another one through the bucket, and
// can take over from it. Start reading at region.go.
package region
